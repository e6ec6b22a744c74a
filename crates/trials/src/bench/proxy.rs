//! `cargo xtask bench --peer nginx`: compares two proxies, in turn, each alone on one core, in front of the
//! same instances.

mod routes;
mod datagrams;
mod idle;
mod loads;
mod nginx;
mod report;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use lexopt::Arg::Long;
use lexopt::ValueExt;
use serde_json::{Value, json};
use xtask::ports::free_address;
use xtask::processes::{self, Output, Process};
use xtask::workspace;

use self::loads::{IDLE, LOADS, Load};
use self::report::Results;
use self::routes::RouteCell;
use super::Scratch;
use super::bramah::{AUTHORITY, Bramah, CERTIFICATE, create_certificates};

pub(super) const PEER: &str = "nginx";
pub(super) const OURS: &str = "bramah";

/// The core for the proxy alone; everything else uses the others.
const PROXY_CORE: &str = "0";
/// How long a program may take to answer for the first time.
const READY_WITHIN: Duration = Duration::from_secs(20);

struct Plan {
    seconds: u64,
    turns: usize,
    json: bool,
    loads: Vec<&'static Load>,
}

impl Plan {
    fn read(mut arguments: lexopt::Parser) -> Result<Self> {
        let mut quick = false;
        let mut json = false;
        let mut seconds = None;
        let mut turns = None;
        let mut loads = Vec::new();
        while let Some(argument) = arguments.next()? {
            match argument {
                Long("peer") => drop(arguments.value()?),
                Long("quick") => quick = true,
                Long("json") => json = true,
                Long("seconds") => seconds = Some(arguments.value()?.parse::<u64>()?.clamp(1, 3_600)),
                Long("only") => {
                    let key = arguments.value()?.string()?;
                    let keys = || LOADS.iter().map(|load| load.key).collect::<Vec<_>>().join(", ");
                    let load = LOADS.iter().find(|load| load.key == key);
                    loads
                        .push(load.with_context(|| format!("{key:?} is not a load; use one of {}", keys()))?);
                }
                Long("turns") => turns = Some(arguments.value()?.parse::<usize>()?.clamp(1, 100)),
                other => return Err(other.unexpected().into()),
            }
        }
        Ok(Plan {
            seconds: seconds.unwrap_or(if quick { 4 } else { 10 }),
            turns: turns.unwrap_or(if quick { 2 } else { 5 }),
            json,
            loads: if loads.is_empty() { LOADS.iter().collect() } else { loads },
        })
    }
}

/// What a measurement needs: programs, instances, and a folder.
struct Bench {
    bramah: Bramah,
    scratch: Scratch,
    instances: nginx::Instances,
    other_cores: String,
}

/// A running proxy and its address.
struct Running {
    process: Process,
    address: String,
    /// The cell that has its routes.
    cell: Option<RouteCell>,
}

pub(super) fn run(arguments: lexopt::Parser, program: Option<&Path>) -> Result<ExitCode> {
    let plan = Plan::read(arguments)?;
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let target = workspace::target(&root)?;
    let version = nginx::install()?;
    let bramah = Bramah::given_or_built(program, &root)?;
    let scratch = Scratch::new(&target)?;
    create_certificates(&bramah.program, &scratch.folder)?;
    let other_cores = other_cores()?;
    let instances = nginx::instances(&scratch.folder, &other_cores)?;
    let bench = Bench { bramah, scratch, instances, other_cores };

    let mut results = Results::default();
    for turn in 1..=plan.turns {
        for &load in &plan.loads {
            for name in [PEER, OURS] {
                let proxy = bench.start(name, load)?;
                let measured = loads::measure(&bench, load, &proxy, plan.seconds)?;
                eprintln!(
                    "xtask: turn {turn} of {}, {name}: {} {:.0} per second, p99 {:.2} ms",
                    plan.turns, load.key, measured.per_second, measured.p99_ms
                );
                results.add(name, load.key, measured);
            }
        }
    }
    for load in &IDLE {
        for name in [PEER, OURS] {
            let authority = load.tls.then(|| bench.folder().join(AUTHORITY));
            results.set_idle(load.key, name, idle::measure(&bench.start(name, load)?, authority)?);
        }
    }
    println!("{}", results.table());
    let routed = plan.loads.iter().find(|load| load.routed);
    let changes = routed.map(|load| bench.measure_changes(load, plan.seconds)).transpose()?;
    if plan.json {
        let mut object = results.json();
        object["table_changes"] = json!(changes);
        object["peer"] = json!({ "name": PEER, "version": version });
        object["turns"] = json!(plan.turns);
        object["seconds"] = json!(plan.seconds);
        println!("{object}");
    }
    Ok(ExitCode::SUCCESS)
}

impl Bench {
    fn folder(&self) -> &Path {
        &self.scratch.folder
    }

    fn start(&self, name: &str, load: &Load) -> Result<Running> {
        let address = free_address()?;
        let with_routes = || {
            RouteCell::start(&self.bramah.program, &self.other_cores, self.instances.of(load), self.folder())
        };
        let cell = (name == OURS && load.routed).then(with_routes).transpose()?;
        let (mut command, log) = match name {
            PEER => (nginx::proxy(self.folder(), &self.instances, load, &address)?, "nginx-proxy.log"),
            _ => (self.ours(load, &address, cell.as_ref().map(|cell| &*cell.address)), "bramah-proxy.log"),
        };
        command.env("LC_ALL", "C");
        let process = Process::start(command, &self.folder().join(log), Output::Log)?;
        let running = Running { process, address, cell };
        if load.udp {
            datagrams::wait_until_carried(&running.address, READY_WITHIN)?;
        } else {
            wait_until_listening(&running.process, &running.address)?;
        }
        Ok(running)
    }

    /// Measures what nginx has no equal of: changes of the table under load, and a large table.
    fn measure_changes(&self, load: &Load, seconds: u64) -> Result<Value> {
        let proxy = self.start(OURS, load)?;
        let cell = proxy.cell.as_ref().context("the load has no routes")?;
        let began = Instant::now();
        let (measured, changes) = cell.changing(|| loads::measure(self, load, &proxy, seconds))?;
        let rate = f64::from(changes) / began.elapsed().as_secs_f64();
        let large_ms = cell.time_large_table(&proxy.address)?.as_millis();
        println!(
            "with {rate:.1} changes of the table per second: {:.0} requests/s, none failed",
            measured.per_second
        );
        println!("a table of 10,000 routes is in use after {large_ms} ms");
        Ok(
            json!({ "changes_per_second": rate, "requests_per_second": measured.per_second, "large_table_ms": large_ms }),
        )
    }

    /// With all features: retries, ejection of outliers, metrics and limits.
    fn ours(&self, load: &Load, address: &str, cell: Option<&str>) -> Command {
        let mut command = pinned(PROXY_CORE, &self.bramah.program);
        match cell {
            Some(cell) => command.args(["proxy", "--addresses", cell, "--routes", routes::TABLE]),
            None => command.args(["proxy", "--to", &self.instances.of(load).join(",")]),
        };
        command
            .args(["--listen", address])
            .args(["--workers", "1", "--admin", "127.0.0.1:0"])
            .args(["--exit-with-parent", &std::process::id().to_string()]);
        if load.tls {
            let file = self.folder().join(CERTIFICATE);
            command.arg("--tls-cert").arg(&file).arg("--tls-key").arg(&file);
        }
        if load.udp {
            command.args(["--mode", "udp"]);
        }
        command
    }
}

/// A command that runs only on these cores.
pub(super) fn pinned(cores: &str, program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new("taskset");
    command.args(["-c", cores]).arg(program);
    command
}

/// All cores except that of the proxy.
pub(super) fn other_cores() -> Result<String> {
    match thread::available_parallelism().map_or(1, usize::from) {
        1 => bail!(
            "the proxy needs one core for itself, but this machine has only one: use a machine with at least two"
        ),
        2 => Ok("1".into()),
        cores => Ok(format!("1-{}", cores - 1)),
    }
}

fn wait_until_listening(process: &Process, address: &str) -> Result<()> {
    let ends = Instant::now() + READY_WITHIN;
    while TcpStream::connect(address).is_err() {
        if !process.is_alive()? || Instant::now() > ends {
            bail!("no program listens on {address}; see the logs beside the scratch folder");
        }
        thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// Sends an HTTP/1.1 request, and reads the head of the answer; the connection stays open.
fn ask(connection: &mut TcpStream, host: &str, path: &str) -> Result<()> {
    connection.set_read_timeout(Some(READY_WITHIN))?;
    connection.write_all(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes())?;
    let mut answer = [0; 1_024];
    let count = connection.read(&mut answer)?;
    if !answer[..count].starts_with(b"HTTP/1.1 200") {
        bail!("the answer is {:?}", String::from_utf8_lossy(&answer[..count]));
    }
    Ok(())
}

/// A process and its children.
fn family(pid: u32) -> Vec<u32> {
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    let children = children.split_whitespace().filter_map(|child| child.parse().ok());
    std::iter::once(pid).chain(children).collect()
}
