//! A live move from three members of etcd to three replicas and back, while clients work and leaders are killed on both sides.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::control::Control;
use crate::http;
use crate::suite::programs::{read, within};
use crate::suite::setting::Setting;
use crate::suite::stores::{Cluster, Store};
use crate::suite::tally::Tally;

/// The key `n`, whose version counts the increments.
const COUNTER: &str = "bg==";
const FENCE_PASSWORD: &str = "conformance";
const PAUSE: Duration = Duration::from_millis(20);

/// What the clients of the counter were told.
#[derive(Default)]
struct History {
    acknowledged: BTreeSet<u64>,
    slowest: Duration,
    failed: u64,
    anomalies: Vec<String>,
}

/// A cell that follows an etcd.
pub(super) struct Pair<'a> {
    setting: &'a Setting,
    pub(super) etcd: Cluster,
    pub(super) cell: Cluster,
}

impl<'a> Pair<'a> {
    pub(super) fn follow(setting: &'a Setting, etcd: Cluster) -> Result<Self> {
        let folder = setting.folder.join("cell");
        fs::create_dir_all(folder.join("credentials/_etcd"))?;
        fs::write(folder.join("credentials/_etcd/fence-password"), FENCE_PASSWORD)?;
        let cell = Cluster::new(&setting.store, &folder, 3, "--mirror-credentials credentials")?.started()?;
        let pair = Pair { setting, etcd, cell };
        pair.order(&format!("follow --from {}", pair.etcd.address(0))).map(|_| pair)
    }

    pub(super) fn order(&self, line: &str) -> Result<String> {
        let addresses = Vec::from_iter(self.cell.members.iter().map(|member| &*member.clients)).join(",");
        self.setting.bramah(&format!("--addresses {addresses} etcd {line}"))
    }

    /// Kills the leader of the cell, and then that of etcd. A fenced etcd tells only in its metrics who that is.
    pub(super) fn kill_leaders(&mut self) -> Result<()> {
        self.cell.kill_leader()?;
        self.cell.revive()?;
        let leads = |index: &usize| {
            http::get_text(self.etcd.address(*index), "/metrics")
                .is_ok_and(|it| it.contains("\netcd_server_is_leader 1"))
        };
        let leader = within(30, || (0..3).find(leads).context("no member of etcd leads"))?;
        self.etcd.crash(leader)?;
        within(60, || {
            let status = http::json(&self.order("status --json")?)?;
            ensure!(
                status["move"]["problem"].is_null() && status["move"]["lag"].as_u64() < Some(100),
                "{status}"
            );
            (0..3).try_for_each(|index| http::get(self.etcd.address(index), "/health").map(drop))
        })
    }
}

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    if let Store::Etcd(_) = setting.store {
        tally.leave_out(&[("the live move", "it is a command of Bramah")]);
        return Ok(());
    }
    let etcd = Cluster::start(&setting.etcd()?, &setting.folder.join("etcd"), 3)?;
    let direct = Control::new(setting, &etcd.urls())?;
    direct.run("put n 1")?;
    let mut pair = tally.step("bramah etcd follow", || Pair::follow(setting, etcd))?;
    let control = Control::new(setting, &pair.cell.urls())?;
    let watch = control.start("watch", "watch n --rev 2 --write-out fields")?;
    let holder = control.start("holder", "lock held --ttl 15")?;
    holder.prints("held/")?;
    let waiter = control.start("waiter", "lock held --ttl 15")?;

    let (history, stops) = (Mutex::<History>::default(), AtomicBool::new(false));
    let addresses = Vec::from_iter(pair.cell.members.iter().map(|member| member.clients.clone()));
    thread::scope(|scope| {
        for address in &addresses {
            scope.spawn(|| count(address, &history, &stops));
        }
        let moved = move_there_and_back(&mut pair, (&direct, &control), &history, tally);
        stops.store(true, Relaxed);
        moved
    })?;
    let History { acknowledged, failed, anomalies, .. } =
        history.into_inner().ok().context("a client has panicked")?;
    let last = read_counter(pair.etcd.address(0))?;
    tally.step("the history of the counter is linearizable", || {
        let counted = acknowledged.len() as u64 + 1;
        ensure!(
            anomalies.is_empty() && (counted..=counted + failed).contains(&last),
            "{last} for {counted}: {anomalies:?}"
        );
        Ok(())
    })?;
    tally.step("the watch has no gap", || {
        watch.prints(&format!("\"Version\" : {last}\n"))?;
        let log = read(&watch.log);
        let versions =
            log.lines().filter_map(|line| line.strip_prefix("\"Version\" : ")?.parse::<u64>().ok());
        ensure!(versions.eq(1..=last), "see {}", watch.log.display());
        Ok(())
    })?;
    tally.step("the lock has kept its holder", || {
        ensure!(holder.process.is_alive()? && !read(&waiter.log).contains("held/"), "{}", read(&waiter.log));
        drop(holder);
        waiter.prints("held/")
    })?;
    tally.step("both sides have the same HashKV", || {
        let revision = pair.cell.revision(0)?;
        ensure!(
            pair.cell.hash(0, revision)? == pair.etcd.hash(0, revision)?,
            "they differ at revision {revision}"
        );
        Ok(())
    })
}

fn move_there_and_back(
    pair: &mut Pair<'_>,
    (direct, control): (&Control, &Control),
    history: &Mutex<History>,
    tally: &mut Tally,
) -> Result<()> {
    tally.step("a direct client keeps the switch from beginning", || {
        let forgotten = direct.start("forgotten", "watch n --rev 2")?;
        forgotten.prints("PUT")?;
        let refusal = pair.order("switch").err().context("the switch was made")?;
        ensure!(format!("{refusal:#}").contains("watch streams: 1"), "{refusal:#}");
        Ok(())
    })?;
    for order in ["switch", "switch --back"] {
        tally.step("leaders are killed on both sides", || pair.kill_leaders())?;
        tally.step("a lease with many keys ends", || delete_many(control))?;
        let take = || {
            history
                .lock()
                .ok()
                .map(|mut it| (std::mem::take(&mut it.slowest), it.failed))
                .context("a client has panicked")
        };
        let (_, failed) = take()?;
        tally.step(order, || {
            pair.order(order)?;
            delete_many(control)?;
            let (slowest, now) = take()?;
            println!("          the slowest increment took {} ms", slowest.as_millis());
            ensure!(now == failed, "{} calls have failed", now - failed);
            match order {
                "switch" => direct.fails("put straggler 1", "user name is empty"),
                _ => direct.prints("put straggler 1", "OK"),
            }
        })?;
    }
    Ok(())
}

/// Makes two revisions with more deletions than a transaction of etcd may have.
fn delete_many(control: &Control) -> Result<()> {
    let granted = control.run("lease grant 60")?;
    let lease = granted.split(' ').nth(1).context("no lease")?;
    for part in 0..3 {
        let puts = (0..100).map(|number| format!("put many/{number}-{part}-a 1 --lease {lease}\n"));
        let others = (0..100).map(|number| format!("put many/{number}-{part}-b 1\n"));
        for lines in [String::from_iter(puts), String::from_iter(others)] {
            control.txn(&format!("\n{lines}\n\n"))?;
        }
    }
    control.run(&format!("lease revoke {lease}"))?;
    control.prints("del many/ --prefix", "300")
}

fn read_counter(address: &str) -> Result<u64> {
    let answer = http::post(address, "/v3/kv/range", &json!({ "key": COUNTER }))?;
    answer["kvs"][0]["version"]
        .as_str()
        .and_then(|it| it.parse().ok())
        .with_context(|| format!("no version in {answer}"))
}

/// Increments by compare-and-swap. No read may be older than an acknowledged increment, and no value may be acknowledged twice.
fn count(address: &str, history: &Mutex<History>, stops: &AtomicBool) {
    while let Some(newest) =
        history.lock().ok().filter(|_| !stops.load(Relaxed)).map(|it| it.acknowledged.last().copied())
    {
        let began = Instant::now();
        let result = read_counter(address).and_then(|seen| {
            let compare = json!([{ "key": COUNTER, "target": "VERSION", "version": seen }]);
            let txn = json!({ "compare": compare, "success": [{ "request_put": { "key": COUNTER } }] });
            Ok((seen, http::post(address, "/v3/kv/txn", &txn)?["succeeded"] == Value::Bool(true)))
        });
        let Ok(mut history) = history.lock() else { return };
        history.slowest = history.slowest.max(began.elapsed());
        match result {
            Ok((seen, _)) if Some(seen) < newest => {
                history.anomalies.push(format!("{seen} was read after {newest:?}"))
            }
            Ok((seen, true)) if !history.acknowledged.insert(seen + 1) => {
                history.anomalies.push(format!("{seen} was incremented twice"))
            }
            Ok(_) => {}
            Err(_) => history.failed += 1,
        }
        drop(history);
        thread::sleep(PAUSE);
    }
}
