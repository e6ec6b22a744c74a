//! Simulates one storm in one process: `bramah-storm --seed N`.

mod clocks;
mod entropy;
mod panics;

use std::io::Write;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bramah_machine::planted;
use bramah_sim::engine::now_ms;
use bramah_sim::storm::{Plan, Report, Storm, picture};
use lexopt::Arg::{Long, Short};
use lexopt::ValueExt;
use tracing_subscriber::fmt::format::Writer;

/// The same allocator as in the released program.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const HELP: &str = "\
Simulates a cell under faults from one seed, and checks the answers to its clients.

Usage: bramah-storm --seed N [options]

Options:
  --seed N          seed of all randomness
  --seconds N       simulated duration of the brief faults in seconds (30); a lasting one takes four times as long
  --replicas N      3 or 5 (depends on the seed)
  --faults A,B      only these faults; 'all' (the brief ones), 'caches', 'cells', 'regions', 'disasters', 'move', 'lasting',
                    'consul' or 'none' (depends on the seed)
  --far-apart 1     replicas on different continents, with suitable timeouts; 0: near each other
  --think MS        maximum pause of a worker between two calls (300)
  --leader-crashes N  instead of faults, crash this many leaders, and measure the time until clients are served again
  --bug NAME        build in a bug that the storm must find; see --list-bugs
  --timeline FILE   draw what happened, as HTML
  --history FILE    write the calls of clients and their answers, one JSON object on each line
  --json            print the report as one JSON object
  --log LEVEL       log messages of the cell on standard error
  --list-faults     list all faults, and why a cell must survive them

Exit code: 0 no anomaly, 1 anomalies, 2 the storm could not run.";

struct Options {
    plan: Plan,
    json: bool,
    timeline: Option<std::path::PathBuf>,
    history: Option<std::path::PathBuf>,
    log: Option<String>,
}

fn main() -> ExitCode {
    match run() {
        Ok(clean) => ExitCode::from(u8::from(!clean)),
        Err(error) => {
            eprintln!("bramah-storm: {error:#}");
            ExitCode::from(2)
        }
    }
}

const STACK_BYTES: usize = 64 << 20;

/// Runs a storm in a separate thread: the order of hash maps depends on how many the thread has created
/// before, and the other options of this process must not change the storm.
fn run_apart(plan: Plan) -> Result<Report> {
    let storm = move || {
        entropy::begin(plan.seed);
        clocks::begin();
        Storm::run(plan)
    };
    let began = Instant::now();
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(storm).context("a thread")?;
    let report = thread.join();
    let report =
        report.map_err(|_| anyhow::anyhow!("the simulator panicked: {}", panics::take().join("; ")))?;
    Ok(Report { took_ms: began.elapsed().as_millis() as u64, ..report })
}

fn run() -> Result<bool> {
    let Some(options) = options()? else { return Ok(true) };
    if let Some(level) = &options.log {
        let filter = tracing_subscriber::EnvFilter::try_new(level).context("--log")?;
        let time: fn(&mut Writer<'_>) -> std::fmt::Result = |writer| write!(writer, "{} ms", now_ms());
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(std::io::stderr)
            .with_timer(time)
            .init();
    }
    panics::watch();
    let mut report = run_apart(options.plan.clone())?;
    report.anomalies.extend(panics::take());
    if let Some(path) = &options.history {
        let file = std::fs::File::create(path).with_context(|| path.display().to_string())?;
        report.history.write(std::io::BufWriter::new(file))?;
    }
    if let Some(path) = &options.timeline {
        let command = format!("cargo xtask storm --seed {}", options.plan.seed);
        std::fs::write(path, picture(&report, &command)).with_context(|| path.display().to_string())?;
    }
    let mut out = std::io::stdout().lock();
    if options.json {
        writeln!(out, "{}", serde_json::to_string(&report)?)?;
    } else {
        print(&mut out, &report)?;
    }
    Ok(report.anomalies.is_empty())
}

fn options() -> Result<Option<Options>> {
    let mut parser = lexopt::Parser::from_env();
    let mut arguments = Vec::new();
    let mut seed = None;
    while let Some(argument) = parser.next()? {
        match argument {
            Long("seed") => seed = Some(parser.value()?.parse()?),
            Long("help") | Short('h') => {
                println!("{HELP}");
                return Ok(None);
            }
            Long("list-faults") => {
                for fault in bramah_sim::faults::all() {
                    println!("{}\t{}", fault.name(), fault.why());
                }
                for (name, why) in bramah_sim::faults::BESIDES {
                    println!("{name}\t{why}");
                }
                return Ok(None);
            }
            Long("list-bugs") => {
                planted::ALL.iter().for_each(|(_, name)| println!("{name}"));
                return Ok(None);
            }
            Long("json") => arguments.push(("json".to_owned(), String::new())),
            Long(name) => {
                let name = name.to_owned();
                arguments.push((name, parser.value()?.string()?));
            }
            other => return Err(other.unexpected().into()),
        }
    }
    let Some(seed) = seed else { bail!("--seed is missing; see --help") };
    let mut options =
        Options { plan: Plan::of_seed(seed), json: false, timeline: None, history: None, log: None };
    for (name, value) in arguments {
        options.take(&name, value)?;
    }
    Ok(Some(options))
}

impl Options {
    fn take(&mut self, name: &str, value: String) -> Result<()> {
        let number = || value.parse::<u64>().with_context(|| format!("--{name} {value:?} is not a number"));
        match name {
            "json" => self.json = true,
            "seconds" => self.plan.seconds = number()?,
            "replicas" => self.plan.replicas = number()?,
            "far-apart" => self.plan.far_apart = number()? > 0,
            "think" => self.plan.think = Duration::from_millis(number()?),
            "faults" => self.plan.choose_faults(&value)?,
            "timeline" => self.timeline = Some(value.into()),
            "history" => self.history = Some(value.into()),
            "leader-crashes" => {
                self.plan.leader_crashes = number()?;
                (self.plan.applications, self.plan.think) = (1, Duration::from_millis(40));
            }
            "log" => self.log = Some(value),
            "bug" => {
                let known = planted::ALL.iter().find(|(_, known)| *known == value);
                let (bug, _) = known.with_context(|| format!("{value:?} is not a bug; see --list-bugs"))?;
                planted::plant(*bug);
                self.plan.show(*bug);
            }
            _ => bail!("--{name} is not an option; see --help"),
        }
        Ok(())
    }
}

fn print(out: &mut impl Write, report: &Report) -> Result<()> {
    let speed = report.simulated_ms as f64 / report.took_ms.max(1) as f64;
    writeln!(
        out,
        "seed {}: {:.1} simulated seconds in {:.2} s ({speed:.0} times as fast), {} operations over {} keys ({} undecided), {} events",
        report.seed,
        report.simulated_ms as f64 / 1e3,
        report.took_ms as f64 / 1e3,
        report.operations,
        report.keys,
        report.undecided,
        report.events,
    )?;
    writeln!(out, "outcomes: {:?}", report.outcomes)?;
    writeln!(out, "reads from caches: {}", report.cache_hits)?;
    writeln!(out, "keyspace: {:?}", report.keyspace)?;
    let faults: Vec<String> = report.faults.iter().map(|(name, times)| format!("{name} {times}")).collect();
    writeln!(out, "faults: {}", faults.join(", "))?;
    for anomaly in &report.anomalies {
        writeln!(out, "ANOMALY {anomaly}")?;
    }
    writeln!(out, "fingerprint {:016x}", report.fingerprint)?;
    Ok(())
}
