//! Turns consecutive revisions into transactions that etcd can be sent all at once (guarantee V-9).
//!
//! etcd runs concurrent calls in any order, and a transaction cannot compare the revision of the store. So each one compares keys
//! which show that its predecessor is done, and that it is not done itself. One that comes too early does nothing, and is sent again.

use std::collections::BTreeSet;
use std::time::Duration;

use bramah_etcd::methods::TXN;
use bramah_etcd::moving::Upstream;
use bramah_etcd::{Status, pb};
use bramah_machine::internal::moving::{Change, MAX_CHANGES};
use bramah_machine::keyspace::{Branches, Compare, Delete, KeyRange, Put, Step, Store, Target, Txn};
use bytes::Bytes;
use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::messages;

/// Those that fail cost etcd a log entry too, so a burst has at most this size.
pub(super) const MAX_REVISIONS: usize = 128;
const MAX_BYTES: u64 = 512 << 10;

/// About this many transactions of a burst keep their order in etcd.
const USUAL_RUN: u32 = 16;

/// Transactions for the revisions after one that etcd is known to have.
#[derive(Default)]
pub(super) struct Burst {
    pub(super) requests: Vec<pb::TxnRequest>,
    /// The leases that they need.
    pub(super) leases: BTreeSet<i64>,
}

/// The changes of single keys in a revision.
pub(super) fn changes_of(store: &Store, revision: i64) -> impl Iterator<Item = Change> {
    let events = store.events_from(revision, |_| false);
    events.take_while(move |it| it.version.revision == revision).map(|it| Change::from(&*it.version))
}

impl Burst {
    /// Up to `most` revisions. `first` has the changes of the one after `reached`, which may be condensed, but are no revocation.
    pub(super) fn after(store: &Store, reached: i64, first: Vec<Change>, most: usize) -> Burst {
        let mut burst = Burst::default();
        let mut bytes = 0;
        let mut changes = first;
        // The latest put proves its own revision. No key is created after it, so a key that is gone proves a later deletion.
        let mut last_put: Option<Bytes> = None;
        let mut last_deletion: Option<Bytes> = None;
        for before in (reached..).take(most) {
            let written = |key: &Bytes| {
                store.scan(&KeyRange::key(key.clone()), before).flatten().next().map_or(0, |it| it.revision)
            };
            let Some(Change::Put(own, ..) | Change::Delete(KeyRange { start: own, .. })) = changes.first()
            else {
                break;
            };
            bytes += changes.iter().map(Change::bytes).sum::<u64>();
            let is_too_long = bytes > MAX_BYTES || changes.len() > MAX_CHANGES;
            if before > reached && (is_too_long || last_put.as_ref().is_some_and(|key| written(key) == 0)) {
                break;
            }
            // A second copy of the transaction, such as that of a deposed leader, finds its own key changed.
            let witnesses = BTreeSet::from_iter([own].into_iter().chain(&last_put).chain(&last_deletion));
            let guards = witnesses.into_iter().map(|key| has_revision(key.clone(), written(key))).collect();
            (last_put, last_deletion) = match changes.iter().find(|it| matches!(it, Change::Put(..))) {
                Some(Change::Put(key, ..)) => (Some(key.clone()), None),
                _ => (last_put, Some(own.clone())),
            };
            burst.push(guards, changes);
            changes = changes_of(store, before + 2).take(MAX_CHANGES + 1).collect();
        }
        burst
    }

    fn push(&mut self, guards: Vec<Compare>, changes: Vec<Change>) {
        let steps = changes.into_iter().filter_map(|change| match change {
            Change::Put(key, value, lease) => {
                self.leases.extend((lease != 0).then_some(lease));
                Some(Step::Put(Put { key, value: Some(value), lease: Some(lease), returns_previous: false }))
            }
            Change::Delete(range) => Some(Step::Delete(Delete { range, returns_previous: false })),
            Change::Revoke(_) => None,
        });
        self.requests.push(messages::txn(&guarded(guards, steps.collect()), 0));
    }
}

/// Estimates how many revisions a second an etcd would take as the standby. These bursts pass its log, and change nothing.
pub(super) async fn expected_rate(etcd: &Upstream) -> Result<f64, Status> {
    let key = Upstream::any_read().key;
    let mut trial = Burst::default();
    let mut fastest = Duration::MAX;
    trial.push(vec![has_revision(key.clone(), -1)], vec![Change::Delete(KeyRange::key(key))]);
    for _ in 0..4 {
        let began = Instant::now();
        try_join_all((0..2 * USUAL_RUN).map(|_| etcd.call(TXN, &trial.requests[0]))).await?;
        fastest = fastest.min(began.elapsed());
    }
    Ok(f64::from(USUAL_RUN) / fastest.as_secs_f64())
}

fn has_revision(key: Bytes, revision: i64) -> Compare {
    Compare { range: KeyRange::key(key), target: Target::Revision(revision), holds_if: [false, true, false] }
}

/// etcd limits the operations of a transaction and of one within it together, so many of them are nested in groups.
fn guarded(guards: Vec<Compare>, then: Vec<Step>) -> Txn {
    let outer = |then| Branches { compares: guards, then, otherwise: Vec::new() };
    if then.len() <= MAX_CHANGES {
        return Txn(vec![outer(then)]);
    }
    let groups =
        then.chunks(MAX_CHANGES / 2).map(|group| Branches { then: group.to_vec(), ..Branches::default() });
    let nested = (1..=groups.len() as u32).map(Step::Nested).collect();
    Txn([outer(nested)].into_iter().chain(groups).collect())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bramah_etcd::pb::compare::TargetUnion;
    use bramah_machine::keyspace::Operation;
    use bramah_server_front::dialer::Dialer;
    use bramah_server_front::reports::overview::Overview;
    use bramah_server_front::testing::{alone, front};
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::service::Etcd;

    /// Puts and deletions of a few keys, so that states recur.
    async fn random_history() -> Store {
        let (folder, mut random) = (tempfile::tempdir().unwrap(), rand::rngs::StdRng::seed_from_u64(1));
        let front = front(alone(folder.path()).await);
        let overview = Arc::new(Overview::new(Arc::clone(&front)));
        let etcd = Etcd::start(front, overview, Default::default(), false, Dialer::new(None, None, false));
        while etcd.revision() < 200 {
            let [key, end] = [(); 2].map(|()| Bytes::from(vec![random.random_range(1..6)]));
            let step = match random.random_range(0..4) {
                0 => Step::Delete(Delete { range: KeyRange::key(key), returns_previous: false }),
                1 => Step::Delete(Delete { range: KeyRange { start: key, end }, returns_previous: false }),
                _ => Step::Put(Put { key, value: Some(end), lease: Some(0), returns_previous: false }),
            };
            let _ = etcd.write_as_replica(Operation::Step(step)).await;
        }
        etcd.front.cell.view().keyspace().store().clone()
    }

    /// Guarantee V-9.
    #[tokio::test]
    async fn a_transaction_applies_only_right_after_its_predecessor() {
        let store = tokio::time::timeout(Duration::from_secs(120), random_history()).await.unwrap();
        let holds = |guard: &pb::Compare, at| {
            let written = store
                .scan(&KeyRange::key(guard.key.clone()), at)
                .flatten()
                .next()
                .map_or(0, |it| it.revision);
            guard.target_union == Some(TargetUnion::ModRevision(written))
        };
        let mut longest = 0;
        for reached in 1..store.revision() {
            let burst = Burst::after(&store, reached, changes_of(&store, reached + 1).collect(), 16);
            longest = longest.max(burst.requests.len());
            for (before, request) in (reached..).zip(&burst.requests) {
                let applies =
                    (reached..=before + 1).filter(|at| request.compare.iter().all(|it| holds(it, *at)));
                assert_eq!(Vec::from_iter(applies), [before], "{request:?}");
            }
        }
        assert_eq!(longest, 16);
    }
}
