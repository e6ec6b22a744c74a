//! Follows the leaders of elections (guarantee F-7).
//!
//! A strict proxy asks the cell for the leader again and again, and trusts each answer for [`TRUST`] from when it asked. It forwards
//! to a new leader only that long after it has heard of it. By then every strict proxy has stopped forwarding to the old one, whether
//! it was cut off, paused or just slow. This needs no lock-delay, and only clocks that run at about the same rate.
//!
//! While the trust has lapsed, the [gate](crate::leadership::gate) holds the bytes back. They go on if the cell confirms the same term.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bramah_client::{Client, Elected, Election, Error};
use bramah_routes::{Backend, Table, host_and_port};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::known::{CONFIRM_EVERY, Confirmations, Knowledge, learn};
use crate::leadership::term::{Term, Uptime};

/// It outlasts a change of the cell's own leader.
const TRUST: Duration = Duration::from_secs(2);
/// The same, with a margin for a clock that runs faster than another proxy's.
const HAND_OVER: Duration = Duration::from_millis(2_100);
/// A strict proxy does not wait for one answer before it asks again, because a distant cell takes much of [`TRUST`] for each.
const ASK_EVERY: Duration = Duration::from_millis(200);
/// Older questions could not renew the trust.
const MAX_QUESTIONS: usize = 10;
/// Connections are paused for this long, and then closed, so that their clients can try another proxy.
const PAUSE_LIMIT: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a new table waits for the leaders of its new elections.
const FIRST_ANSWER_LIMIT: Duration = Duration::from_secs(4);

/// A task for each election of a table.
pub(super) struct Leaders {
    pub(super) client: Client,
    pub(super) knowledge: Knowledge,
    pub(super) is_strict: bool,
    pub(super) clock: Uptime,
    pub(super) confirmations: Confirmations,
    pub(super) tasks: BTreeMap<String, AbortOnDropHandle<()>>,
}

impl Leaders {
    /// Puts a table into use, once the leaders that it needs are known.
    pub(super) async fn adopt(&mut self, table: Arc<Table>, text: Option<Arc<str>>) {
        let paths = table
            .backends()
            .filter_map(|it| if let Backend::Leader(path) = it { Some(path.clone()) } else { None });
        let paths = BTreeSet::from_iter(paths);
        let mut firsts = Vec::new();
        for path in &paths {
            self.tasks.entry(path.clone()).or_insert_with(|| {
                let (first, told) = oneshot::channel();
                firsts.push(told);
                let election = self.client.election(path);
                let knowledge = Arc::clone(&self.knowledge);
                let follower = Follower {
                    election,
                    path: path.clone(),
                    knowledge,
                    clock: self.clock,
                    confirmations: self.confirmations.clone(),
                    first: Some(first),
                    told: String::new(),
                };
                AbortOnDropHandle::new(tokio::spawn(follower.run(self.is_strict)))
            });
        }
        let until = Instant::now() + FIRST_ANSWER_LIMIT;
        for first in firsts {
            let _ = timeout_at(until, first).await;
        }
        self.tasks.retain(|path, _| paths.contains(path));
        learn(&self.knowledge, |known| {
            known.terms.retain(|path, _| paths.contains(path));
            (known.table, known.text) = (Some(table), text);
        });
    }
}

/// What a strict proxy knows of one election, without its sockets.
pub struct StrictLeader(Leaders);

impl StrictLeader {
    /// Follows the election at this path. The clock must never stand still or go back.
    pub async fn follow(client: Client, path: &str, clock: fn() -> Duration) -> Self {
        Self::following(client, path.to_owned(), clock).await
    }

    /// Boxed, so that only this crate compiles it.
    fn following(client: Client, path: String, clock: fn() -> Duration) -> BoxFuture<'static, Self> {
        Box::pin(async move {
            let mut leaders = Leaders {
                client,
                knowledge: Knowledge::default(),
                is_strict: true,
                clock,
                confirmations: Confirmations::default(),
                tasks: BTreeMap::new(),
            };
            leaders.adopt(Arc::new(Table::single(Backend::Leader(path))), None).await;
            StrictLeader(leaders)
        })
    }

    /// The sequencer of the leader to which the proxy would forward now.
    pub fn sequencer(&self) -> Option<String> {
        let known = self.0.knowledge.borrow();
        let term = known.terms.values().find(|term| term.is_trusted_by(self.0.clock))?;
        term.sequencer.to_str().ok().map(str::to_owned)
    }
}

struct Follower {
    election: Election,
    path: String,
    knowledge: Knowledge,
    clock: Uptime,
    confirmations: Confirmations,
    /// Dropped once there is a first result.
    first: Option<oneshot::Sender<()>>,
    /// The last error that was logged.
    told: String,
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.confirmations.forget(&self.path);
    }
}

impl Follower {
    async fn run(mut self, is_strict: bool) {
        self.confirmations.note(&self.path);
        if is_strict {
            return self.confirm().await;
        }
        loop {
            let Err(error) = self.observe().await;
            self.report(&error);
            sleep(RETRY_AFTER).await;
        }
    }

    fn report(&mut self, error: &Error) {
        self.first = None;
        if std::mem::replace(&mut self.told, error.to_string()) != self.told {
            tracing::warn!(election = self.path, %error, "cannot find out who leads; trying again");
        }
    }

    async fn observe(&mut self) -> Result<std::convert::Infallible, Error> {
        let mut observer = self.election.observe().await?;
        let mut seen = None;
        loop {
            // Events only make it ask sooner.
            let _ = timeout(CONFIRM_EVERY, observer.next()).await.ok().transpose()?;
            let leader = self.election.leader().await?;
            self.confirmations.note(&self.path);
            if seen.as_ref() != Some(&leader) {
                self.publish(leader.as_ref().and_then(|leader| self.term_of(leader)).map(Arc::new));
                seen = Some(leader);
            }
            self.first = None;
        }
    }

    async fn confirm(&mut self) {
        let mut seen: Option<Elected> = None;
        let mut term: Option<Arc<Term>> = None;
        let uptime = self.clock;
        let mut usable_at = Duration::ZERO;
        let mut trusted_until = Duration::ZERO;
        let ask = |(election, pause): (Election, Duration)| async move {
            sleep(pause).await;
            let next = (election.clone(), ASK_EVERY);
            Some((async move { (uptime(), election.leader().await) }.boxed(), next))
        };
        let mut answers =
            stream::unfold((self.election.clone(), Duration::ZERO), ask).buffered(MAX_QUESTIONS).boxed();
        loop {
            let next =
                match timeout((trusted_until + PAUSE_LIMIT).saturating_sub(uptime()), answers.next()).await {
                    Ok(next) => next,
                    Err(_) => {
                        self.publish(None);
                        answers.next().await
                    }
                };
            let Some((asked, answer)) = next else { continue };
            let Ok(leader) = answer.inspect_err(|error| self.report(error)) else { continue };
            self.confirmations.note(&self.path);
            if leader != seen {
                term = leader.as_ref().and_then(|leader| self.term_of(leader)).map(Arc::new);
                (seen, usable_at) = (leader, uptime() + HAND_OVER);
            } else if term.is_some() && (trusted_until..asked + TRUST).contains(&uptime()) {
                tracing::warn!(
                    election = self.path,
                    "the cell was late to confirm the leader, so its traffic was paused"
                );
            }
            trusted_until = asked + TRUST;
            term.iter().for_each(|term| term.trust_until(trusted_until));
            let is_usable = uptime() >= usable_at;
            self.publish(term.clone().filter(|_| is_usable && uptime() < trusted_until + PAUSE_LIMIT));
            self.first.take_if(|_| is_usable || term.is_none());
        }
    }

    fn term_of(&self, Elected { value, sequencer, .. }: &Elected) -> Option<Term> {
        let address = String::from_utf8_lossy(value).trim().to_owned();
        if host_and_port(&address).is_none() {
            tracing::warn!(
                election = self.path,
                value = address,
                "the leader has announced no HOST:PORT, so it gets nothing"
            );
            return None;
        }
        Some(Term::new(address, sequencer.to_string().try_into().ok()?))
    }

    /// The same leadership keeps its connections, also if it was first known from the state folder.
    fn publish(&self, term: Option<Arc<Term>>) {
        let before = self.knowledge.borrow().terms.get(&self.path).cloned();
        if before.as_deref() == term.as_deref() {
            return;
        }
        match &term {
            Some(term) => {
                tracing::info!(election = self.path, address = term.address, "forwarding to a leader")
            }
            None => tracing::warn!(election = self.path, "no leader is known, so nothing is forwarded"),
        }
        learn(&self.knowledge, |known| {
            known.terms.remove(&self.path);
            known.terms.extend(term.map(|term| (self.path.clone(), term)));
        });
    }
}
