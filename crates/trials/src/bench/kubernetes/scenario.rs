//! The load of a cluster, through a restart of an API server, a leader kill and a replaced replica.

use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use xtask::processes::lock;

use super::chores::{self, CACHE_CHECK, COMPACTION, COUNT};
use super::client::Client;
use super::figures::Figures;
use super::latency::{self, percentiles};
use super::model::{API_SERVERS, Kind, Schedule, population};
use super::progress::Reading;
use super::replicas::Replicas;
use super::run::Run;
use super::watch_cache::WatchCache;
use super::writer::Writer;

const FULL_LIST: &str = "full list";
const RESTART: &str = "restart";
const REPLACEMENT: &str = "replacement";

/// When each step begins, in percent of the duration. By default, compactions come at 33 and 67.
const FULL_LIST_AT: u32 = 20;
const KILL_AT: u32 = 45;
const REPLACEMENT_AT: u32 = 78;

/// How long the killed leader stays down, and the least time between two steps.
const PAUSE: Duration = Duration::from_secs(3);

struct Scenario<'a> {
    run: &'a Run,
    replicas: &'a Replicas<'a>,
    caches: Vec<WatchCache<'a>>,
}

/// What was done to the replicas.
struct Faults {
    kill: Duration,
    roles: Vec<(&'static str, usize)>,
}

pub(super) fn measure(run: &Run, replicas: &Replicas<'_>, figures: &mut Figures) -> Result<()> {
    let mut writer = Writer::new(run);
    figures.add("loading, s", run.during("loading", || writer.put_all(population(&run.plan)))?);
    chores::grant_event_lease(run)?;
    let revision = run.call(0, "read", Client::revision)?;
    let caches = (0..API_SERVERS)
        .flat_map(|server| Kind::WATCHED.map(|kind| WatchCache::new(run, server, kind, revision)));
    let scenario = Scenario { run, replicas, caches: caches.collect() };
    thread::scope(|scope| {
        for cache in &scenario.caches {
            scope.spawn(|| run.end_on_error(cache.follow()));
        }
        run.end_on_error(scenario.measure(writer, figures));
        scenario.caches.iter().for_each(|cache| cache.ends.store(true, Relaxed));
    });
    run.check()
}

impl Scenario<'_> {
    fn measure(&self, mut writer: Writer<'_>, figures: &mut Figures) -> Result<()> {
        let run = self.run;
        figures.add(
            "start of all API servers, s",
            run.during("start of the API servers", || self.wait_listed())?,
        );
        let first = Reading::take(run, self.replicas)?;
        // On a tick of the writer.
        let start = Duration::from_millis(run.now().as_millis() as u64 + 1);
        run.say("the measurement begins");
        let faults = thread::scope(|scope| {
            scope.spawn(|| run.end_on_error(writer.follow(Schedule::new(&run.plan, start))));
            scope.spawn(|| run.end_on_error(chores::check_caches(run, &self.caches)));
            for chore in [chores::compact, chores::count, chores::read_pods, chores::rotate_event_leases] {
                scope.spawn(move || run.end_on_error(chore(run)));
            }
            let faults = run.end_on_error(
                self.take_steps(start, figures)
                    .and_then(|faults| Ok((faults, Reading::take(run, self.replicas)?))),
            );
            run.load_ends.store(true, Relaxed);
            faults
        });
        run.check()?;
        let (faults, last) = faults.context("a step failed")?;
        self.add_latencies(&writer, &first, faults.kill, figures)?;
        self.add_costs(&first, &last, &faults, figures);
        run.during("verification", || {
            let revision = run.call(0, "read", Client::revision)?;
            self.caches.iter().try_for_each(|cache| cache.verify(revision))?;
            run.verify_replicas()
        })?;
        let relists: u64 = self.caches.iter().map(|cache| lock(&cache.view).relists).sum();
        ensure!(relists == 0, "no write is lost, but watches lost their history {relists} times");
        Ok(())
    }

    fn wait_listed(&self) -> Result<()> {
        self.run.retry(|| {
            ensure!(!self.caches.iter().any(|cache| cache.starts.load(Relaxed)), "a list does not finish");
            Ok(())
        })
    }

    fn take_steps(&self, start: Duration, figures: &mut Figures) -> Result<Faults> {
        let Scenario { run, replicas, .. } = self;
        let wait_for = |percent: u32| {
            run.sleep_until((start + run.plan.duration * percent / 100).max(run.now() + PAUSE));
            run.check()
        };
        wait_for(FULL_LIST_AT)?;
        // At the leader, where a list can do the most harm.
        let leader = replicas.leader()?;
        self.caches
            .iter()
            .filter(|cache| cache.api_server == leader)
            .for_each(|cache| cache.starts.store(true, Relaxed));
        figures.add("full list, s", run.during(FULL_LIST, || self.wait_listed())?);

        wait_for(KILL_AT)?;
        let killed = replicas.leader()?;
        run.say(&format!("killing the leader, replica {}", killed + 1));
        let mut faults = Faults { kill: run.now(), roles: vec![("restarted", killed)] };
        run.during("leader kill", || replicas.kill(killed))?;
        wait_for(KILL_AT)?;
        self.revive(RESTART, killed, figures)?;

        if run.plan.replicas > 1 {
            wait_for(REPLACEMENT_AT)?;
            let leader = replicas.leader()?;
            let other = |not: usize| {
                (0..run.plan.replicas)
                    .find(|replica| ![killed, not].contains(replica))
                    .context("too few replicas")
            };
            let replaced = other(leader)?;
            faults.roles.extend([("replaced", replaced), ("surviving", other(replaced)?)]);
            run.during(REPLACEMENT, || replicas.erase(replaced))?;
            self.revive(REPLACEMENT, replaced, figures)?;
        }
        wait_for(100)?;
        Ok(faults)
    }

    fn revive(&self, name: &'static str, replica: usize, figures: &mut Figures) -> Result<()> {
        let [data, with_history] = self.run.gigabytes();
        let seconds = self.run.during(name, || self.replicas.revive(replica))?;
        self.run.say(&format!("the {name} of replica {} took {seconds:.1} s", replica + 1));
        figures.add(format!("{name}, s"), seconds);
        figures.add(format!("{name}, s per GB of data"), seconds / data);
        figures.add(format!("{name}, s per GB with history"), seconds / with_history);
        Ok(())
    }

    fn add_latencies(
        &self,
        writer: &Writer<'_>,
        first: &Reading,
        kill: Duration,
        figures: &mut Figures,
    ) -> Result<()> {
        let activities = lock(&self.run.activities).clone();
        let record = lock(&self.run.record);
        let samples = &record.latencies[first.finished..];
        let (outage, failover) =
            latency::failover(samples, kill).context("no write succeeded after the kill")?;
        let outside = || samples.iter().filter(|sample| !sample.overlaps(&failover));
        for (name, ms) in ["p50", "p99", "max"].into_iter().zip(percentiles(outside())) {
            figures.add(format!("write {name} outside the fail-over, ms"), ms);
        }
        for name in [FULL_LIST, CACHE_CHECK, COUNT, COMPACTION, RESTART, REPLACEMENT] {
            let times: Vec<_> = activities.iter().filter(|(activity, _)| *activity == name).collect();
            let during = outside().filter(|sample| times.iter().any(|(_, time)| sample.overlaps(time)));
            figures.add(format!("write p99 during a {name}, ms"), percentiles(during)[1]);
        }
        figures.add("fail-over, ms", outage.as_secs_f64() * 1e3);
        let elections = || writer.terms.iter().skip(1).map(|(_, seen)| *seen);
        figures.add("elections while loading", elections().filter(|seen| *seen < first.time).count() as f64);
        let others = elections().filter(|seen| *seen >= first.time && !failover.contains(seen));
        figures.add("elections outside the fail-over", others.count() as f64);
        figures.add("writes never sent", writer.abandoned as f64);
        let [_, p99, max] = percentiles(&record.lateness);
        figures.add("generator: lateness p99, ms", p99);
        figures.add("generator: lateness max, ms", max);
        Ok(())
    }

    fn add_costs(&self, first: &Reading, last: &Reading, faults: &Faults, figures: &mut Figures) {
        let written = last.rate(first, |at| at.ledger.written_bytes as f64);
        let [data, with_history] = self.run.gigabytes();
        figures.add("generator: cores", last.rate(first, |at| at.generator.cpu_seconds));
        figures.add("writes a second", last.rate(first, |at| at.ledger.writes.iter().sum::<u64>() as f64));
        figures.add("watch events a second", last.rate(first, |at| at.watch_events as f64));
        figures.add("data written, MB/s", written / 1e6);
        figures.add("data, GB", data);
        figures.add("data with history, GB", with_history);
        for &(role, replica) in &faults.roles {
            let mut add = |name: &str, value| figures.add(format!("{role} replica: {name}"), value);
            let disk_writes = last.rate(first, |at| at.replicas[replica].disk_writes);
            let resident = last.replicas[replica].resident / 1e9;
            let peak = last.replicas[replica].peak / 1e9;
            add("cores", last.rate(first, |at| at.replicas[replica].cpu_seconds));
            add("disk writes, MB/s", disk_writes / 1e6);
            add("disk writes / data written", disk_writes / written);
            add("memory, GB", resident);
            add("memory / data with history", resident / with_history);
            add("peak memory, GB", peak);
            add("peak / data with history", peak / with_history);
        }
    }
}
