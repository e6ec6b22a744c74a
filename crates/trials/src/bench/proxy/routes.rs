//! The table of the load `http1_routes`, for both proxies: 100 hosts with 10 prefixes each, and a service for each prefix.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use xtask::ports::free_address;
use xtask::processes::{self, Output, Process};

use super::{READY_WITHIN, ask, pinned, wait_until_listening};

pub(super) const TABLE: &str = "bench";
const HOSTS: usize = 100;
const SERVICES: usize = 10;
const CHANGE_EVERY: Duration = Duration::from_millis(100);

/// A cell of one replica that has the routes.
pub(super) struct RouteCell {
    pub(super) address: String,
    program: PathBuf,
    folder: PathBuf,
    _process: Process,
}

impl RouteCell {
    /// Starts it on these cores, registers the instances, and stores the table.
    pub(super) fn start(program: &Path, cores: &str, instances: &[String], scratch: &Path) -> Result<Self> {
        let address = free_address()?;
        let peers = free_address()?;
        let mut command = pinned(cores, program);
        command
            .args(["server", "--cell", "bench", "--replica", "1", "--bootstrap", "--data"])
            .arg(scratch.join(&address));
        command.args([
            "--clients-listen",
            &address,
            "--peers-listen",
            &peers,
            "--members",
            &format!("1={peers}/{address}"),
        ]);
        let process = Process::start(command, &scratch.join("cell.log"), Output::Log)?;
        wait_until_listening(&process, &address)?;
        let cell =
            RouteCell { address, program: program.to_owned(), folder: scratch.to_owned(), _process: process };
        for service in 0..SERVICES {
            for (host, port) in instances.iter().filter_map(|address| address.rsplit_once(':')) {
                cell.run(&[
                    "service",
                    "register",
                    &format!("s{service}"),
                    port,
                    "--address",
                    host,
                    "--port",
                    port,
                ])?;
            }
        }
        cell.apply(HOSTS).map(|()| cell)
    }

    fn run(&self, arguments: &[&str]) -> Result<()> {
        let mut command = Command::new(&self.program);
        command.args(["--addresses", &self.address]).args(arguments).current_dir(&self.folder);
        processes::output(command, &self.folder.join("routes.log"), READY_WITHIN).map(drop)
    }

    fn apply(&self, hosts: usize) -> Result<()> {
        let route = |(host, service)| {
            format!(
                "[[route]]\nhost = 'h{host}.example'\npath = '/s{service}'\nto = [{{ service = 's{service}' }}]\n"
            )
        };
        let all = (0..hosts).flat_map(|host| (0..SERVICES).map(move |service| (host, service)));
        fs::write(self.folder.join("routes.toml"), all.map(route).collect::<String>())?;
        self.run(&["route", "apply", TABLE, "routes.toml"])
    }

    /// Changes the table ten times a second while `load` runs. Returns its result, and the number of changes.
    pub(super) fn changing<T: Send>(&self, load: impl FnOnce() -> Result<T> + Send) -> Result<(T, u32)> {
        thread::scope(|scope| {
            let running = scope.spawn(load);
            let began = Instant::now();
            let mut changes = 0;
            while !running.is_finished() {
                changes += 1;
                self.apply(HOSTS + changes as usize % 2)?;
                thread::sleep((CHANGE_EVERY * changes).saturating_sub(began.elapsed()));
            }
            Ok((running.join().ok().context("the load has panicked")??, changes))
        })
    }

    /// The time from the start of `bramah route apply` until the proxy uses a table of 10,000 routes.
    pub(super) fn time_large_table(&self, proxy: &str) -> Result<Duration> {
        let began = Instant::now();
        let hosts = 10_000 / SERVICES;
        self.apply(hosts)?;
        while let Err(error) = ask(&mut TcpStream::connect(proxy)?, &format!("h{}.example", hosts - 1), "/s0")
        {
            if began.elapsed() > READY_WITHIN {
                return Err(error);
            }
            thread::sleep(Duration::from_millis(2));
        }
        Ok(began.elapsed())
    }
}

/// The same for nginx. `upstream` and `location` give the contents of these blocks, the latter for the name of an upstream.
pub(super) fn for_nginx(address: &str, upstream: &str, location: impl Fn(&str) -> String) -> String {
    let upstreams: String =
        (0..SERVICES).map(|service| format!("upstream s{service} {{ {upstream} }}\n")).collect();
    let locations: String = (0..SERVICES)
        .map(|service| format!("location /s{service}/ {{ {} }}\n", location(&format!("s{service}"))))
        .collect();
    let servers: String = (0..HOSTS)
        .map(|host| format!("server {{ listen {address}; server_name h{host}.example;\n{locations}}}\n"))
        .collect();
    format!("{upstreams}server {{ listen {address} backlog=4096 default_server; return 404; }}\n{servers}")
}

/// A script that lets wrk ask for each route in turn.
pub(super) fn script() -> String {
    format!(
        "local all, turn = {{}}, 0\n\
         function init() for host = 0, {HOSTS} - 1 do for service = 0, {SERVICES} - 1 do\n\
         all[#all + 1] = wrk.format('GET', '/s' .. service .. '/item', {{ Host = 'h' .. host .. '.example' }}) end end end\n\
         function request() turn = turn % #all + 1 return all[turn] end\n"
    )
}
