//! The task that keeps one link connected. It opens every lane in advance, also between followers, so that an
//! election and the first write after it wait for no look-up and no handshake.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::connection::{Connection, Failure, Target};
use super::dialer::Dialer;
use super::link::{Lane, Link};
use super::resolver::Resolver;

/// The pause between two probes, and between two attempts to connect a lane of a link that is up.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The same while the leader loses packets. It takes many samples to show that other links do not.
const SHORT_PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// The least time between two connections of a lane or two streams on it, in case each breaks at once.
pub(super) const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// The log reports an outage after the first of these, and then at intervals of the second.
const WARN: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(60));

/// Runs for as long as it is polled. The first of `addresses` is the one that the cell has agreed on.
pub(super) async fn keep_connected(link: Arc<Link>, addresses: Vec<String>) {
    let resolvers: Vec<Resolver> = addresses.into_iter().map(Resolver::new).collect();
    let news = Notify::new();
    let resolving = join_all(resolvers.iter().map(|resolver| resolver.run(&link, &news)));
    let mut dialer = Dialer { link: &link, resolvers: &resolvers, news: &news, last_good: None };
    let connecting = async {
        loop {
            let (control, target) = dial_and_log(&mut dialer).await;
            let began = Instant::now();
            let lane_broke = Notify::new();
            link.set_up(&target.address, control.channel.clone());
            remember(&link, &target);
            let failure = tokio::select! {
                biased;
                () = control.closed() => Failure::Other("the connection was closed".to_owned()),
                failure = probe(&link, &control) => failure,
                never = keep_lane(&link, Lane::Data, &target, &control, &lane_broke) => match never {},
                never = keep_lane(&link, Lane::Sessions, &target, &control, &lane_broke) => match never {},
                never = check_large_packets(&link, &target, &lane_broke) => match never {},
            };
            drop(control);
            tracing::debug!(member = link.member, %failure, "the link to a member went down");
            let silence = if let Failure::Silent(silence) = failure { silence } else { Duration::ZERO };
            link.set_down(failure.to_string(), Instant::now() - silence);
            if let Some(rest) = RECONNECT_PAUSE.checked_sub(began.elapsed()) {
                sleep(rest).await;
            }
        }
    };
    tokio::join!(resolving, connecting);
}

async fn dial_and_log(dialer: &mut Dialer<'_>) -> (Connection, Target) {
    let link = dialer.link;
    let mut dialing = pin!(dialer.dial());
    if let Ok(found) = timeout(WARN.0, &mut dialing).await {
        return found;
    }
    loop {
        let status = link.status();
        tracing::warn!(
            member = status.replica,
            address = status.address,
            down_s = status.since.as_secs(),
            cause = status.problem,
            "this replica cannot reach a member"
        );
        if let Ok(found) = timeout(WARN.1, &mut dialing).await {
            tracing::info!(
                member = status.replica,
                at = found.1.resolved,
                "this replica can reach the member again"
            );
            return found;
        }
    }
}

fn remember(link: &Link, target: &Target) {
    let is_new =
        |found: &mut BTreeMap<_, _>| found.insert(link.member, target.clone()).as_ref() != Some(target);
    link.local.found.send_if_modified(is_new);
}

/// Measures the round trip until a probe fails.
async fn probe(link: &Link, control: &Connection) -> Failure {
    loop {
        let pause = if link.local.gossip.has_lossy_leader() { SHORT_PROBE_INTERVAL } else { PROBE_INTERVAL };
        let _ = timeout(pause, link.hurry.notified()).await;
        match control.probe(&link.local, link.answer_limit()).await {
            Ok(probed) => link.record_probe(probed),
            Err(failure) => return failure,
        }
    }
}

/// Keeps a lane connected to where the control connection found the member. While no new connection can be made,
/// the lane shares the control connection.
async fn keep_lane(
    link: &Link,
    lane: Lane,
    target: &Target,
    control: &Connection,
    broke: &Notify,
) -> Infallible {
    let share = || link.set_channel(lane, Some(control.channel.clone()));
    loop {
        let mut opening = pin!(Connection::open(&link.local, link.member, target));
        let opened = match timeout(link.answer_limit(), &mut opening).await {
            Ok(opened) => opened,
            Err(_) => {
                share();
                opening.await
            }
        };
        match opened {
            Ok((connection, _)) => {
                let pause = sleep(RECONNECT_PAUSE);
                link.set_channel(lane, Some(connection.channel.clone()));
                connection.closed().await;
                link.set_channel(lane, None);
                broke.notify_one();
                pause.await;
            }
            Err(failure) => {
                tracing::debug!(member = link.member, ?lane, %failure, "a lane shares the control connection");
                share();
                sleep(PROBE_INTERVAL).await;
            }
        }
    }
}

/// A lane that breaks while the probes are answered suggests a wrong MTU. The check has a connection of its own,
/// because a packet that is dropped holds up everything behind it.
async fn check_large_packets(link: &Link, target: &Target, lane_broke: &Notify) -> Infallible {
    loop {
        if !link.drops_large_packets() {
            lane_broke.notified().await;
        }
        let drops = match Connection::open(&link.local, link.member, target).await {
            Ok((connection, _)) => connection.drops_large_packets(&link.local, link.answer_limit()).await,
            Err(_) => link.drops_large_packets(),
        };
        if link.set_drops_large_packets(drops) && drops {
            tracing::warn!(
                member = link.member,
                at = target.resolved,
                "large packets do not reach a member: check the network MTU"
            );
        }
        sleep(PROBE_INTERVAL).await;
    }
}
