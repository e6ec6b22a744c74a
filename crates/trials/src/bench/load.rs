//! Runs the load generator, `bramah bench`, which supports both systems.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use xtask::processes;

use super::cell::{Cell, REPLICAS};

/// Additional time for a run, because all files are written before the first one.
pub(super) const PREPARE_WITHIN: Duration = Duration::from_secs(600);

/// How many files are written and read, and their size.
pub(super) const KEYS: &str = "10000";
pub(super) const VALUE_BYTES: &str = "256";

/// An operation, the number of callers, and the name of the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) key: &'static str,
    pub(super) workload: &'static str,
    pub(super) clients: u32,
    /// How many files are used.
    pub(super) keys: &'static str,
    pub(super) value_bytes: &'static str,
    pub(super) route: Route,
    /// Whether Bramah gets etcd's protocol instead of its own.
    pub(super) as_etcd: bool,
    /// The suite that contains it.
    pub(super) suite: Suite,
    /// Whether `--quick` includes it.
    pub(super) quick: bool,
}

/// Which replicas the callers use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    Spread,
    Leader,
    Follower,
}

/// A group of loads that run together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Suite {
    /// Files, counters and fail-over.
    Files,
    /// Locks and watches.
    Locks,
    /// Files over HTTP/1.1.
    Http,
    /// Keys through etcd's protocol, at both systems.
    Etcd,
    /// Each system's own Go client.
    Go,
    /// Usual operations with the round trips and syncs of [a real network](super::lan).
    Lan,
    /// Usual operations with [TLS and permissions](super::secure).
    Secure,
}

const fn load(key: &'static str, workload: &'static str, clients: u32, quick: bool) -> Load {
    Load {
        key,
        workload,
        clients,
        keys: KEYS,
        value_bytes: VALUE_BYTES,
        route: Route::Spread,
        as_etcd: false,
        suite: Suite::Files,
        quick,
    }
}

const fn lock_load(key: &'static str, workload: &'static str, clients: u32) -> Load {
    Load { suite: Suite::Locks, ..load(key, workload, clients, true) }
}

const fn etcd_load(key: &'static str, workload: &'static str, clients: u32) -> Load {
    Load { suite: Suite::Etcd, as_etcd: true, ..load(key, workload, clients, true) }
}

/// A lone caller uses a follower, as two of three do.
const fn lan_load(key: &'static str, workload: &'static str, clients: u32) -> Load {
    let route = if clients == 1 { Route::Follower } else { Route::Spread };
    Load { suite: Suite::Lan, route, keys: "1000", ..load(key, workload, clients, true) }
}

pub(super) const ETCD_PUT: &str = "etcd_put";
/// The same again. etcd goes as fast as it can, and Bramah gets the best rate that etcd has had in either.
pub(super) const ETCD_PACED: &str = "etcd_paced";

/// One caller writes without watches, for comparison with [`WATCHED`].
pub(super) const UNWATCHED: &str = "unwatched";
/// The latency is that of the writes.
pub(super) const WATCHED: &str = "watch_1000";

pub(super) const WRITE_256: Load = load("write_256", "write", 256, true);
pub(super) const READ_256: Load = load("read_256", "read", 256, true);
pub(super) const PUT_256: Load = etcd_load(ETCD_PUT, "write", 256);
pub(super) const RANGE_256: Load = etcd_load("etcd_range", "read", 256);

/// In this order, because the writes create the files that are read.
pub(super) const LOADS: &[Load] = &[
    load("write_1", "write", 1, true),
    load("write_64", "write", 64, false),
    WRITE_256,
    load("write_1000", "write", 1_000, false),
    READ_256,
    load("counter_64", "increment", 64, true),
    lock_load("lock_own_64", "lock-own", 64),
    lock_load("lock_one_64", "lock-one", 64),
    lock_load(UNWATCHED, "write", 1),
    lock_load(WATCHED, "watch", 1_000),
    Load { key: "http_write", suite: Suite::Http, ..WRITE_256 },
    Load { key: "http_read", suite: Suite::Http, ..READ_256 },
    PUT_256,
    Load { route: Route::Leader, ..etcd_load("etcd_leader", "write", 256) },
    RANGE_256,
    etcd_load("etcd_front", "serializable-read", 256),
    etcd_load("etcd_txn", "update", 256),
    etcd_load("etcd_watch", "watch", 1_000),
    etcd_load(ETCD_PACED, "write", 256),
    Load { key: "go_write", suite: Suite::Go, ..WRITE_256 },
    Load { key: "go_read", suite: Suite::Go, ..READ_256 },
    Load { keys: "1000", suite: Suite::Go, ..load("go_cached", "cached-read", 1, true) },
    Load { key: "secure_write", suite: Suite::Secure, ..WRITE_256 },
    Load { key: "secure_read", suite: Suite::Secure, ..READ_256 },
    Load { key: "secure_put", suite: Suite::Secure, ..PUT_256 },
    Load { key: "secure_range", suite: Suite::Secure, ..RANGE_256 },
    lan_load("lan_write", "write", 1),
    lan_load("lan_read", "read", 1),
    lan_load("lan_counter", "increment", 1),
    lan_load("lan_lock", "lock-own", 1),
    Load { route: Route::Leader, ..lan_load("lan_leader_write", "write", 1) },
    Load { route: Route::Leader, ..lan_load("lan_leader_read", "read", 1) },
    Load { as_etcd: true, ..lan_load("lan_put", "write", 1) },
    Load { as_etcd: true, ..lan_load("lan_range", "read", 1) },
    Load { as_etcd: true, ..lan_load("lan_txn", "update", 1) },
    lan_load("lan_write_64", "write", 64),
    lan_load("lan_read_64", "read", 64),
    lan_load("lan_lock_one_16", "lock-one", 16),
    lan_load("lan_watch_100", "watch", 100),
];

/// The results of a run.
#[derive(Debug, Clone)]
pub(super) struct Measured {
    pub(super) operations_per_second: f64,
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    pub(super) server_cpu_us: f64,
    pub(super) client_cpu_us: f64,
    /// Number of failed calls, which no other number includes.
    pub(super) errors: f64,
    /// The complete output of the generator.
    pub(super) raw: Value,
}

impl Measured {
    /// The CPU time of the busiest server thread for each operation; NaN if it was not measured.
    pub(super) fn busiest_thread_us(&self) -> f64 {
        self.per_operation("busiest_thread_cpu_seconds") * 1e6
    }

    /// The wake-ups of all server threads for each operation; NaN if they were not measured.
    pub(super) fn wake_ups(&self) -> f64 {
        self.per_operation("server_wake_ups")
    }

    fn per_operation(&self, field: &str) -> f64 {
        let number = |field: &str| self.raw[field].as_f64().unwrap_or(f64::NAN);
        number(field) / number("operations").max(1.0)
    }
}

/// How long to measure, and how long to run before that, in seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Times {
    pub(super) seconds: u64,
    pub(super) warmup: u64,
}

/// Puts a load on a cell, and waits for the result.
pub(super) fn measure(generator: &Path, cell: &Cell<'_>, load: Load, times: Times) -> Result<Measured> {
    measure_at(None, generator, cell, load, times)
}

/// The same at a number of calls a second, if one is given.
pub(super) fn measure_at(
    rate: Option<f64>,
    generator: &Path,
    cell: &Cell<'_>,
    load: Load,
    times: Times,
) -> Result<Measured> {
    let raw = run(rate, generator, cell, load, times)?;
    cell.all_alive()?;
    read(raw).with_context(|| format!("{} under {}", cell.name(), load.key))
}

/// Returns what the generator reports.
pub(super) fn run(
    rate: Option<f64>,
    generator: &Path,
    cell: &Cell<'_>,
    load: Load,
    times: Times,
) -> Result<Value> {
    let mut command = command(rate, generator, cell, load, times)?;
    command.args(["--server-pids", &cell.pids()]);
    report_of(command, cell, load, times)
}

pub(super) fn command(
    rate: Option<f64>,
    generator: &Path,
    cell: &Cell<'_>,
    load: Load,
    times: Times,
) -> Result<Command> {
    let mut command = Command::new(generator);
    let protocol = if load.as_etcd { "etcd" } else { cell.name() };
    let (addresses, route) = match load.route {
        Route::Spread => (cell.addresses(), "spread"),
        Route::Leader => (cell.addresses(), "leader"),
        Route::Follower => (cell.client_address((cell.leader()? + 1) % REPLICAS).to_owned(), "spread"),
    };
    command
        .args(["bench", "--json", "--protocol", protocol, "--workload", load.workload])
        .args(["--addresses", &addresses])
        .args(["--clients", &load.clients.to_string(), "--route", route])
        .args([
            "--seconds",
            &(times.seconds as f64).max(0.1).to_string(),
            "--warmup",
            &times.warmup.to_string(),
        ])
        .args(["--keys", load.keys, "--value-bytes", load.value_bytes, "--counters", "1"])
        .args(rate.map(|rate| format!("--rate={rate:.0}")))
        .args(cell.client_flags());
    Ok(command)
}

/// Runs a generator, and parses its last line.
pub(super) fn report_of(command: Command, cell: &Cell<'_>, load: Load, times: Times) -> Result<Value> {
    let limit = Duration::from_secs(times.seconds + times.warmup) + PREPARE_WITHIN;
    let text = processes::output(command, &cell.file("generator.log"), limit)
        .with_context(|| format!("the load generator failed on {} with {}", cell.name(), load.key))?;
    let last = text.lines().next_back().unwrap_or_default();
    serde_json::from_str(last).with_context(|| format!("the load generator printed {last:?}"))
}

fn read(raw: Value) -> Result<Measured> {
    let mut measured = read_client_side(raw)?;
    measured.server_cpu_us = measured.per_operation("server_cpu_seconds") * 1e6;
    ensure!(!measured.server_cpu_us.is_nan(), "the load generator reported no server_cpu_seconds");
    Ok(measured)
}

/// Leaves the CPU time of the servers as NaN.
pub(super) fn read_client_side(raw: Value) -> Result<Measured> {
    let number = |pointer: &str| {
        let number = raw.pointer(pointer).and_then(Value::as_f64);
        number.with_context(|| format!("the load generator reported no {pointer}: {raw}"))
    };
    let operations = number("/operations")?.max(1.0);
    Ok(Measured {
        operations_per_second: number("/operations_per_second")?,
        p50_us: number("/latency_us/p50")?,
        p99_us: number("/latency_us/p99")?,
        server_cpu_us: f64::NAN,
        client_cpu_us: number("/generator_cpu_seconds")? * 1e6 / operations,
        errors: number("/errors")?,
        raw,
    })
}

/// The median: the middle value, or the mean of the two middle ones.
pub(super) fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => f64::NAN,
        odd if odd % 2 == 1 => values[odd / 2],
        even => f64::midpoint(values[even / 2 - 1], values[even / 2]),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cpu_time_is_counted_for_each_operation() {
        let measured = read(json!({
            "operations": 2_000, "operations_per_second": 1_000.0, "errors": 0,
            "latency_us": { "p50": 900, "p99": 1_500 },
            "generator_cpu_seconds": 0.1, "server_cpu_seconds": 0.4,
            "busiest_thread_cpu_seconds": 0.2, "server_wake_ups": 500,
        }));
        let measured = measured.unwrap();
        assert!((measured.server_cpu_us - 200.0).abs() < 1e-6);
        assert!((measured.client_cpu_us - 50.0).abs() < 1e-6);
        assert!((measured.busiest_thread_us() - 100.0).abs() < 1e-6);
        assert!((measured.wake_ups() - 0.25).abs() < 1e-6);
        assert!(read(json!({ "operations": 1 })).is_err(), "a number that is missing is not zero");
    }

    #[test]
    fn medians() {
        assert!((median([3.0, 1.0, 2.0]) - 2.0).abs() < 1e-9);
        assert!((median([4.0, 1.0, 2.0, 3.0]) - 2.5).abs() < 1e-9);
        assert!(median([]).is_nan());
    }
}
