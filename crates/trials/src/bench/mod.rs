//! `cargo xtask bench --peer etcd` (or consul, nginx or nsd): compares two systems on this machine, in turn, under
//! the same load.

mod usage;
mod lan;
pub(crate) mod cell;
mod load;
mod failover;
mod report;
mod debian;
pub(crate) mod bramah;
mod secure;
mod etcd;
mod proxy;
mod dns;
mod http;
mod go_client;
mod costs;
mod cache;
mod cells;
mod sessions;
mod instructions;
mod bulk;
mod footprint;
mod kubernetes;
mod consul;
mod fleet;
mod churn;
pub(crate) mod soak;

pub(crate) use self::fleet::hosts;

use std::ffi::OsString;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use lexopt::Arg::Long;
use lexopt::ValueExt;
use serde_json::json;
use xtask::{figures, package, processes, workspace};

use self::bramah::Bramah;
use self::cell::{Cell, System};
use self::etcd::Etcd;
use self::failover::Failure;
use self::load::{ETCD_PACED, LOADS, Load, Suite, Times};
use self::report::{BASELINE, OURS, PEER, Results};
use self::secure::{ClosedCell, Credentials};

/// Pause between two loads, so that the disk finishes the work of the first one.
const PAUSE: Duration = Duration::from_millis(500);

type Run = fn(lexopt::Parser, Option<&Path>) -> Result<ExitCode>;

/// The benchmarks that have arguments and reports of their own, with the flag that selects each.
const OTHERS: [(&str, &str, Run); 12] = [
    ("--peer", consul::PEER, consul::run),
    ("--peer", proxy::PEER, proxy::run),
    ("--peer", dns::PEER, dns::run),
    ("--suite", costs::SUITE, costs::run),
    ("--suite", cache::SUITE, cache::run),
    ("--suite", cells::SUITE, cells::run),
    ("--suite", sessions::SUITE, sessions::run),
    ("--suite", instructions::SUITE, instructions::run),
    ("--suite", bulk::SUITE, bulk::run),
    ("--suite", footprint::SUITE, footprint::run),
    ("--suite", fleet::SUITE, fleet::run),
    ("--suite", kubernetes::SUITE, kubernetes::run),
];

/// The options on the command line.
#[derive(Debug)]
struct Plan {
    loads: Vec<Load>,
    failures: Vec<Failure>,
    times: Times,
    turns: usize,
    kills: usize,
    json: bool,
    records: bool,
    /// Another `bramah`, which takes etcd's turns.
    baseline: Option<PathBuf>,
}

/// A system that takes turns with another.
struct Contestant<'a> {
    name: &'static str,
    open: &'a dyn System,
    /// With TLS and permissions.
    closed: Box<dyn System + 'a>,
    generator: &'a Path,
}

impl<'a> Contestant<'a> {
    fn of_bramah(name: &'static str, bramah: &'a Bramah, credentials: &Credentials) -> Self {
        let closed = Box::new(ClosedCell { bramah, credentials: credentials.clone() });
        Contestant { name, open: bramah, closed, generator: &bramah.program }
    }
}

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    // Each peer has other measurements, and therefore other arguments.
    let mut all: Vec<OsString> = arguments.raw_args()?.collect();
    let mut program = take_program(&mut all)?;
    let is_release = all.extract_if(.., |word| word == "--release").count() > 0;
    if is_release && program.is_none() {
        program = Some(workspace::optimised(&workspace::root()?, "release", "bramah", "bramah")?);
    }
    // Recorded figures are those of the program that users get.
    if all.contains(&"--record".into()) && program.is_none() {
        program = Some(package::debian_binary(&workspace::root()?)?);
    }
    let program = program.as_deref();
    let has = |flag: &str, value: &str| all.windows(2).any(|words| words[0] == flag && words[1] == value);
    if let Some((.., run)) = OTHERS.iter().find(|(flag, value, _)| has(flag, value)) {
        return match program.filter(|_| all.contains(&"--record".into())) {
            Some(program) => record(&all, program),
            None => run(lexopt::Parser::from_args(all), program),
        };
    }
    let plan = Plan::read(lexopt::Parser::from_args(all))?;
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let target = workspace::target(&root)?;
    let etcd = Etcd::install(&root)?;
    let bramah = Bramah::given_or_built(program, &root)?;

    let scratch = Scratch::new(&target)?;
    let mut results = Results::default();
    let baseline = plan.baseline.as_deref().map(Bramah::at).transpose()?;
    let credentials = Credentials::create(&bramah.program, &scratch.folder)?;
    let ours = Contestant::of_bramah(OURS, &bramah, &credentials);
    let other = match &baseline {
        Some(baseline) => Contestant::of_bramah(BASELINE, baseline, &credentials),
        None => {
            let closed = Box::new(Etcd { credentials: Some(credentials.clone()), ..etcd.clone() });
            Contestant { name: PEER, open: &etcd, closed, generator: &bramah.program }
        }
    };
    for turn in 1..=plan.turns {
        for contestant in [&other, &ours] {
            plan.turn(turn, contestant, &scratch, &mut results)?;
        }
    }

    println!("{}", results.table());
    if plan.records {
        let cores = thread::available_parallelism()?;
        let Plan { turns, kills, times, .. } = &plan;
        let method = json!({ "etcd": etcd.version, "cores": cores, "turns": turns, "seconds": times.seconds, "kills": kills });
        figures::record(&root, &results.rows(), &method)?;
    }
    if plan.json {
        let mut object = results.json();
        object["peer"] = json!({ "name": PEER, "version": etcd.version });
        object["turns"] = json!(plan.turns);
        object["seconds"] = json!(plan.times.seconds);
        println!("{object}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs a benchmark in another process, and records what the manual quotes from its report.
fn record(arguments: &[OsString], program: &Path) -> Result<ExitCode> {
    let words = Vec::from_iter(
        arguments.iter().filter_map(|it| it.to_str()).filter(|it| !["--record", "--json"].contains(it)),
    );
    figures::record_report(&workspace::root()?, &words.join(" "), || {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("bench").args(&words).args(["--json", "--program"]).arg(program);
        let output = command.stderr(Stdio::inherit()).output()?;
        let text = String::from_utf8(output.stdout)?;
        print!("{text}");
        ensure!(output.status.success(), "the benchmark has failed, so nothing was recorded");
        Ok(serde_json::from_str(text.lines().next_back().unwrap_or_default())?)
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Replaces this process with an optimised build of it, because the generator shares its cores with the replicas.
fn run_optimised(root: &Path) -> Result<ExitCode> {
    let program = workspace::optimised(root, "measure", "bramah-trials", "bramah-trials")?;
    Err(Command::new(program).args(std::env::args_os().skip(1)).exec()).context("cannot start the generator")
}

/// Removes `--program PATH`, which all measurements accept, and returns the path.
fn take_program(arguments: &mut Vec<OsString>) -> Result<Option<PathBuf>> {
    let Some(place) = arguments.iter().position(|word| word == "--program") else { return Ok(None) };
    let program = PathBuf::from(arguments.get(place + 1).context("--program needs a path")?);
    arguments.drain(place..place + 2);
    Ok(Some(program))
}

impl Plan {
    fn read(mut arguments: lexopt::Parser) -> Result<Self> {
        let mut quick = false;
        let mut json = false;
        let mut peer = None;
        let mut suite = Suite::Files;
        let mut only = Vec::new();
        let mut seconds = None;
        let mut turns = 3;
        let mut kills = 9;
        let mut records = false;
        let mut baseline = None;
        while let Some(argument) = arguments.next()? {
            match argument {
                Long("peer") => peer = Some(arguments.value()?.string()?),
                Long("suite") => suite = read_suite(&arguments.value()?.string()?)?,
                Long("quick") => quick = true,
                Long("json") => json = true,
                Long("record") => records = true,
                Long("baseline") => baseline = Some(arguments.value()?.into()),
                Long("only") => only.push(arguments.value()?.string()?),
                Long("seconds") => seconds = Some(arguments.value()?.parse::<u64>()?.clamp(1, 3_600)),
                Long("turns") => turns = arguments.value()?.parse::<usize>()?.clamp(1, 100),
                Long("kills") => kills = arguments.value()?.parse::<usize>()?.clamp(1, 1_000),
                other => return Err(other.unexpected().into()),
            }
        }
        if peer.as_deref() != Some(PEER) {
            bail!(
                "choose the system to compare with: --peer {PEER}, --peer {}, --peer {} or --peer {}",
                consul::PEER,
                proxy::PEER,
                dns::PEER
            );
        }
        let wanted = |key: &str, otherwise: bool| {
            if only.is_empty() { otherwise } else { only.iter().any(|only| only == key) }
        };
        let is_of_suite = |load: &&Load| wanted(load.key, load.suite == suite && (!quick || load.quick));
        let loads: Vec<Load> = LOADS.iter().filter(is_of_suite).copied().collect();
        let is_wanted = |failure: &Failure| wanted(failure.key(), suite == Suite::Files && !quick);
        let failures = Failure::ALL.into_iter().filter(is_wanted).collect();
        let keys: Vec<&str> =
            LOADS.iter().map(|load| load.key).chain(Failure::ALL.map(Failure::key)).collect();
        if let Some(unknown) = only.iter().find(|only| !keys.contains(&only.as_str())) {
            bail!("{unknown:?} is not a measurement; use one of {}", keys.join(", "));
        }
        let times = Times { seconds: seconds.unwrap_or(if quick { 5 } else { 10 }), warmup: 2 };
        Ok(Plan { loads, failures, times, turns, kills, json, records, baseline })
    }

    /// One turn of a system: a new cell for the loads, and one for each kind of failure.
    fn turn(
        &self,
        turn: usize,
        contestant: &Contestant<'_>,
        scratch: &Scratch,
        results: &mut Results,
    ) -> Result<()> {
        let Contestant { name, open, generator, .. } = *contestant;
        let title = format!("turn {turn} of {}, {name}", self.turns);
        // The loads of all other suites share a cell.
        let setting =
            |load: &Load| Some(load.suite).filter(|suite| matches!(suite, Suite::Lan | Suite::Secure));
        for loads in self.loads.chunk_by(|one, next| setting(one) == setting(next)) {
            let folder = scratch.folder.join(format!("{name}-{turn}"));
            let system = if loads[0].suite == Suite::Secure { &*contestant.closed } else { open };
            let cell = Cell::start_on(loads[0].suite == Suite::Lan, system, &folder)?;
            for load in loads {
                thread::sleep(PAUSE);
                let measured = match load.suite {
                    Suite::Go => go_client::measure(&cell, *load, self.times)?,
                    Suite::Http => http::measure(generator, &cell, *load, self.times)?,
                    _ => {
                        let rate = results.best_of_peer().filter(|_| name == OURS && load.key == ETCD_PACED);
                        load::measure_at(rate, generator, &cell, *load, self.times)?
                    }
                };
                let rate = measured.operations_per_second;
                eprintln!("xtask: {title}: {} {rate:.0} a second{}", load.key, failures(measured.errors));
                results.add(name, load.key, measured);
            }
        }
        // The kills are spread over the turns, so that both systems are measured under the same conditions.
        let kills = self.kills * turn / self.turns - self.kills * (turn - 1) / self.turns;
        for &failure in self.failures.iter().filter(|_| kills > 0) {
            let folder = scratch.folder.join(format!("{name}-{turn}-{}", failure.key()));
            let outages = failover::measure(generator, open, &folder, failure, kills)?;
            eprintln!("xtask: {title}: {} {outages:.0?} ms", failure.key());
            results.add_outages(name, failure, outages);
        }
        Ok(())
    }
}

fn read_suite(name: &str) -> Result<Suite> {
    match name {
        "files" => Ok(Suite::Files),
        "locks" => Ok(Suite::Locks),
        "http" => Ok(Suite::Http),
        "go" => Ok(Suite::Go),
        "etcd" => Ok(Suite::Etcd),
        "lan" => Ok(Suite::Lan),
        "secure" => Ok(Suite::Secure),
        _ => {
            bail!(
                "{name:?} is not a suite; use files, locks, http, go, etcd, lan, secure, kubernetes, cache, cells, sessions, costs, \
                 footprint, fleet, bulk or instructions"
            )
        }
    }
}

fn failures(errors: f64) -> String {
    if errors > 0.0 { format!(" ({errors} calls FAILED)") } else { String::new() }
}

/// A folder for the data of the cells, on the disk of the target folder. It is removed at the end.
pub(crate) struct Scratch {
    pub(crate) folder: PathBuf,
}

impl Scratch {
    pub(crate) fn new(target: &Path) -> Result<Self> {
        let all = target.join("bench");
        remove_left_behind(&all);
        let folder = all.join(std::process::id().to_string());
        fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        Ok(Scratch { folder })
    }
}

/// Removes the folders of runs that a signal ended. Each has the id of its process in its name.
fn remove_left_behind(all: &Path) {
    for entry in fs::read_dir(all).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let over = name.to_str().is_some_and(|name| name.parse::<u32>().is_ok())
            && !Path::new("/proc").join(&name).exists();
        if over {
            // An old folder only takes space, so an error does not matter.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.folder) {
            eprintln!("xtask: cannot remove {}: {error}", self.folder.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(arguments: &[&str]) -> Result<Plan> {
        Plan::read(lexopt::Parser::from_args(arguments))
    }

    fn keys(plan: &Plan) -> Vec<&str> {
        plan.loads.iter().map(|load| load.key).collect()
    }

    #[test]
    fn all_of_it_some_of_it_and_one_of_it() {
        let all = plan(&["--peer", "etcd"]).unwrap();
        assert_eq!(keys(&all), ["write_1", "write_64", "write_256", "write_1000", "read_256", "counter_64"]);
        assert_eq!(all.failures, Failure::ALL);
        let quick = plan(&["--peer", "etcd", "--quick"]).unwrap();
        assert_eq!(keys(&quick), ["write_1", "write_256", "read_256", "counter_64"]);
        assert!(quick.failures.is_empty());
        let locks = plan(&["--peer", "etcd", "--suite", "locks", "--quick"]).unwrap();
        assert_eq!(keys(&locks), ["lock_own_64", "lock_one_64", "unwatched", "watch_1000"]);
        assert!(locks.failures.is_empty());
        let http = plan(&["--peer", "etcd", "--suite", "http"]).unwrap();
        assert_eq!((keys(&http), http.failures.len()), (vec!["http_write", "http_read"], 0));
        let one = plan(&["--peer", "etcd", "--only", "failover"]).unwrap();
        assert!(one.loads.is_empty() && one.failures == [Failure::Killed]);
    }

    #[test]
    fn only_folders_of_runs_that_are_over_are_removed() {
        let all = std::env::temp_dir().join(format!("xtask-scratch-{}", std::process::id()));
        let (over, running, other) =
            (all.join("4294967295"), all.join(std::process::id().to_string()), all.join("notes"));
        for folder in [&over, &running, &other] {
            fs::create_dir_all(folder).unwrap();
        }
        remove_left_behind(&all);
        let left = [&over, &running, &other].map(|folder| folder.exists());
        fs::remove_dir_all(&all).unwrap();
        assert_eq!(left, [false, true, true]);
    }

    #[test]
    fn the_program_is_taken_from_the_arguments() {
        let mut arguments = ["--quick", "--program", "a/b", "--json"].map(OsString::from).to_vec();
        assert_eq!(take_program(&mut arguments).unwrap(), Some("a/b".into()));
        assert_eq!(arguments, ["--quick", "--json"]);
        assert_eq!(take_program(&mut arguments).unwrap(), None);
        assert!(take_program(&mut vec!["--program".into()]).is_err());
    }

    #[test]
    fn mistakes_are_named() {
        assert!(plan(&[]).unwrap_err().to_string().contains("--peer etcd"));
        let error = plan(&["--peer", "etcd", "--only", "write_2"]).unwrap_err().to_string();
        assert!(error.contains("write_2") && error.contains("write_64"), "{error}");
        let error = plan(&["--peer", "etcd", "--suite", "lock"]).unwrap_err().to_string();
        assert!(error.contains("locks"), "{error}");
    }
}
