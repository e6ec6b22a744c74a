//! The metrics of a replica, and the files that use them: the dashboard, the alerts and their documentation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use bramah_server::TestCell;
use tokio::io::AsyncWriteExt;

use crate::http::get;
use crate::raw::{acquire, alone, delete, eventually, increment, set, watch};
use crate::recipes::in_time;

/// A file of the repository.
fn file(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("crates/server is two below");
    std::fs::read_to_string(root.join(path)).expect("the file is there")
}

async fn metrics(address: SocketAddr) -> String {
    let response = get(address, "/metrics").await;
    assert_eq!(response.status, 200, "{response:?}");
    assert!(response.head.contains("content-type: text/plain; version=0.0.4"), "{response:?}");
    response.body
}

/// Each series with its value.
fn series(text: &str) -> BTreeMap<&str, f64> {
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    samples
        .map(|line| {
            let (name, value) = line.rsplit_once(' ').expect("a value");
            (name, value.parse().expect("a number"))
        })
        .collect()
}

/// The names that the replica uses, as `# TYPE` lines say.
fn names(text: &str) -> BTreeSet<&str> {
    text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect()
}

/// Everything in a text that looks like a metric of a replica.
fn used(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with("bramah_")).collect()
}

/// Waits for these values: a text may be a tenth of a second old.
async fn until(address: SocketAddr, expected: &[(&str, f64)]) {
    let all_there = async {
        loop {
            let text = metrics(address).await;
            let found = series(&text);
            let missing: Vec<_> =
                expected.iter().filter(|(name, value)| found.get(name) != Some(value)).collect();
            if missing.is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let waited = tokio::time::timeout(crate::raw::LIMIT, all_there).await;
    assert!(waited.is_ok(), "{expected:?} is not in\n{}", metrics(address).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_tell_what_happened() {
    let alone = alone().await;
    let address = alone.server.client_address();
    alone.single("", set("/f", 10)).await;
    alone.single("", delete("/missing")).await;
    let (mut holder, _) = alone.new_session().await;
    let (mut waiter, _) = alone.new_session().await;
    let (held, waits) = (holder.open(1, "/f").await, waiter.open(1, "/f").await);
    holder.done(2, acquire(held, true)).await;
    waiter.done(2, acquire(waits, true)).await;
    holder.done(3, increment("/n", 1)).await;
    holder.watch(vec![watch(1, "/", 0)]);
    holder.until(|told| told.watches.len() == 1).await;
    until(
        address,
        &[
            ("bramah_requests_total{kind=\"write\",outcome=\"ok\"}", 1.0),
            ("bramah_requests_total{kind=\"write\",outcome=\"refused\"}", 1.0),
            ("bramah_requests_total{kind=\"handle\",outcome=\"ok\"}", 2.0),
            ("bramah_requests_total{kind=\"lock\",outcome=\"ok\"}", 2.0),
            ("bramah_requests_total{kind=\"counter\",outcome=\"ok\"}", 1.0),
            ("bramah_request_duration_seconds_count{kind=\"counter\"}", 1.0),
            ("bramah_nodes", 3.0),
            ("bramah_connected_sessions", 2.0),
            ("bramah_handles", 2.0),
            ("bramah_locks", 1.0),
            ("bramah_lock_waiters", 1.0),
            ("bramah_watches", 1.0),
            ("bramah_raft_has_leader", 1.0),
            ("bramah_raft_is_leader", 1.0),
            ("bramah_raft_voters", 1.0),
            ("bramah_client_connections_max", 100.0),
        ],
    )
    .await;
    assert_eq!(alone.sessions().await.len(), 2);
    // The leader may open a session of its own at any time, which counts, too.
    let text = eventually("the sessions are counted", async || {
        let (text, sessions) = (metrics(address).await, alone.server.status().sessions);
        let is_counted = sessions >= 2 && text.contains(&format!("\nbramah_sessions {sessions}\n"));
        is_counted.then_some(text)
    })
    .await;
    let found = series(&text);
    for name in [
        "bramah_disk_sync_duration_seconds_count",
        "bramah_disk_free_bytes",
        "bramah_raft_leader_changes_total",
        "bramah_disk_written_bytes_total",
        "bramah_client_received_bytes_total",
        "bramah_client_sent_bytes_total",
        "bramah_process_resident_memory_bytes",
    ] {
        assert!(found[name] > 0.0, "{name} is 0 in\n{text}");
    }
}

fn first_address(cell: &TestCell) -> SocketAddr {
    cell.addresses()[0].parse().expect("an IP address and a port")
}

/// The metrics of replica 1, once it has measured the round-trip time to replica 2.
async fn metrics_with_link(cell: &TestCell) -> String {
    eventually("a round trip is measured", async || {
        let text = metrics(first_address(cell)).await;
        text.contains("bramah_peer_round_trip_seconds{peer=\"2\"}").then_some(text)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_follow_the_link_to_each_peer() {
    const UP: &str = "bramah_peer_link_up{peer=\"2\"}";
    let mut cell = TestCell::start(3).await.expect("a cell");
    let address = first_address(&cell);
    // The counts of a replica may start again while the cell is being founded.
    until(address, &[(UP, 1.0), ("etcd_server_has_leader", 1.0)]).await;
    metrics_with_link(&cell).await;
    cell.kill(2).await;
    until(address, &[(UP, 0.0), ("bramah_peer_link_up{peer=\"3\"}", 1.0)]).await;
    let text = metrics(address).await;
    assert!(!text.contains("_seconds{peer=\"2\"}"), "a link that is down has no round trip:\n{text}");
    cell.restart(2).await.expect("it starts");
    until(address, &[(UP, 1.0)]).await;
    eventually("the new connection is counted", async || {
        (series(&metrics(address).await)["bramah_peer_connects_total{peer=\"2\"}"] >= 2.0).then_some(())
    })
    .await;
    cell.stop().await;
}

/// What the dashboard and the alerts use exists, and the guide describes each metric and each alert.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_files_for_monitoring_name_what_there_is() {
    let cell = TestCell::start(2).await.expect("a cell");
    let text = metrics_with_link(&cell).await;
    cell.stop().await;
    let (names, series) = (names(&text), series(&text));
    let mut series: BTreeSet<&str> = series.keys().filter_map(|name| name.split('{').next()).collect();
    // Those for backups have no samples here.
    series.extend(&names);
    for path in ["monitoring/alerts.yml", "monitoring/alerts-test.yml", "monitoring/grafana-dashboard.json"] {
        let file = file(path);
        let used = used(&file);
        let unknown: Vec<_> = used.difference(&series).collect();
        assert!(!used.is_empty() && unknown.is_empty(), "{path} uses {unknown:?}, which no replica has");
    }

    let guide = file("docs/monitoring.md");
    let (_, table) = guide.split_once("\n## Metrics\n").expect("the guide has a list of metrics");
    let (table, alerts) = table.split_once("\n## Alerts\n").expect("the guide has a list of alerts");
    let rows = table.lines().filter(|line| line.starts_with('|'));
    let mut described = used(table);
    described.extend(
        rows.flat_map(|row| row.split(['`', '{']))
            .filter(|word| ["etcd_", "grpc_", "process_"].iter().any(|prefix| word.starts_with(prefix))),
    );
    assert_eq!(
        described.symmetric_difference(&names).collect::<Vec<_>>(),
        [&""; 0],
        "see docs/monitoring.md"
    );

    let rules = file("monitoring/alerts.yml");
    let examples = file("monitoring/alerts-test.yml");
    let defined: Vec<&str> = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    let entries: Vec<&str> = alerts.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    assert!(!defined.is_empty());
    assert_eq!(defined, entries, "each alert has its entry in docs/monitoring.md, in the same order");
    for alert in defined {
        let link = format!("runbook: docs/monitoring.md#{}\n", alert.to_lowercase());
        assert!(rules.contains(&link), "the alert {alert} has no {link:?}");
        assert!(
            examples.contains(&format!("alertname=\"{alert}\"")),
            "{alert} has no example in which it fires"
        );
    }
}

/// The program that belongs to Prometheus reads the text, and finds nothing to improve.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prometheus_reads_the_metrics() {
    let promtool = tokio::process::Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn();
    let Ok(mut promtool) = promtool else {
        println!("LEFT OUT: promtool is not installed; it is in Debian's package `prometheus`");
        return;
    };
    let alone = alone().await;
    let text = metrics(alone.server.client_address()).await;
    let mut input = promtool.stdin.take().expect("a pipe");
    in_time(input.write_all(text.as_bytes())).await.expect("it reads");
    drop(input);
    let output = in_time(promtool.wait_with_output()).await.expect("it ends");
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    // etcd has gauges whose names end in `_total`, and its dashboards need these names.
    let is_inherited = |line: &str| line.starts_with("etcd_") && line.ends_with(r#""_total" suffix"#);
    assert!(
        output.status.success() || (!said.is_empty() && said.lines().all(is_inherited)),
        "{said}\n{text}"
    );
}
