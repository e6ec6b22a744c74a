//! Raising the version of the cell (see `membership::versions`). It takes its turn among the changes of the
//! members, so that no member joins meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::{Command, OLDEST_VERSION, RaiseVersion, Request, State};
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep, timeout};

use super::{CHANGE_LIMIT, Ids, Reconfiguration};
use crate::clock::retries::Backoff;
use crate::consensus::ReplicaId;
use crate::leader::while_leading;
use crate::membership::change::ChangeError;
use crate::replica::Replica;

/// The pause before all members are asked again. An upgrade takes minutes, and a member that is down may be
/// so for days.
const PAUSE: Duration = Duration::from_secs(2);

/// How often the leader of a new cell tries again while the first requests wait. This takes about 2 s.
const FIRST_TRIES: u32 = 14;

/// How long the leader of a new cell waits for a member that has never answered it.
const ABSENT_LIMIT: Duration = Duration::from_millis(250);

/// Raises the version of the cell while this replica leads, until it is the newest that this replica
/// supports.
pub(crate) async fn raise_version_when_possible(
    replica: Arc<Replica>,
    reconfiguration: Arc<Reconfiguration>,
) {
    while_leading(replica.leadership.clone(), |_| raise_to_newest(&reconfiguration)).await;
}

/// Dropping this in the middle is like the deadline of a proposal: the version already counts as proposed, so no older
/// program is let in.
async fn raise_to_newest(reconfiguration: &Reconfiguration) {
    let versions = reconfiguration.versions();
    let mut logged = None;
    let mut first_tries = 0;
    let mut backoff = Backoff::default();
    while versions.current() < versions.newest() {
        if !reconfiguration.holds_first_requests() {
            // No request has to wait for members that may be silent.
            versions.note_attempt();
        }
        let raised = reconfiguration.raise_version().await;
        // After its first request the cell is no longer new, and an absent member would keep it at its version.
        if matches!(raised, Err(NotRaised::Passing(_)))
            && reconfiguration.holds_first_requests()
            && first_tries < FIRST_TRIES
        {
            first_tries += 1;
            backoff.wait().await;
            continue;
        }
        versions.note_attempt();
        match raised {
            Ok(version) => tracing::info!(version, "the cell version was raised"),
            Err(NotRaised::Passing(error)) => {
                tracing::debug!(%error, "the cell version cannot be raised yet");
            }
            Err(reason) if logged.as_ref() != Some(&reason) => {
                let version = versions.current();
                tracing::info!(version, "the cell stays at its version for now: {reason}");
                logged = Some(reason);
            }
            Err(_) => {}
        }
        if versions.current() < versions.newest() {
            sleep(PAUSE).await;
        }
    }
    versions.note_attempt();
}

/// Why the cell's version is not raised now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum NotRaised {
    /// The programs of some members support no newer version, or some members don't answer.
    #[error(
        "the binaries of replicas {old:?} support no newer version, and replicas {silent:?} do not answer"
    )]
    Members { old: Ids, silent: Ids },
    /// Something that passes, so it is worth trying again.
    #[error(transparent)]
    Passing(#[from] ChangeError),
}

impl Reconfiguration {
    /// Raises the version of the cell to the newest that the programs of all members support, and returns it.
    async fn raise_version(&self) -> Result<u32, NotRaised> {
        // The leader of a new cell sees its members only after a moment, and the first requests wait.
        self.wait_for_committed_membership().await?;
        // First without taking a turn, so that a member that does not answer delays no change of the members.
        self.next_version().await?;
        let leader = self.leader_id()?;
        let _turn = self.begin().await?;
        if self.has_unfinished() {
            return Err(ChangeError::UnderWay.into());
        }
        let to = self.next_version().await?;
        self.versions.propose(to);
        let raise = RaiseVersion { to };
        let identity = raise.identity(rand::random_range(1..=u64::MAX));
        let request = Request { identity, command: Command::RaiseVersion(raise) };
        // Only in the same term: another leader may have added a replica since all were asked, even if this
        // one leads again.
        self.commit_alone(request.encode(), leader, Instant::now() + CHANGE_LIMIT).await?;
        Ok(self.versions.current())
    }

    /// The newest version that all members support, if it is newer than the cell's.
    ///
    /// In a new cell, a member that has never answered does not count. When it starts, it has to ask the leader to
    /// let it in, and the leader refuses an old program.
    async fn next_version(&self) -> Result<u32, NotRaised> {
        let membership = self.membership()?;
        let others = membership.nodes().filter(|(id, _)| **id != self.replica);
        let is_new = self.is_new_cell();
        let asked = others.map(|(id, member)| async move {
            let asking = self.versions.ask_member(*id, member);
            match is_new && self.was_never_reached(*id) {
                true => timeout(ABSENT_LIMIT, asking).await.ok().flatten().map(|said| (*id, Some(said))),
                false => Some((*id, asking.await)),
            }
        });
        let supported: BTreeMap<_, _> = join_all(asked).await.into_iter().flatten().collect();
        let current = self.versions.current();
        let next = supported.values().flatten().copied().fold(self.versions.newest(), u32::min);
        let silent: BTreeSet<_> =
            supported.iter().filter(|(_, said)| said.is_none()).map(|(id, _)| *id).collect();
        match next > current && silent.is_empty() {
            true => Ok(next),
            false => {
                let old = supported.iter().filter(|(_, said)| said.is_some_and(|said| said <= current));
                Err(NotRaised::Members { old: old.map(|(id, _)| *id).collect(), silent })
            }
        }
    }

    /// Whether requests wait for the attempt. A restored cell has one member, and must not give out generations or
    /// locks by older rules.
    fn holds_first_requests(&self) -> bool {
        self.is_new_cell()
            || self.machine.read(State::delays_all_locks)
            || self.membership().is_ok_and(|membership| membership.nodes().count() == 1)
    }

    /// Whether the cell has its first members and its first version, and has executed no request.
    fn is_new_cell(&self) -> bool {
        let changed = *self.raft.server_metrics().borrow_watched().membership_config.log_id();
        changed.is_none_or(|log_id| log_id.index == 0)
            && self.machine.read(|state| state.version() == OLDEST_VERSION && state.time_ms() == 0)
    }

    fn was_never_reached(&self, id: ReplicaId) -> bool {
        self.elections.vitals.network.links.to(id).is_ok_and(|link| link.status().connects == 0)
    }
}
