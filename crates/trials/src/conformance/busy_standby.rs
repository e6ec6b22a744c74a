//! The way back of a live move under load, and after the usual maintenance of etcd (guarantee V-9).

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use bramah_etcd::{Client, methods, pb};
use futures_util::future::try_join_all;
use tokio::time::{MissedTickBehavior, interval_at, timeout};
use xtask::http;
use xtask::suite::programs::within;
use xtask::suite::setting::Setting;
use xtask::suite::stores::Cluster;
use xtask::suite::tally::Tally;

use super::control::{Control, contains};
use super::pair::Pair;

const WRITERS: u32 = 64;
const HAND_OVERS: usize = 10;

/// How long a rate is measured.
const MEASURED: Duration = Duration::from_secs(5);
const CALL_LIMIT: Duration = Duration::from_secs(30);

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let etcd = Cluster::start(&setting.etcd()?, &setting.folder.join("etcd"), 3)?;
    let lone = rate_of(&etcd, 1)?;
    let full = rate_of(&etcd, WRITERS)?;
    let pair = Pair::follow(setting, etcd)?;
    let inside = |members: &str| {
        Ok::<_, anyhow::Error>(Control::new(setting, members)?.with_flags("--user bramah-fence:conformance"))
    };
    tally.step("the metrics of etcd may be elsewhere", || {
        contains(
            &format!("{:?}", pair.order(&format!("switch --metrics {}", pair.cell.members[0].peers))),
            "cannot be read",
        )?;
        let only_one = pair.order(&format!("switch --metrics {}", pair.etcd.address(0)));
        contains(&format!("{only_one:?}"), "lacks the member")?;
        pair.order(&format!("switch --metrics {}/metrics", pair.etcd.urls()))
    })?;
    let standby = tally.step("the standby catches up after etcd was paused", || catch_up(&pair, full))?;
    tally.notes.push(format!("etcd takes {lone} puts a second from one client and {full} from {WRITERS}; the standby repeats {standby}"));
    // The cell and the writers take their share of the same machine.
    let load = standby / 3;
    under_load(&pair.cell, WRITERS, load, || {
        tally.step(
            "the standby survives a compaction at the current revision, and ten hand-overs",
            || {
                for round in 0..HAND_OVERS {
                    let status =
                        http::json(&inside(pair.etcd.address(round % 3))?.run("endpoint status -w json")?)?;
                    let id = status[0]["Status"]["header"]["member_id"].as_u64().context("no member")?;
                    within(60, || inside(&pair.etcd.urls())?.run(&format!("move-leader {id:x}")))?;
                    Control::new(setting, &pair.cell.urls())?
                        .run(&format!("compact {}", pair.cell.revision(0)?))?;
                }
                ensure!(pair.status()?["state"] == "leading", "{}", pair.status()?);
                Ok(())
            },
        )?;
        tally.step("etcd takes charge again under 64 writers, none of whose calls fails", || {
            within(120, || pair.order("switch --back"))
        })
    })?;
    tally
        .notes
        .push(format!("the switch back came under {WRITERS} writers that aimed for {load} puts a second"));
    Ok(())
}

/// The revisions a second with which the standby works off a backlog. etcd itself takes `full`.
fn catch_up(pair: &Pair<'_>, full: u64) -> Result<u64> {
    let lag = || pair.status()?["lag"].as_u64().context("no lag");
    pair.etcd.running().try_for_each(|(_, member)| member.suspend())?;
    under_load(&pair.cell, WRITERS, u64::MAX, || {
        within(120, || (lag()? > MEASURED.as_secs() * full).then_some(()).context("too few writes"))
    })?;
    let backlog = lag()?;
    pair.etcd.running().try_for_each(|(_, member)| member.resume())?;
    let rest = within(60, || Some(lag()?).filter(|now| *now < backlog).context("the standby stands still"))?;
    let began = Instant::now();
    within(300, || {
        // Each look starts a process.
        sleep(Duration::from_millis(500));
        (lag()? == 0).then_some(()).context("the standby is behind")
    })?;
    Ok(rest * 1_000 / began.elapsed().as_millis() as u64)
}

fn rate_of(store: &Cluster, writers: u32) -> Result<u64> {
    under_load(store, writers, u64::MAX, || {
        let first = store.revision(0)?;
        sleep(MEASURED);
        Ok((store.revision(0)? - first) / MEASURED.as_secs())
    })
}

/// The writers make at most `rate` puts a second together.
fn under_load<T>(
    store: &Cluster,
    writers: u32,
    rate: u64,
    meanwhile: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let stops = AtomicBool::new(false);
    let address = store.address(0);
    scope(|scope| {
        let writing = scope
            .spawn(|| write(address, writers, Duration::from_nanos(1 + 1_000_000_000 / rate.max(1)), &stops));
        let result = meanwhile();
        stops.store(true, Relaxed);
        writing.join().map_err(|_| anyhow!("a writer has panicked"))?.and(result)
    })
}

#[tokio::main(flavor = "current_thread")]
async fn write(address: &str, writers: u32, gap: Duration, stops: &AtomicBool) -> Result<()> {
    let client = &Client::connect_in_plain_text(address).await?;
    let writer = |number| async move {
        let request = pb::PutRequest {
            key: format!("busy/{number}").into(),
            value: vec![0; 256].into(),
            ..Default::default()
        };
        let mut turns = interval_at(tokio::time::Instant::now() + gap * number, gap * writers);
        turns.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while !stops.load(Relaxed) {
            turns.tick().await;
            timeout(CALL_LIMIT, client.call(methods::PUT, &request)).await??;
        }
        Ok(())
    };
    try_join_all((0..writers).map(writer)).await.map(drop)
}
