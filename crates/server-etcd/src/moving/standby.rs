//! Repeats the revisions of the keyspace in etcd, while the cell is in charge. No write waits for this.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use bramah_cell::internal::until_state;
use bramah_etcd::methods::{COMPACT, LEASE_GRANT, LEASE_REVOKE, TXN};
use bramah_etcd::moving::{Failed, Standing, Upstream, unless};
use bramah_etcd::{Code, Status, pb};
use bramah_machine::internal::moving::{Change, Link, MAX_CHANGES, MoveCause, Phase, condensed, oldest_kept};
use bramah_machine::keyspace::{Error, Keyspace};
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, timeout};

use super::burst::{Burst, MAX_REVISIONS, changes_of};
use super::comparison::has_same_revision;
use super::leases::{self, AT_ONCE, LEASE_PAUSE};
use super::record::{LastProgress, OVERTAKEN, PATIENCE};
use super::{messages, pauses};
use crate::service::Etcd;

/// A standby whose revisions wait for longer than this is reported.
const LATE: Duration = Duration::from_secs(5);

/// A lease that has ended in the cell needs some time to live in etcd, until its end is repeated.
const ENDED_TTL: i64 = 60;

enum Stop {
    /// Beginning again may help.
    Interrupted(Status),
    /// etcd is no standby any more, for this reason.
    Ended(MoveCause),
    /// An operator has given the cell up.
    Unfenced,
}

impl From<Status> for Stop {
    fn from(status: Status) -> Stop {
        Stop::Interrupted(status)
    }
}

fn differs(revision: i64) -> Stop {
    Stop::Ended(MoveCause::OwnRevision(revision))
}

/// What the leader knows of etcd.
struct Standby<'a> {
    cell: &'a Etcd,
    etcd: &'a Upstream,
    revision: i64,
    compacted: i64,
    awaited_compaction: i64,
    leases: BTreeSet<i64>,
    /// How many revisions the next burst has at most. It follows the number that etcd keeps in order.
    width: usize,
}

/// Measures how long revisions wait for the standby, by following one at a time.
struct Delay {
    awaited: (i64, Instant),
    is_long: bool,
}

impl Delay {
    fn note(&mut self, reached: i64, newest: i64) {
        let is_late = self.awaited.1.elapsed() > LATE;
        self.is_long |= is_late;
        if reached >= self.awaited.0 {
            *self = Delay { awaited: (newest, Instant::now()), is_long: is_late && reached < newest };
        }
    }
}

impl Etcd {
    /// Runs for as long as it is polled.
    pub(super) async fn keep_standby(&self) {
        self.persist(MoveCause::StalledStandby, |progressed| async move {
            let (phase, why) = match self.replay(&progressed).await {
                Err(Stop::Interrupted(status)) => return Some(status),
                Err(Stop::Ended(why)) => (Phase::Alone, Some(why)),
                Err(Stop::Unfenced) => (Phase::Unfenced, None),
            };
            self.enter(self.link()?.turn, phase, why).await.err()
        })
        .await;
    }

    async fn replay(&self, progressed: &LastProgress) -> Result<Infallible, Stop> {
        self.barrier().await?;
        let etcd = self.connections().await?;
        let revision = self.revision_of_etcd(&etcd).await?;
        let leases = leases::ids(&etcd.inside).await?;
        let mut standby = Standby {
            cell: self,
            etcd: &etcd.inside,
            revision,
            compacted: -1,
            awaited_compaction: -1,
            leases,
            width: 1,
        };
        standby.check_fence().await?;
        // etcd may have made a revision while no leader renewed its leases.
        let store = self.linked_keyspace()?.1.store().clone();
        if revision > store.revision() || !has_same_revision(&etcd.inside, &store, revision).await? {
            return Err(differs(revision));
        }
        let mut delay = Delay { awaited: (store.revision(), Instant::now()), is_long: false };
        drop(store);
        let mut tidy_at = Instant::now();
        loop {
            let (link, keyspace) = self.linked_keyspace()?;
            if let Some(difference) = link.difference.clone() {
                return Err(Stop::Ended(difference));
            }
            let newest = keyspace.store().revision();
            if standby.revision < newest {
                self.replay_next(&mut standby, &keyspace).await?;
            }
            delay.note(standby.revision, newest);
            let gets_on = standby.revision > revision || standby.revision == newest;
            if link.phase == Phase::Draining && standby.revision == newest {
                self.hand_back(&mut standby, &link, &keyspace).await?;
            } else if link.phase == Phase::Leading && Instant::now() >= tidy_at {
                standby.tidy(&keyspace).await?;
                self.report(
                    Some(standby.revision),
                    if gets_on {
                        delay.is_long.then_some(MoveCause::SlowStandby)
                    } else {
                        link.trouble.clone()
                    },
                )
                .await?;
                tidy_at = Instant::now() + LEASE_PAUSE;
            }
            drop(keyspace);
            if gets_on {
                *progressed.lock() = Instant::now();
            }
            let reached = standby.revision;
            let turn = Some(link.turn);
            let news = until_state(&self.front.cell, move |state| {
                state.keyspace().store().revision() > reached || state.etcd_link().map(|it| it.turn) != turn
            });
            let _ = timeout(LEASE_PAUSE, news).await;
        }
    }

    async fn replay_next(&self, standby: &mut Standby<'_>, keyspace: &Keyspace) -> Result<(), Stop> {
        let store = keyspace.store();
        let before = standby.revision;
        if before < oldest_kept(store) {
            return Err(Stop::Ended(MoveCause::LostHistory));
        }
        let changes = Vec::from_iter(changes_of(store, before + 1));
        let changes = match changes.len() > MAX_CHANGES {
            true => {
                let view = keyspace.clone();
                self.long(move || {
                    condensed(view.store(), before, changes, |it| view.leases().get(it).is_none())
                })
                .await?
            }
            false => changes,
        };
        match changes[..] {
            [] => Err(Stop::Ended(MoveCause::EmptyRevision(before + 1))),
            [Change::Revoke(id)] => standby.revoke(id).await,
            _ => standby.write(Burst::after(store, before, changes, standby.width), keyspace).await,
        }
    }

    /// The cell takes no more writes, and etcd has them all.
    async fn hand_back(
        &self,
        standby: &mut Standby<'_>,
        link: &Link,
        keyspace: &Keyspace,
    ) -> Result<(), Stop> {
        standby.tidy(keyspace).await?;
        // Clients may have renewed them until now, in the cell.
        let renewed = leases::renew(standby.etcd, &Vec::from_iter(standby.leases.iter().copied())).await?;
        if renewed.iter().any(|(id, ttl)| keyspace.leases().get(*id).is_some_and(|own| *ttl < own.ttl)) {
            return Err(OVERTAKEN.into());
        }
        if let Some(danger) = pauses::danger(link, &renewed) {
            return Ok(self.enter(link.turn, Phase::Leading, Some(danger)).await?);
        }
        match standby.etcd.header().await?.revision {
            revision if revision == standby.revision => {
                Ok(self.enter(link.turn, Phase::Opening, None).await?)
            }
            revision => Err(differs(revision)),
        }
    }
}

impl Standby<'_> {
    async fn check_fence(&self) -> Result<(), Stop> {
        match self.cell.check_fence().await? {
            Standing::Closed(_) => Ok(()),
            Standing::Open | Standing::Blocked => Err(Stop::Ended(MoveCause::LostFence)),
            Standing::Abandoned | Standing::Foreign => Err(Stop::Unfenced),
        }
    }

    async fn revoke(&mut self, id: i64) -> Result<(), Stop> {
        self.leases.remove(&id);
        let result = self.etcd.call_within((LEASE_REVOKE, &pb::LeaseId { id }), PATIENCE).await;
        self.advance(result.map(|it| (true, it.header))).await
    }

    async fn write(&mut self, burst: Burst, keyspace: &Keyspace) -> Result<(), Stop> {
        let etcd = self.etcd;
        let before = self.revision;
        let granting = stream::iter(&burst.leases - &self.leases)
            .map(|id| grant(etcd, id, keyspace.leases().get(id).map_or(ENDED_TTL, |it| it.ttl)));
        granting.buffer_unordered(AT_ONCE).try_collect::<()>().await?;
        self.leases.extend(burst.leases);
        // etcd drops what its dead leader had, and says so only after seconds.
        let calls =
            Vec::from_iter(burst.requests.iter().map(|request| etcd.call_within((TXN, request), PATIENCE)));
        for (done, result) in join_all(calls).await.into_iter().enumerate() {
            if result.as_ref().is_ok_and(|it| {
                !it.succeeded && (before..self.revision).contains(&messages::revision(it.header))
            }) {
                // It has overtaken its predecessor, so those after it have failed too.
                self.width = MAX_REVISIONS.min((3 * self.width + done * 3 / 2) / 4 + 2);
                return Ok(());
            }
            self.advance(result.map(|it| (it.succeeded, it.header))).await?;
        }
        self.width = MAX_REVISIONS.min(self.width.max(burst.requests.len() * 5 / 4 + 2));
        Ok(())
    }

    /// Checks whether the call for the next revision was done, and has made that very revision.
    async fn advance(&mut self, result: Result<(bool, Option<pb::Header>), Failed>) -> Result<(), Stop> {
        self.revision += 1;
        match result.map(|(is_done, header)| (is_done, messages::revision(header))) {
            Ok((true, revision)) if revision == self.revision => Ok(()),
            Ok((false, revision)) if revision >= self.revision => Err(OVERTAKEN.into()),
            Ok(_) => self.check_fence().await.and(Err(differs(self.revision))),
            Err(Failed::Refused(status)) if is_final(&status) => {
                Err(Stop::Ended(MoveCause::RefusedRevision(self.revision, status.to_string())))
            }
            Err(failed) => Err(Status::from(failed).into()),
        }
    }

    /// Repeats what makes no revision: compactions, and leases without keys.
    async fn tidy(&mut self, keyspace: &Keyspace) -> Result<(), Stop> {
        let etcd = self.etcd;
        let store = keyspace.store();
        self.check_fence().await?;
        // Each compaction makes etcd go through all its keys, so it waits until the standby has come that far.
        if self.awaited_compaction <= self.compacted.max(0) || store.compacted() <= self.revision {
            self.awaited_compaction = store.compacted();
        }
        if (self.compacted.max(0) + 1..=self.revision).contains(&self.awaited_compaction) {
            let request = pb::CompactionRequest { revision: self.awaited_compaction, physical: false };
            unless(Error::Compacted, etcd.call(COMPACT, &request).await)?;
            self.compacted = self.awaited_compaction;
        }
        if self.revision < store.revision() {
            return Ok(());
        }
        let theirs = leases::ids(etcd).await?;
        let ended = Vec::from_iter(theirs.iter().copied().filter(|id| keyspace.leases().get(*id).is_none()));
        let revoke = |id| async move {
            unless(Error::LeaseNotFound, etcd.call(LEASE_REVOKE, &pb::LeaseId { id }).await)
        };
        stream::iter(ended).map(revoke).buffer_unordered(AT_ONCE).try_collect::<()>().await?;
        let missing = Vec::from_iter(keyspace.leases().iter().filter(|(id, _)| !theirs.contains(id)));
        stream::iter(missing)
            .map(|(id, it)| grant(etcd, id, it.ttl))
            .buffer_unordered(AT_ONCE)
            .try_collect::<()>()
            .await?;
        self.leases = keyspace.leases().iter().map(|(id, _)| id).collect();
        match etcd.header().await?.revision {
            revision if revision > self.revision => Err(OVERTAKEN.into()),
            _ => Ok(()),
        }
    }
}

/// Whether etcd will never take a transaction, as one beyond its limits. Any other error may pass, and the guards make a retry safe.
fn is_final(status: &Status) -> bool {
    matches!(status.code, Code::InvalidArgument | Code::ResourceExhausted)
        && ![Error::TooManyRequests, Error::NoSpace].map(Status::from).contains(status)
}

async fn grant(etcd: &Upstream, id: i64, ttl: i64) -> Result<(), Status> {
    unless(Error::LeaseExists, etcd.call(LEASE_GRANT, &pb::LeaseGrantRequest { id, ttl }).await)
}
