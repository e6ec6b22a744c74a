//! Checks that all replicas have the same state. At intervals the leader has every member compute the digest
//! of its state right after the same log entry. A replica whose digest differs from that of a majority stops
//! (guarantee G-9).
//!
//! The leader chooses an entry that is a little ahead, so that all members are asked before they apply it. In
//! an idle cell it chooses the last one. A replica that has applied more already has no digest of that entry,
//! and is compared the next time.
//!
//! A large state is compared whole less often, and by its summary in between.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::State;
use bramah_wire::v1::{DifferRequest, DigestRequest};
use futures_util::FutureExt;
use futures_util::future::{join_all, try_join};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::consensus::ReplicaId;
use crate::peers::Lane;
use crate::policy::{LARGE_BYTES, is_cell_busy};
use crate::raft::{StateMachine, run_paced};
use crate::replica::Replica;
use crate::status::Digest;
use crate::storage::disk::Disk;
use crate::storage::log::REPLACE_OPTION;
use crate::storage::pacing::Paced;

/// How far ahead the chosen entry is, at the rate at which entries came just before.
const AHEAD: Duration = Duration::from_millis(500);

/// How long the leader waits for the entry. If the load has ceased meanwhile, the entry may not come for a
/// long time.
const OWN_WAIT: Duration = Duration::from_secs(5);

/// How long the other replicas may take to reach the entry, and then as long again for the digest.
const WAIT: Duration = Duration::from_secs(30);

/// Only digests of the same version are compared. This version need not change with the commands or with the
/// encoding of the state, because these have a version in the state itself (`State::version`): while a cell
/// is upgraded one replica after the other, all digests are the same.
const DIGEST_VERSION: u32 = 1;

/// In place of a version, this asks for the digest of the summary. Released replicas answer that they have none.
const SUMMARY: u32 = 1 << 16 | DIGEST_VERSION;

/// Each interval allows comparisons to read this much, plus as much as was written.
const BYTES_PER_INTERVAL: u64 = 64 << 20;

/// A digest is expected to be at least this fast.
const BYTES_PER_SECOND: u64 = 16 << 20;

/// Computes the digests of this replica's state, and hears if one is wrong.
pub(crate) struct StateDigests {
    machine: Arc<StateMachine>,
    disk: Arc<dyn Disk>,
    /// Held while a digest is computed: one at a time.
    computing: tokio::sync::Mutex<()>,
    /// The newest digest that this replica has told a leader.
    told: Mutex<Option<Digest>>,
    /// What a leader has reported about the state of this replica.
    reported_wrong: watch::Sender<Option<DifferRequest>>,
}

impl StateDigests {
    pub(crate) fn new(machine: Arc<StateMachine>, disk: Arc<dyn Disk>) -> Self {
        let computing = tokio::sync::Mutex::default();
        let told = Mutex::default();
        Self { machine, disk, computing, told, reported_wrong: watch::Sender::default() }
    }

    /// The digest that another replica asks for; `None` if that one computes digests in another way.
    pub(crate) async fn digest_for(&self, request: &DigestRequest) -> io::Result<Option<u64>> {
        let wait = Duration::from_millis(request.wait_ms.into()).min(WAIT);
        match request.version {
            DIGEST_VERSION | SUMMARY => self.digest_at(request.index, request.version, wait).await,
            _ => Ok(None),
        }
    }

    /// The digest of the state right after the entry `index`; `None` if this replica has applied more, does
    /// not reach the entry within `wait`, or is computing another digest.
    async fn digest_at(&self, index: u64, version: u32, wait: Duration) -> io::Result<Option<u64>> {
        let Ok(Ok(state)) = timeout(wait, self.machine.state_at(index)).await else { return Ok(None) };
        let Ok(_one) = self.computing.try_lock() else { return Ok(None) };
        let permit = self.machine.pressure.permit();
        let digest = run_paced(&self.machine, &self.disk, move |may_pause| match version {
            SUMMARY => Ok(state.summary_digest()),
            _ => state.digest_through(&mut Paced::new(io::sink(), may_pause)),
        });
        let digest = permit.guard(digest).await??;
        *self.told.lock() = Some(Digest { index, digest });
        Ok(Some(digest))
    }

    /// Takes a leader's report that the state of this replica is wrong. Returns false, and ignores it, if
    /// this replica has not told the digest that the report names.
    pub(crate) fn report_wrong(&self, report: DifferRequest) -> bool {
        let reported = Digest { index: report.index, digest: report.digest };
        let holds = *self.told.lock() == Some(reported) && report.majority != reported.digest;
        if holds {
            self.reported_wrong.send_replace(Some(report));
        }
        holds
    }
}

/// Waits for a report that the state of this replica is wrong, and ends the replica.
pub(crate) async fn stop_if_wrong(replica: Arc<Replica>, digests: Arc<StateDigests>) {
    let mut reported = digests.reported_wrong.subscribe();
    let Ok(report) = reported.wait_for(Option::is_some).await.map(|report| *report) else {
        return;
    };
    let DifferRequest { index, digest, majority, agree, answered, .. } = report.unwrap_or_default();
    let id = replica.id();
    let folder = replica.folder.path().display();
    let why = format!(
        "the state of replica {id} is wrong: after log entry {index} its digest is {digest:016x}, but \
         {agree} of the {answered} replicas compared have {majority:016x}. Move the data folder {folder} \
         away, start the replica again with {REPLACE_OPTION} to repair it from the others, and keep the \
         folder to find the cause"
    );
    replica.end_as_wrong(index, why);
}

/// Compares the states of all replicas while this one leads. Runs for as long as it is polled.
pub(crate) async fn compare_states(replica: Arc<Replica>, digests: Arc<StateDigests>) {
    let interval = replica.config.tuning.digest_interval;
    if interval.is_zero() {
        return;
    }
    let mut compared = None;
    let mut allowance = Allowance { bytes: 0, applied_bytes: replica.machine.pressure.applied_bytes() };
    loop {
        sleep(interval).await;
        let state_bytes = replica.machine.read(State::memory_bytes);
        let version = allowance.next_version(
            replica.machine.pressure.applied_bytes(),
            state_bytes,
            is_cell_busy(&replica.elections.vitals.view()),
        );
        let before = last_log_index(&replica);
        sleep(AHEAD.min(interval)).await;
        let last = last_log_index(&replica);
        let index = last + last.saturating_sub(before);
        if replica.leads() && compared != Some(index) {
            let answers = collect(&replica, &digests, index, version).await;
            let all_agree = report_differences(&replica, &digests, index, &answers).await;
            if version == DIGEST_VERSION && answers.len() >= members(&replica).len().min(2) {
                allowance.bytes = 0;
                compared = all_agree.then_some(index);
            }
        }
    }
}

/// How much a comparison may read.
struct Allowance {
    bytes: u64,
    applied_bytes: u64,
}

impl Allowance {
    /// The digest to compare after one more interval. A large one waits up to twice as long while the cell is busy.
    fn next_version(&mut self, applied_bytes: u64, state_bytes: u64, is_busy: bool) -> u32 {
        self.bytes +=
            BYTES_PER_INTERVAL + applied_bytes - std::mem::replace(&mut self.applied_bytes, applied_bytes);
        let needed = if is_busy && state_bytes > LARGE_BYTES { 2 * state_bytes } else { state_bytes };
        if self.bytes >= needed { DIGEST_VERSION } else { SUMMARY }
    }
}

fn last_log_index(replica: &Replica) -> u64 {
    replica.raft.metrics().borrow_watched().last_log_index.unwrap_or(0)
}

/// The digests of the members that have one for the entry `index`.
async fn collect(
    replica: &Replica,
    own: &StateDigests,
    index: u64,
    version: u32,
) -> BTreeMap<ReplicaId, u64> {
    let others = members(replica).into_iter().filter(|id| *id != replica.id());
    let asked = others.map(|id| async move { (id, ask(replica, id, index, version).await) });
    let own = async { own.digest_at(index, version, OWN_WAIT).await.transpose().ok_or(()) };
    // Without its own digest this replica need not wait for the others.
    let Ok((own, others)) = try_join(own, join_all(asked).map(Ok)).await else { return BTreeMap::new() };
    let mut digests = BTreeMap::new();
    match own {
        Ok(own) => drop(digests.insert(replica.id(), own)),
        Err(error) => tracing::warn!(%error, "cannot compute the digest of this replica's state"),
    }
    for (id, answer) in others {
        match answer {
            Ok(answer) => digests.extend(answer.map(|digest| (id, digest))),
            Err(status) => tracing::debug!(replica = id, %status, "the state of a replica was not compared"),
        }
    }
    digests
}

fn members(replica: &Replica) -> Vec<ReplicaId> {
    let view = replica.machine.view();
    let nodes = view.membership.membership().nodes();
    nodes.filter(|(_, member)| !member.is_leaving()).map(|(id, _)| *id).collect()
}

async fn ask(replica: &Replica, id: ReplicaId, index: u64, version: u32) -> Result<Option<u64>, Status> {
    let network = &replica.network;
    let mut client = network.client(id, Lane::Sessions).await?;
    let wait_ms = WAIT.as_millis() as u32;
    let request = DigestRequest { cell_id: network.cell_id, to: id, index, wait_ms, version };
    let reading = Duration::from_secs(replica.machine.read(State::memory_bytes) / BYTES_PER_SECOND);
    let answer = timeout(WAIT * 2 + reading, client.digest(request)).await;
    Ok(answer.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner().digest)
}

/// Tells the replicas that differ from a majority. Returns whether all members were compared and agree.
async fn report_differences(
    replica: &Replica,
    own: &StateDigests,
    index: u64,
    digests: &BTreeMap<ReplicaId, u64>,
) -> bool {
    let members = members(replica);
    let is_whole = members.iter().all(|id| digests.contains_key(id));
    let metrics = replica.raft.metrics();
    let voters = metrics.borrow_watched().membership_config.membership().voter_ids().collect();
    match compare(digests, &voters) {
        Comparison::Same => {
            tracing::debug!(index, replicas = ?digests.keys(), "these replicas have the same state");
            is_whole
        }
        Comparison::Unclear => {
            tracing::error!(
                index,
                ?digests,
                "THE STATES OF THE REPLICAS DIFFER, and no majority of the voters agrees: it is not known \
                 which state is right, and all replicas continue. Compare them with `bramah status \
                 --digest`, and restore the cell from a replica that you trust"
            );
            false
        }
        Comparison::Differ { majority, agree, wrong } => {
            tracing::error!(
                index,
                ?digests,
                ?wrong,
                "the state of these replicas is wrong: asking them to stop"
            );
            let wrong = wrong.into_iter().filter_map(|id| Some((id, *digests.get(&id)?)));
            join_all(wrong.map(|(id, digest)| {
                let agree = agree as u32;
                let answered = digests.len() as u32;
                let cell_id = replica.network.cell_id;
                let report = DifferRequest { cell_id, to: id, index, digest, majority, agree, answered };
                tell(replica, own, id, report)
            }))
            .await;
            false
        }
    }
}

async fn tell(replica: &Replica, own: &StateDigests, id: ReplicaId, report: DifferRequest) {
    if id == replica.id() {
        own.report_wrong(report);
        return;
    }
    let telling = async {
        let network = &replica.network;
        let mut client = network.client(id, Lane::Sessions).await?;
        client.differ(report).await
    };
    if let Err(status) = replica.network.answer_of(id, telling).await {
        tracing::error!(replica = id, %status, "could not notify a replica that its state is wrong; trying again after the next comparison");
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Comparison {
    Same,
    /// The digests differ, and no majority shows which one is right.
    Unclear,
    Differ {
        majority: u64,
        agree: usize,
        wrong: Vec<ReplicaId>,
    },
}

/// Finds the replicas that differ from a majority of the voters. Learners don't count for that majority,
/// because they may all have started from one wrong snapshot.
fn compare(digests: &BTreeMap<ReplicaId, u64>, voters: &BTreeSet<ReplicaId>) -> Comparison {
    let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
    for (id, digest) in digests {
        *counts.entry(*digest).or_default() += usize::from(voters.contains(id));
    }
    match counts.iter().max_by_key(|(_, agree)| **agree) {
        _ if counts.len() < 2 => Comparison::Same,
        Some((majority, agree)) if agree * 2 > voters.len() => {
            let wrong = digests.iter().filter(|(_, digest)| *digest != majority).map(|(id, _)| *id);
            Comparison::Differ { majority: *majority, agree: *agree, wrong: wrong.collect() }
        }
        _ => Comparison::Unclear,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_state_is_read_in_proportion_to_the_writes() {
        let intervals = |written: u64, state: u64, is_busy| {
            let mut allowance = Allowance { bytes: 0, applied_bytes: 0 };
            (1..1_000)
                .find(|n| allowance.next_version((n * written) << 20, state << 20, is_busy) == DIGEST_VERSION)
        };
        for (is_busy, expected) in [(false, [1, 100, 10]), (true, [1, 200, 20])] {
            let cases = [(0, 64), (0, 6_400), (576, 6_400)];
            assert_eq!(cases.map(|(written, state)| intervals(written, state, is_busy)), expected.map(Some));
        }
    }

    /// All answer, and vote.
    fn of(digests: &[u64]) -> Comparison {
        among(digests, digests.len() as u64)
    }

    /// The first of the replicas 1 to `voters` and perhaps some learners answer.
    fn among(digests: &[u64], voters: u64) -> Comparison {
        compare(&(1..).zip(digests.iter().copied()).collect(), &(1..=voters).collect())
    }

    /// Guarantee G-9: neither a few who answered nor learners show who is wrong.
    #[test]
    fn less_than_a_majority_of_voters_convicts_nobody() {
        assert_eq!(among(&[7, 7, 8], 5), Comparison::Unclear);
        assert_eq!(among(&[7, 7, 7, 8], 5), Comparison::Differ { majority: 7, agree: 3, wrong: vec![4] });
        assert_eq!(among(&[7, 8, 8], 1), Comparison::Differ { majority: 7, agree: 1, wrong: vec![2, 3] });
        assert_eq!(
            among(&[7, 7, 9, 9, 9], 3),
            Comparison::Differ { majority: 7, agree: 2, wrong: vec![3, 4, 5] }
        );
        assert_eq!(among(&[7, 8, 8, 8], 2), Comparison::Unclear);
    }

    /// Guarantee G-9: a majority shows who is wrong.
    #[test]
    fn a_majority_convicts() {
        assert_eq!(of(&[]), Comparison::Same);
        assert_eq!(of(&[7]), Comparison::Same);
        assert_eq!(of(&[7, 7, 7]), Comparison::Same);
        assert_eq!(of(&[7, 8, 7]), Comparison::Differ { majority: 7, agree: 2, wrong: vec![2] });
        assert_eq!(of(&[9, 8, 8, 8, 7]), Comparison::Differ { majority: 8, agree: 3, wrong: vec![1, 5] });
        for unclear in [&[7, 8][..], &[7, 8, 9], &[7, 7, 8, 8], &[7, 7, 8, 8, 9]] {
            assert_eq!(of(unclear), Comparison::Unclear, "{unclear:?}");
        }
    }
}
