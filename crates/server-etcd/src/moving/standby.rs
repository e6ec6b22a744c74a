//! Repeats the revisions of the keyspace in etcd, while the cell is in charge. No write waits for this.

use std::collections::BTreeSet;
use std::convert::Infallible;

use bramah_cell::internal::until_state;
use bramah_etcd::methods::{COMPACT, LEASE_GRANT, LEASE_REVOKE, TXN};
use bramah_etcd::moving::{Failed, Standing, Upstream, unless};
use bramah_etcd::{Status, pb};
use bramah_machine::internal::moving::{Change, Link, MAX_CHANGES, Phase, condensed};
use bramah_machine::keyspace::{
    Branches, Compare, Delete, Error, KeyRange, Keyspace, Put, Step, Target, Txn,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, timeout};

use super::comparison::has_same_revision;
use super::fence_checks::LOST_FENCE;
use super::leases::{self, AT_ONCE, LEASE_PAUSE};
use super::record::{OVERTAKEN, PATIENCE, Worked};
use super::{messages, pauses};
use crate::service::Etcd;

/// How many revisions are taken from one view of the keyspace, which keeps memory.
const PER_VIEW: i64 = 64;

/// A lease that has ended in the cell needs some time to live in etcd, until its end is repeated.
const ENDED_TTL: i64 = 60;

enum Stop {
    /// Beginning again may help.
    Interrupted(Status),
    /// etcd is no standby any more, for this reason.
    Ended(String),
    /// An operator has given the cell up.
    Unfenced,
}

impl From<Status> for Stop {
    fn from(status: Status) -> Stop {
        Stop::Interrupted(status)
    }
}

fn differs(revision: i64) -> Stop {
    Stop::Ended(format!("etcd has a revision {revision} of its own; perhaps a lease has expired there"))
}

/// What the leader knows of etcd.
struct Standby<'a> {
    cell: &'a Etcd,
    etcd: &'a Upstream,
    revision: i64,
    compacted: i64,
    leases: BTreeSet<i64>,
}

impl Etcd {
    /// Runs for as long as it is polled.
    pub(super) async fn keep_standby(&self) {
        self.persist("the standby is not being updated", |worked| async move {
            let (phase, why) = match self.replay(&worked).await {
                Err(Stop::Interrupted(status)) => return Some(status),
                Err(Stop::Ended(why)) => (Phase::Alone, why),
                Err(Stop::Unfenced) => (Phase::Unfenced, String::new()),
            };
            self.enter(self.link()?.turn, phase, why).await.err()
        })
        .await;
    }

    async fn replay(&self, worked: &Worked) -> Result<Infallible, Stop> {
        self.barrier().await?;
        let etcd = self.connections().await?;
        let (revision, leases) = (self.revision_of_etcd(&etcd).await?, leases::ids(&etcd.inside).await?);
        let mut standby = Standby { cell: self, etcd: &etcd.inside, revision, compacted: -1, leases };
        standby.check_fence().await?;
        // etcd may have made a revision while no leader renewed its leases.
        let store = self.linked_keyspace()?.1.store().clone();
        if revision > store.revision() || !has_same_revision(&etcd.inside, &store, revision).await? {
            return Err(differs(revision));
        }
        drop(store);
        let mut tidy_at = Instant::now();
        loop {
            let (link, keyspace) = self.linked_keyspace()?;
            if !link.difference.is_empty() {
                return Err(Stop::Ended(link.difference.clone()));
            }
            let newest = keyspace.store().revision();
            let last = newest.min(standby.revision + PER_VIEW);
            while standby.revision < last && (link.phase == Phase::Draining || Instant::now() < tidy_at) {
                self.replay_next(&mut standby, &keyspace).await?;
            }
            let gets_on = standby.revision > revision || standby.revision == newest;
            if link.phase == Phase::Draining && standby.revision == newest {
                self.hand_back(&mut standby, &link, &keyspace).await?;
            } else if link.phase == Phase::Leading && Instant::now() >= tidy_at {
                standby.tidy(&keyspace).await?;
                self.report(
                    Some(standby.revision),
                    if gets_on { String::new() } else { link.trouble.clone() },
                )
                .await?;
                tidy_at = Instant::now() + LEASE_PAUSE;
            }
            drop(keyspace);
            if gets_on {
                *worked.lock() = Instant::now();
            }
            let (reached, turn) = (standby.revision, Some(link.turn));
            let news = until_state(&self.front.cell, move |state| {
                state.keyspace().store().revision() > reached || state.etcd_link().map(|it| it.turn) != turn
            });
            let _ = timeout(LEASE_PAUSE, news).await;
        }
    }

    async fn replay_next(&self, standby: &mut Standby<'_>, keyspace: &Keyspace) -> Result<(), Stop> {
        let (store, before) = (keyspace.store(), standby.revision);
        if before < store.compacted() {
            return Err(Stop::Ended("etcd fell behind the history that the cell keeps".to_owned()));
        }
        let events =
            store.events_from(before + 1, |_| false).take_while(|it| it.version.revision == before + 1);
        let changes: Vec<Change> = events.map(|it| Change::from(&*it.version)).collect();
        let key = match changes.first() {
            Some(Change::Put(key, ..) | Change::Delete(KeyRange { start: key, .. })) => {
                KeyRange::key(key.clone())
            }
            _ => {
                return Err(Stop::Ended(format!(
                    "the revision {} has no changes, which etcd cannot repeat",
                    before + 1
                )));
            }
        };
        // A second copy of the transaction, such as that of a deposed leader, finds the key changed.
        let written = store.scan(&key, before).flatten().next().map_or(0, |it| it.revision);
        let guard = Compare { range: key, target: Target::Revision(written), holds_if: [false, true, false] };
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
        standby.write(guard, changes, keyspace).await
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
            return Ok(self.enter(link.turn, Phase::Leading, danger).await?);
        }
        match standby.etcd.header().await?.revision {
            revision if revision == standby.revision => Ok(self.enter(link.turn, Phase::Opening, "").await?),
            revision => Err(differs(revision)),
        }
    }
}

impl Standby<'_> {
    async fn check_fence(&self) -> Result<(), Stop> {
        match self.cell.check_fence().await? {
            Standing::Closed(_) => Ok(()),
            Standing::Open | Standing::Blocked => Err(Stop::Ended(LOST_FENCE.to_owned())),
            Standing::Abandoned | Standing::Foreign => Err(Stop::Unfenced),
        }
    }

    async fn write(&mut self, guard: Compare, changes: Vec<Change>, keyspace: &Keyspace) -> Result<(), Stop> {
        let (mut then, mut revoked) = (Vec::new(), None);
        for change in changes {
            match change {
                Change::Put(key, value, lease) => {
                    if lease != 0 && !self.leases.contains(&lease) {
                        grant(self.etcd, lease, keyspace.leases().get(lease).map_or(ENDED_TTL, |it| it.ttl))
                            .await?;
                        self.leases.insert(lease);
                    }
                    then.push(Step::Put(Put {
                        key,
                        value: Some(value),
                        lease: Some(lease),
                        returns_previous: false,
                    }));
                }
                Change::Delete(range) => then.push(Step::Delete(Delete { range, returns_previous: false })),
                Change::Revoke(id) => revoked = self.leases.take(&id).or(Some(id)),
            }
        }
        let request = messages::txn(&guarded(guard, then), 0);
        // etcd drops what its dead leader had, and says so only after seconds.
        let result = match revoked {
            Some(id) => self
                .etcd
                .call_within((LEASE_REVOKE, &pb::LeaseId { id }), PATIENCE)
                .await
                .map(|it| (true, it.header)),
            None => {
                self.etcd.call_within((TXN, &request), PATIENCE).await.map(|it| (it.succeeded, it.header))
            }
        };
        self.revision += 1;
        match result.map(|(is_done, header)| (is_done, messages::revision(header))) {
            Ok((true, revision)) if revision == self.revision => Ok(()),
            Ok((false, revision)) if revision >= self.revision => Err(OVERTAKEN.into()),
            Ok(_) => self.check_fence().await.and(Err(differs(self.revision))),
            Err(Failed::Refused(status))
                if ![Error::LeaseNotFound, Error::TooManyRequests, Error::NoSpace]
                    .map(Status::from)
                    .contains(&status) =>
            {
                Err(Stop::Ended(format!("etcd refuses the revision {}: {status}", self.revision)))
            }
            Err(failed) => Err(Status::from(failed).into()),
        }
    }

    /// Repeats what makes no revision: compactions, and leases without keys.
    async fn tidy(&mut self, keyspace: &Keyspace) -> Result<(), Stop> {
        let (etcd, store) = (self.etcd, keyspace.store());
        self.check_fence().await?;
        if store.compacted() > self.compacted.max(0) && store.compacted() <= self.revision {
            let request = pb::CompactionRequest { revision: store.compacted(), physical: false };
            unless(Error::Compacted, etcd.call(COMPACT, &request).await)?;
            self.compacted = store.compacted();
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

/// etcd limits the operations of a transaction and of one within it together, so many of them are nested in groups.
fn guarded(guard: Compare, then: Vec<Step>) -> Txn {
    let outer = |then| Branches { compares: vec![guard], then, otherwise: Vec::new() };
    if then.len() <= MAX_CHANGES {
        return Txn(vec![outer(then)]);
    }
    let groups =
        then.chunks(MAX_CHANGES / 2).map(|group| Branches { then: group.to_vec(), ..Branches::default() });
    let nested = (1..=groups.len() as u32).map(Step::Nested).collect();
    Txn([outer(nested)].into_iter().chain(groups).collect())
}

async fn grant(etcd: &Upstream, id: i64, ttl: i64) -> Result<(), Status> {
    unless(Error::LeaseExists, etcd.call(LEASE_GRANT, &pb::LeaseGrantRequest { id, ttl }).await)
}
