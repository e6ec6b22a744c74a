//! `cargo xtask bench --peer etcd --suite cache`: cached reads, and writes to a file that many clients cache. etcd has no
//! such cache, so it is measured with what its users do instead: linearizable reads, and watches.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;

use anyhow::{Context, Result, ensure};
use lexopt::Arg::Long;
use lexopt::ValueExt;
use serde_json::{Value, json};
use xtask::{processes, workspace};

use super::bramah::Bramah;
use super::cell::Cell;
use super::etcd::Etcd;
use super::load::{self, Load, Times, WRITE_256, median};
use super::report::PEER;
use super::{PAUSE, Scratch};

pub(super) const SUITE: &str = "cache";

/// How many clients cache the file, or watch it.
const CLIENTS: [u32; 4] = [1, 10, 100, 1_000];

/// The prefixes of the figures of reads, and the numbers of cached files. The larger cache does not fit into that of a core.
const CACHE_SIZES: [(&str, &str); 2] = [("", "1000"), ("large_", "10000")];

/// The figures that have a value for each of these numbers, with their titles and their colours in the picture.
const SERIES: [(&str, &str, &str); 3] = [
    ("write", "a write to the cached file", "#b3261e"),
    ("other_write", "writes to other files meanwhile", "#4a78b5"),
    ("etcd_watched_write", "etcd: a write to a watched key", "#777777"),
];

pub(super) fn run(mut arguments: lexopt::Parser, program: Option<&Path>) -> Result<ExitCode> {
    let mut json = false;
    let mut times = Times { seconds: 4, warmup: 1 };
    let mut turns = 3;
    let mut picture = None;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("suite") => drop(arguments.value()?),
            Long("peer") => ensure!(arguments.value()? == PEER, "this suite compares with --peer {PEER}"),
            Long("json") => json = true,
            Long("quick") => turns = 1,
            Long("seconds") => times.seconds = arguments.value()?.parse::<u64>()?.clamp(1, 3_600),
            Long("turns") => turns = arguments.value()?.parse::<usize>()?.clamp(1, 100),
            Long("picture") => picture = Some(PathBuf::from(arguments.value()?)),
            other => return Err(other.unexpected().into()),
        }
    }
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let target = workspace::target(&root)?;
    let etcd = Etcd::install(&root)?;
    let bramah = Bramah::given_or_built(program, &root)?;
    let scratch = Scratch::new(&target)?;
    let mut suite = Suite { generator: &bramah.program, times, values: BTreeMap::new() };
    for _ in 0..turns {
        suite.measure_peer(&Cell::start(&etcd, &scratch.folder.join("etcd"))?)?;
        suite.measure_own(&Cell::start(&bramah, &scratch.folder.join("bramah"))?)?;
    }
    let figures = suite.figures();
    println!("{}", table(&figures));
    if let Some(path) = picture {
        fs::write(&path, draw(&figures)).with_context(|| format!("cannot write {}", path.display()))?;
    }
    if json {
        let peer = json!({ "name": PEER, "version": etcd.version });
        println!(
            "{}",
            json!({ "figures": figures, "measured": suite.values, "peer": peer, "turns": turns, "seconds": times.seconds })
        );
    }
    Ok(if figures["stale_reads"] == 0.0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

type Figures = BTreeMap<String, f64>;

struct Suite<'a> {
    generator: &'a Path,
    times: Times,
    /// The values of each figure.
    values: BTreeMap<String, Vec<f64>>,
}

impl Suite<'_> {
    fn measure_peer(&mut self, cell: &Cell<'_>) -> Result<()> {
        self.measure_without_cache(cell, "etcd_read_ns", "etcd_write_us")?;
        for clients in CLIENTS {
            let report = self.generate(cell, "watch", clients)?;
            self.note(&key("etcd_watched_write", clients), &report, "/latency_us/p50", 1.0)?;
        }
        Ok(())
    }

    fn measure_own(&mut self, cell: &Cell<'_>) -> Result<()> {
        self.measure_without_cache(cell, "uncached_read_ns", "uncached_write_us")?;
        for (prefix, keys) in CACHE_SIZES {
            let report = self.run(cell, Load { keys, ..load_of("cached-read", 1) })?;
            self.note(&format!("{prefix}cached_read_ns"), &report, "/latency_ns/p50", 1.0)?;
            self.note(&format!("{prefix}cached_read_p99_ns"), &report, "/latency_ns/p99", 1.0)?;
            self.note(&format!("{prefix}cached_reads_per_second"), &report, "/operations_per_second", 1.0)?;
        }
        for clients in CLIENTS {
            let report = self.generate(cell, "cached-write", clients)?;
            self.note(&key("write", clients), &report, "/latency_us/p50", 1.0)?;
            self.note(&key("other_write", clients), &report, "/other_latency_us/p50", 1.0)?;
            self.note(&key("other_write_p99", clients), &report, "/other_latency_us/p99", 1.0)?;
            self.note("stale_reads", &report, "/stale_reads", 1.0)?;
            self.note("checked_reads", &report, "/checked_reads", 1.0)?;
        }
        Ok(())
    }

    fn measure_without_cache(&mut self, cell: &Cell<'_>, read: &str, write: &str) -> Result<()> {
        let writes = self.generate(cell, "write", 1)?;
        let reads = self.generate(cell, "read", 1)?;
        self.note(write, &writes, "/latency_us/p50", 1.0)?;
        self.note(read, &reads, "/latency_us/p50", 1_000.0)
    }

    fn generate(&self, cell: &Cell<'_>, workload: &'static str, clients: u32) -> Result<Value> {
        self.run(cell, load_of(workload, clients))
    }

    fn run(&self, cell: &Cell<'_>, load: Load) -> Result<Value> {
        thread::sleep(PAUSE);
        eprintln!("xtask: {}: {} with {}", cell.name(), load.workload, load.clients);
        let report = load::run(None, self.generator, cell, load, self.times)?;
        cell.all_alive()?;
        ensure!(report["errors"].as_u64().is_none_or(|errors| errors == 0), "calls failed: {report}");
        Ok(report)
    }

    fn note(&mut self, figure: &str, report: &Value, pointer: &str, factor: f64) -> Result<()> {
        let value = report.pointer(pointer).and_then(Value::as_f64);
        let value = value.with_context(|| format!("the load generator reported no {pointer}: {report}"))?;
        self.values.entry(figure.to_owned()).or_default().push(value * factor);
        Ok(())
    }

    /// The sums of the counts of reads, and the medians of all else.
    fn figures(&self) -> Figures {
        let figure = |(name, values): (&String, &Vec<f64>)| match name.as_str() {
            "stale_reads" | "checked_reads" => (name.clone(), values.iter().sum()),
            _ => (name.clone(), median(values.iter().copied())),
        };
        self.values.iter().map(figure).collect()
    }
}

fn load_of(workload: &'static str, clients: u32) -> Load {
    Load { key: workload, workload, clients, ..WRITE_256 }
}

fn key(series: &str, clients: u32) -> String {
    format!("{series}_{clients}_us")
}

fn table(figures: &Figures) -> String {
    let mut text = format!(
        "a cached read: {:.0} ns ({:.0} a second) of 1,000 files, {:.0} ns ({:.0} a second) of 10,000\n\
         a read by one caller without a cache: {:.0} ns, at etcd {:.0} ns\n\
         a write by one caller without caches: {:.0} µs, at etcd {:.0} µs\n{:<34}",
        figures["cached_read_ns"],
        figures["cached_reads_per_second"],
        figures["large_cached_read_ns"],
        figures["large_cached_reads_per_second"],
        figures["uncached_read_ns"],
        figures["etcd_read_ns"],
        figures["uncached_write_us"],
        figures["etcd_write_us"],
        "p50 in µs, by clients",
    );
    text.extend(CLIENTS.map(|clients| format!("{clients:>9}")));
    for (series, title, _) in SERIES {
        let _ = write!(text, "\n{title:<34}");
        text.extend(CLIENTS.map(|clients| format!("{:>9.0}", figures[&key(series, clients)])));
    }
    format!(
        "{text}\n{} of {} reads after a write were stale",
        figures["stale_reads"], figures["checked_reads"]
    )
}

/// Both axes are logarithmic: from 1 to 1,000 clients, and from 0.1 ms to 1 s.
fn draw(figures: &Figures) -> String {
    let x = |clients: u32| 90.0 + f64::from(clients).log10() * 250.0;
    let y = |microseconds: f64| 290.0 - (microseconds / 100.0).log10().clamp(0.0, 4.0) * 62.0;
    let mut svg = String::from(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 900 340' font-family='system-ui,sans-serif' font-size='13'>\
         <rect width='900' height='340' fill='#fff'/>\
         <text x='90' y='22' font-size='15'>Median time of a write, by the number of clients that cache the file</text>\n",
    );
    for milliseconds in [0.1, 1.0, 10.0, 100.0, 1_000.0] {
        let at = y(milliseconds * 1_000.0);
        let _ = writeln!(
            svg,
            "<path d='M90 {at:.1} H840' stroke='#ddd'/><text x='80' y='{at:.1}' text-anchor='end'>{milliseconds} ms</text>"
        );
    }
    for clients in CLIENTS {
        let _ = writeln!(svg, "<text x='{:.1}' y='314' text-anchor='middle'>{clients}</text>", x(clients));
    }
    for (line, (series, title, colour)) in SERIES.into_iter().enumerate() {
        let points =
            CLIENTS.map(|clients| format!("{:.1},{:.1}", x(clients), y(figures[&key(series, clients)])));
        let _ = writeln!(
            svg,
            "<polyline points='{}' fill='none' stroke='{colour}' stroke-width='2'/><text x='100' y='{}' fill='{colour}'>{title}</text>",
            points.join(" "),
            60 + 18 * line
        );
    }
    svg + "</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stale_read_in_any_turn_shows_and_times_are_medians() {
        let mut suite = Suite {
            generator: Path::new(""),
            times: Times { seconds: 1, warmup: 0 },
            values: BTreeMap::new(),
        };
        for (stale, ns) in [(0, 90), (1, 500), (0, 100)] {
            let report = json!({ "stale": stale, "ns": ns });
            suite.note("stale_reads", &report, "/stale", 1.0).unwrap();
            suite.note("cached_read_ns", &report, "/ns", 1.0).unwrap();
            assert!(suite.note("missing", &report, "/missing", 1.0).is_err());
        }
        assert_eq!(json!(suite.figures()), json!({ "stale_reads": 1.0, "cached_read_ns": 100.0 }));
    }
}
