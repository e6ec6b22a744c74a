//! Finds a member: tries all its addresses with overlapping attempts, as in RFC 8305, until one leads to it.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::connection::{Connection, Failure, Target};
use super::link::Link;
use super::resolver::Resolver;
use crate::clock::retries::Backoff;

/// The head start of an attempt before the next address is tried.
const STAGGER: Duration = Duration::from_millis(250);

/// The pause between attempts at an address that is silent, or at which somebody else answers. An unanswered
/// attempt goes on meanwhile, because its handshake may only be slow. A lone founder listens for calls only a
/// little longer than this (`membership::join`).
const LONG_PAUSE: Duration = Duration::from_millis(500);

/// The pause after a failed attempt doubles from the first to the second of these. It starts short because a dying
/// process may close its connections before its port.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));

/// How long the agreed address is tried alone, before the one in the settings joins it.
const AGREED_FIRST: Duration = Duration::from_secs(1);

/// Dials one member.
pub(super) struct Dialer<'a> {
    pub(super) link: &'a Link,
    /// The agreed address comes first.
    pub(super) resolvers: &'a [Resolver],
    /// Notified by the resolvers.
    pub(super) news: &'a Notify,
    /// Where the member was last found.
    pub(super) last_good: Option<Target>,
}

/// The attempts at one target.
struct Attempts {
    next: Instant,
    pauses: Backoff,
    failure: Option<Failure>,
}

impl Dialer<'_> {
    /// Returns when the member has answered. Until then the link says why it has not.
    pub(super) async fn dial(&mut self) -> (Connection, Target) {
        let link = self.link;
        let began = Instant::now();
        let mut tried: BTreeMap<Target, Attempts> = BTreeMap::new();
        let mut under_way = FuturesUnordered::new();
        let mut stagger_ends = began;
        loop {
            let targets = self.targets(began.elapsed() >= AGREED_FIRST);
            tried.retain(|target, _| targets.contains(target));
            let due = |target: &Target| tried.get(target).map_or(began, |attempts| attempts.next);
            let next = targets.iter().min_by_key(|target| due(target));
            let start = next.map_or(Instant::now() + LONG_PAUSE, |target| due(target).max(stagger_ends));
            if let Some(target) = next.filter(|_| start <= Instant::now()).cloned() {
                let now = Instant::now();
                let pauses = Backoff::between(RETRY_PAUSE.0, RETRY_PAUSE.1);
                let first = Attempts { next: now, pauses, failure: None };
                tried.entry(target.clone()).or_insert(first).next = now + LONG_PAUSE;
                stagger_ends = now + STAGGER;
                under_way
                    .push(async move { (Connection::open(&link.local, link.member, &target).await, target) });
                continue;
            }
            tokio::select! {
                biased;
                Some((opened, target)) = under_way.next() => match opened {
                    Ok((connection, probed)) => {
                        link.record_probe(probed);
                        self.last_good = Some(target.clone());
                        return (connection, target);
                    }
                    Err(failure) => {
                        stagger_ends = Instant::now();
                        if let Some(attempts) = tried.get_mut(&target) {
                            attempts.fail(failure);
                        }
                        self.report(&targets, &tried);
                    }
                },
                () = link.hurry.notified() => {
                    // This keeps the order, so that the last addresses get their turn.
                    let now = Instant::now();
                    tried.values_mut().for_each(|attempts| attempts.next = attempts.next.min(now));
                }
                () = self.news.notified() => {
                    if self.resolvers.iter().any(|resolver| resolver.problem().is_some()) {
                        self.report(&targets, &tried);
                    }
                }
                () = sleep_until(start) => {}
            }
        }
    }

    /// Everything that may lead to the member, the most promising first.
    fn targets(&self, all_addresses: bool) -> Vec<Target> {
        let resolvers = &self.resolvers[..if all_addresses { self.resolvers.len() } else { 1 }];
        let is_member = |hint: &Target| resolvers.iter().any(|resolver| resolver.address == hint.address);
        let caller = self.link.caller.lock().clone();
        let stored = self.link.local.found.borrow().get(&self.link.member).cloned();
        let hints = caller.into_iter().chain(stored).filter(is_member);
        let resolved = resolvers.iter().flat_map(Resolver::targets);
        let mut targets = Vec::new();
        for target in self.last_good.clone().into_iter().chain(resolved).chain(hints) {
            if !targets.contains(&target) {
                targets.push(target);
            }
        }
        targets
    }

    fn report(&self, targets: &[Target], tried: &BTreeMap<Target, Attempts>) {
        let failure_at = |target: &Target| tried.get(target)?.failure.as_ref();
        let describe = |target: &Target| {
            let failure = failure_at(target)?;
            let is_obvious = targets.len() == 1 && target.resolved == self.link.address();
            Some(if is_obvious { failure.to_string() } else { format!("{failure} ({})", target.resolved) })
        };
        let lookups = self.resolvers.iter().filter_map(Resolver::problem);
        let problems: Vec<String> = targets.iter().filter_map(describe).chain(lookups).collect();
        if !problems.is_empty() {
            let refused = matches!(self.last_good.as_ref().and_then(failure_at), Some(Failure::Refused));
            self.link.set_failed(problems.join("; "), targets.iter().find_map(failure_at), refused);
        }
    }
}

impl Attempts {
    fn fail(&mut self, failure: Failure) {
        match failure {
            // A later attempt is already under way.
            Failure::Silent(_) => {}
            Failure::Stranger(_) => self.next = Instant::now() + LONG_PAUSE,
            Failure::Refused | Failure::Other(_) => self.next = Instant::now() + self.pauses.fail(),
        }
        self.failure = Some(failure);
    }
}
