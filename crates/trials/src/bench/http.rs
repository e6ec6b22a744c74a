//! Loads over HTTP/1.1, sent by one wrk for each replica. `http.lua` has the requests.

use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::Value;
use xtask::processes;

use super::cell::{Cell, REPLICAS};
use super::debian;
use super::load::{self, KEYS, Load, Measured, READ_256, Times, VALUE_BYTES};

const SCRIPT: &str = "http.lua";

/// A replica paces HTTP clients for this long after it has served another client, such as the generator.
const UNTIL_ALONE: Duration = Duration::from_secs(5);

/// Additional time for wrk before it counts as stuck.
const GRACE: Duration = Duration::from_secs(60);

/// Puts a load on a cell, and waits for the result. A single failed request is an error.
pub(super) fn measure(generator: &Path, cell: &Cell<'_>, load: Load, times: Times) -> Result<Measured> {
    debian::install(&[("wrk", "/usr/bin/wrk")])?;
    fs::write(cell.file(SCRIPT), include_str!("http.lua"))?;
    // The generator creates all keys before it reads them.
    load::measure(generator, cell, READ_256, Times { seconds: 1, warmup: 0 })?;
    thread::sleep(UNTIL_ALONE);
    let cpu_seconds = || anyhow::Ok(cell.usage()?.iter().map(|usage| usage.cpu_seconds).sum::<f64>());
    let measure = |seconds, inspect| {
        let before = cpu_seconds()?;
        let reports = run(cell, load, seconds, inspect)?;
        combine(reports, cpu_seconds()? - before)
            .with_context(|| format!("{} under {}", cell.name(), load.key))
    };
    measure(times.warmup, true)?;
    measure(times.seconds, false)
}

/// The report of each wrk. With `inspect`, it also checks that the answers contain the values.
fn run(cell: &Cell<'_>, load: Load, seconds: u64, inspect: bool) -> Result<Vec<Value>> {
    let start = |replica: usize| {
        // The shares add up to `clients`.
        let connections = (load.clients as usize + replica) / REPLICAS;
        let mut wrk = Command::new("wrk");
        wrk.args(["--threads", "1", "--connections", &connections.to_string(), "--timeout", "10s"])
            .args(["--duration", &format!("{seconds}s"), "--script"])
            .arg(cell.file(SCRIPT))
            .arg(format!("http://{}", cell.client_address(replica)))
            .args(["--", cell.name(), load.workload, KEYS, VALUE_BYTES, &replica.to_string()])
            .arg(inspect.to_string());
        let log = cell.file("wrk.log");
        thread::spawn(move || processes::output(wrk, &log, Duration::from_secs(seconds) + GRACE))
    };
    let running: Vec<_> = (0..REPLICAS).map(start).collect();
    let ended: Vec<_> = running.into_iter().map(thread::JoinHandle::join).collect();
    let reports = ended.into_iter().map(|ended| {
        let text = ended.map_err(|_| anyhow!("the thread that runs wrk failed"))?.context("wrk failed")?;
        let last = text.lines().next_back().unwrap_or_default();
        serde_json::from_str(last).with_context(|| format!("wrk printed {text:?}"))
    });
    reports.collect()
}

/// Percentiles cannot be added, so the latencies are those of the slowest replica.
fn combine(reports: Vec<Value>, server_cpu_seconds: f64) -> Result<Measured> {
    let mut requests = 0.0;
    let mut rate = 0.0;
    let mut cpu_seconds = 0.0;
    let mut p50_us = 0.0;
    let mut p99_us = 0.0;
    for report in &reports {
        let number = |name: &str| report[name].as_f64().with_context(|| format!("wrk reported no {name}"));
        ensure!(report["wrong_answer"] == "", "a request got the answer {}", report["wrong_answer"]);
        ensure!(report["socket_errors"] == 0 && report["requests"] != 0, "requests got no answer: {report}");
        requests += number("requests")?;
        rate += number("requests")? * 1e6 / number("duration_us")?;
        cpu_seconds += number("cpu_seconds")?;
        p50_us = number("p50_us")?.max(p50_us);
        p99_us = number("p99_us")?.max(p99_us);
    }
    Ok(Measured {
        operations_per_second: rate,
        p50_us,
        p99_us,
        server_cpu_us: server_cpu_seconds * 1e6 / requests,
        client_cpu_us: cpu_seconds * 1e6 / requests,
        errors: 0.0,
        raw: reports.into(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn report(requests: u64, socket_errors: u64, wrong_answer: &str) -> Value {
        json!({
            "requests": requests, "duration_us": 2_000_000, "p50_us": requests, "p99_us": 2 * requests,
            "cpu_seconds": 0.5, "socket_errors": socket_errors, "wrong_answer": wrong_answer,
        })
    }

    #[test]
    fn rates_add_up() {
        let all = combine(vec![report(600, 0, ""), report(400, 0, "")], 2.0).unwrap();
        assert_eq!([all.operations_per_second, all.p99_us, all.server_cpu_us], [500.0, 1_200.0, 2_000.0]);
    }

    #[test]
    fn any_failure_fails_the_run() {
        for failed in [report(9, 0, "307 "), report(9, 1, ""), report(0, 0, "")] {
            assert!(combine(vec![report(9, 0, ""), failed], 1.0).is_err());
        }
    }
}
