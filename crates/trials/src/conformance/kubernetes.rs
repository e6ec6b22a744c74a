//! A real Kubernetes on three replicas, whose leaders are killed while a deployment changes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use xtask::http;
use xtask::processes::{Output, Process};
use xtask::suite::programs::{read, within};
use xtask::suite::setting::Setting;
use xtask::suite::stores::{Cluster, Store};
use xtask::suite::tally::Tally;

use super::control_plane::{ControlPlane, is_ready};
use super::pair::Pair;

const NODES: usize = 50;
const MOVED_NODES: usize = 10;

/// A command of kubectl, and the number and image of the pods afterwards.
const CHANGES: [(&str, usize, &str); 5] = [
    ("create deployment web --image web:1 --replicas 100", 100, "web:1"),
    ("scale deployment web --replicas 200", 200, "web:1"),
    ("set image deployment/web web=web:2", 200, "web:2"),
    ("scale deployment web --replicas 30", 30, "web:2"),
    ("rollout undo deployment/web", 30, "web:1"),
];

const PODS: &str = "/api/v1/namespaces/default/pods";

/// Config maps that are written all the time, to see whether one is lost.
const MARKS: &str = "/api/v1/namespaces/default/configmaps";

/// With the default of five minutes, nothing would be compacted here.
const COMPACTION: &str = "--etcd-compaction-interval 10s";

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let mut plane = ControlPlane::prepare(setting)?;
    let mut cluster = setting.cluster(3)?;
    tally.step("the control plane starts", || plane.start(&cluster.urls(), COMPACTION))?;
    tally.step(&format!("{NODES} nodes become ready"), || plane.add_nodes(NODES))?;

    let watched = setting.folder.join("watch.log");
    let watch = plane.kubectl_command("get configmaps --selector mark --watch --output name");
    let _watch = Process::start(watch, &watched, Output::Log)?;
    let stop = AtomicBool::new(false);
    let (changed, marks) = thread::scope(|scope| {
        let writer = scope.spawn(|| write_marks(&plane.api, &stop));
        let changed = change(&plane, &mut cluster, tally);
        stop.store(true, Ordering::Relaxed);
        (changed, writer.join())
    });
    let kills = changed?;
    let (acknowledged, failed) = marks.ok().context("the writer failed")?;
    let written = acknowledged.len();
    tally.notes.push(format!(
        "{kills} leaders killed; of the writes meanwhile, {written} succeeded, {failed} failed"
    ));

    tally.step("a watch told each write once", || {
        let stored = names(&plane, &format!("{MARKS}?labelSelector=mark"))?;
        within(60, || {
            let text = read(&watched);
            let mut told: Vec<&str> =
                text.lines().filter_map(|line| line.strip_prefix("configmap/")).collect();
            told.sort_unstable();
            ensure!(told.iter().eq(&stored), "it told {}, and {} are stored", told.len(), stored.len());
            Ok(())
        })
    })?;
    tally.step("no program gave up, and all nodes are ready", || {
        plane.all_alive()?;
        within(60, || plane.nodes_are_ready(NODES))
    })?;
    tally.step("a new API server finds every write and every pod", || {
        let pods = names(&plane, PODS)?;
        plane.restart_api_server_alone(&cluster.urls(), COMPACTION)?;
        let stored = names(&plane, MARKS)?;
        let lost: Vec<_> = acknowledged.difference(&stored).collect();
        ensure!(written > 0 && lost.is_empty(), "of {written} writes, these are lost: {lost:?}");
        ensure!(names(&plane, PODS)? == pods, "it has other pods");
        Ok(())
    })?;
    tally.step("the replicas hold the same history, which Kubernetes compacted", || {
        // A fast machine is here before the first compaction.
        within(120, || {
            let (_, compacted) = cluster.hash(0, 0)?;
            ensure!(compacted.as_str().is_some_and(|revision| revision != "-1"), "nothing was compacted");
            Ok(())
        })?;
        cluster.same_history()
    })
}

/// Kubernetes begins on etcd, restarts with the addresses of the cell, and notices neither switch of a live move. It compacts
/// at its default interval, because an idle watch whose replica is killed lists again if its revision is gone, as with etcd.
pub(super) fn moved(setting: &Setting, tally: &mut Tally) -> Result<()> {
    if let Store::Etcd(_) = setting.store {
        tally.leave_out(&[("the live move", "it is a command of Bramah")]);
        return Ok(());
    }
    let mut plane = ControlPlane::prepare(setting)?;
    let etcd = Cluster::start(&setting.etcd()?, &setting.folder.join("etcd"), 3)?;
    tally.step("the control plane starts on etcd", || {
        plane.start(&etcd.urls(), "")?;
        plane.add_nodes(MOVED_NODES)?;
        plane.kubectl("create deployment web --image web:1 --replicas 10")
    })?;
    let mut pair = tally.step("bramah etcd follow", || Pair::follow(setting, etcd))?;
    tally.step("it restarts with the addresses of the cell", || {
        plane.stop();
        plane.start(&pair.cell.urls(), "")?;
        plane.kubectl("scale deployment web --replicas 20")?;
        within(180, || pods_are(&plane, 20, "web:1"))
    })?;
    let stop = AtomicBool::new(false);
    let listed = relists(&plane)?;
    let (moved, marks) = thread::scope(|scope| {
        let writer = scope.spawn(|| write_marks(&plane.api, &stop));
        let moved = [("switch", 40), ("switch --back", 10)].into_iter().try_for_each(|(order, count)| {
            tally.step(&format!("leaders are killed, and `{order}` is made while pods change"), || {
                pair.kill_leaders()?;
                plane.kubectl(&format!("scale deployment web --replicas {count}"))?;
                pair.order(order)?;
                within(180, || pods_are(&plane, count, "web:1"))
            })
        });
        stop.store(true, Ordering::Relaxed);
        (moved, writer.join())
    });
    let (acknowledged, failed) = moved.and(marks.ok().context("the writer failed"))?;
    tally.notes.push(format!("of the writes meanwhile, {} succeeded, {failed} failed", acknowledged.len()));
    tally.step("no program gave up, and no cache listed again", || {
        plane.all_alive()?;
        let now = relists(&plane)?;
        ensure!(now == listed, "caches were filled {now} times instead of {listed}");
        Ok(())
    })?;
    tally.step("an API server on etcd alone finds every write", || {
        plane.restart_api_server_alone(&pair.etcd.urls(), "")?;
        let stored = names(&plane, MARKS)?;
        ensure!(!acknowledged.is_empty() && acknowledged.is_subset(&stored), "some are lost");
        Ok(())
    })
}

/// How often the API server has filled a watch cache.
fn relists(plane: &ControlPlane) -> Result<u64> {
    let metrics = http::get_text(&plane.api, "/metrics")?;
    let samples =
        metrics.lines().filter(|line| line.starts_with("apiserver_watch_cache_initializations_total"));
    let total = samples.filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok()).sum();
    ensure!(total > 0, "the API server does not count that");
    Ok(total)
}

/// Returns how many leaders it killed: one right after each command, and more while the pods change.
fn change(plane: &ControlPlane, cluster: &mut Cluster, tally: &mut Tally) -> Result<usize> {
    let mut kills = 0;
    for (line, count, image) in CHANGES {
        tally.step(&format!("kubectl {line}, while leaders are killed"), || {
            plane.kubectl(line)?;
            within(300, || {
                // An error inside of `Ok` ends the wait at once.
                if let Err(error) = plane.all_alive().and_then(|()| replace_leader(cluster)) {
                    return Ok(Err(error));
                }
                kills += 1;
                within(5, || pods_are(plane, count, image)).map(Ok)
            })?
        })?;
    }
    Ok(kills)
}

fn replace_leader(cluster: &mut Cluster) -> Result<()> {
    cluster.kill_leader()?;
    // The two others must manage alone for a moment.
    cluster.leader()?;
    thread::sleep(Duration::from_secs(1));
    cluster.revive()
}

fn pods_are(plane: &ControlPlane, count: usize, image: &str) -> Result<()> {
    let deployment = plane.get("/apis/apps/v1/namespaces/default/deployments/web")?;
    let status = &deployment["status"];
    let is_done =
        ["replicas", "updatedReplicas", "availableReplicas"].iter().all(|name| status[name] == count);
    ensure!(is_done && status["observedGeneration"] == deployment["metadata"]["generation"], "{status}");
    let pods = plane.list(PODS)?;
    let right =
        pods.iter().filter(|pod| is_ready(pod) && pod["spec"]["containers"][0]["image"] == image).count();
    ensure!(pods.len() == count && right == count, "{} pods, of which {right} run {image}", pods.len());
    Ok(())
}

/// Returns the names of those that were acknowledged, and the number of the others.
fn write_marks(api: &str, stop: &AtomicBool) -> (BTreeSet<String>, usize) {
    let mut acknowledged = BTreeSet::new();
    let mut failed = 0;
    while !stop.load(Ordering::Relaxed) {
        let name = format!("mark-{}", acknowledged.len() + failed);
        match http::post(api, MARKS, &json!({ "metadata": { "name": name, "labels": { "mark": "" } } })) {
            Ok(_) => drop(acknowledged.insert(name)),
            Err(_) => failed += 1,
        }
        thread::sleep(Duration::from_millis(50));
    }
    (acknowledged, failed)
}

fn names(plane: &ControlPlane, path: &str) -> Result<BTreeSet<String>> {
    Ok(plane
        .list(path)?
        .iter()
        .filter_map(|item| Some(item["metadata"]["name"].as_str()?.to_owned()))
        .collect())
}
