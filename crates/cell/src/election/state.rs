//! What the tasks of this module share, and what the peer service asks of them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::type_config::alias::{LogIdOf, VoteOf};
use openraft::{RaftState, ServerState};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

use super::contact::Contact;
use super::probation::Probation;
use crate::config::Tuning;
use crate::consensus::{ReplicaId, TypeConfig};
use crate::peers::PeerNetwork;
use crate::raft::CellRaft;

/// This replica's part in elections.
pub(crate) struct Elections {
    pub(super) raft: CellRaft,
    pub(super) network: PeerNetwork,
    pub(super) tuning: Tuning,
    pub(super) contact: Mutex<Contact>,
    /// Wakes the monitor.
    pub(super) news: Notify,
    /// Whether the monitor has given up on the leader.
    pub(super) is_due: watch::Sender<bool>,
    /// Whether the membership lets this replica stand.
    pub(super) is_allowed: watch::Sender<bool>,
    /// Whether this replica claims to lead.
    pub(super) leads: AtomicBool,
    /// The latest candidate whose pre-vote this replica granted, and when.
    pub(super) supported: Mutex<Option<(ReplicaId, Instant)>>,
    /// When this replica last resigned although its heartbeats were answered.
    pub(super) stuck_at: Mutex<Option<Instant>>,
    /// Why this replica names no leader.
    pub(super) reason: Mutex<Option<String>>,
    /// Why each voter refused this replica's latest pre-vote.
    pub(super) refusals: Mutex<Vec<(ReplicaId, String)>>,
    pub(super) probation: Mutex<Probation>,
}

impl Elections {
    pub(crate) fn new(raft: CellRaft, network: PeerNetwork, tuning: Tuning) -> Self {
        Self {
            raft,
            network,
            tuning,
            contact: Mutex::new(Contact::new()),
            news: Notify::new(),
            is_due: watch::Sender::new(false),
            is_allowed: watch::Sender::new(false),
            leads: AtomicBool::new(false),
            supported: Mutex::default(),
            stuck_at: Mutex::default(),
            reason: Mutex::default(),
            refusals: Mutex::default(),
            probation: Mutex::default(),
        }
    }

    /// Lets this replica stand for election, or forbids it. It is forbidden at first.
    pub(crate) fn allow(&self, allowed: bool) {
        self.is_allowed.send_if_modified(|known| std::mem::replace(known, allowed) != allowed);
    }

    pub(crate) fn may_stand(&self) -> bool {
        *self.is_allowed.borrow()
    }

    /// Whether this replica claims to lead.
    pub(crate) fn leads(&self) -> bool {
        self.leads.load(Ordering::Relaxed)
    }

    /// Notes a heartbeat or entries from the leader with this vote.
    pub(crate) fn hear(&self, vote: &VoteOf<TypeConfig>, resigned: bool) {
        let gap = self.contact.lock().hear(vote.leader_id, resigned);
        let Some(gap) = gap else { return self.news.notify_one() };
        if gap > self.tuning.heartbeat * 2 {
            if let Ok(link) = self.network.links.to(vote.leader_id.node_id) {
                link.record_delay(gap - self.tuning.heartbeat);
            }
            self.news.notify_one();
        }
    }

    /// Answers a pre-vote (Raft thesis §9.6). It is refused while this replica has a working leader, so a replica
    /// that is cut off cannot depose that leader.
    pub(crate) async fn pre_vote(
        &self,
        rpc: &VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, Fatal<TypeConfig>> {
        let (vote, last_log_id) = self.position().await?;
        let candidate = rpc.vote.leader_id.node_id;
        let granted = rpc.vote >= vote && rpc.last_log_id >= last_log_id && !self.is_loyal(candidate);
        if granted {
            *self.supported.lock() = Some((candidate, Instant::now()));
        }
        Ok(VoteResponse::new(vote, last_log_id, granted))
    }

    /// Answers a vote, whatever openraft's lease says. A majority has granted the candidate's pre-vote, and its new
    /// term will depose the leader in any case.
    pub(crate) async fn vote(
        &self,
        rpc: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        let leadership_transfer_from = Some(self.position().await?.0);
        self.raft.vote(VoteRequest { leadership_transfer_from, ..rpc }).await
    }

    /// This replica's vote, and the end of its log.
    pub(super) async fn position(&self) -> Result<Position, Fatal<TypeConfig>> {
        // `with_raft_state` logs an error if its caller is gone, and campaigns are dropped all the time.
        let (told, position) = oneshot::channel();
        let ask = move |state: &RaftState<TypeConfig>| {
            let _ = told.send((*state.vote_ref(), state.log_ids.last().copied()));
        };
        self.raft.external_request(ask).await?;
        position.await.map_err(|_| Fatal::Stopped)
    }

    fn is_loyal(&self, candidate: ReplicaId) -> bool {
        let raft = self.raft.server_metrics().borrow_watched().clone();
        if raft.state == ServerState::Leader {
            return self.leads();
        }
        let assessment = self.contact.lock().assess(&raft, &self.network);
        // A leader that stands for election has restarted or was deposed.
        assessment.leader != Some(candidate) && !assessment.is_overdue(self.tuning.election_min)
    }

    /// Notes that an election has replaced the leader `old`.
    pub(super) fn note_succession(&self, old: ReplicaId, new: ReplicaId) {
        let links = &self.network.links;
        let priority = |id| links.to(id).map_or(links.local.priority(), |link| link.condition().priority());
        let is_setback = priority(old) > priority(new);
        let mut probation = self.probation.lock();
        probation.restart();
        if is_setback {
            probation.note_setback(old);
        }
    }

    /// Why this replica leads although another voter has a higher priority.
    pub(crate) fn why_not_preferred_leader(&self) -> Option<String> {
        self.probation.lock().obstacle.clone().filter(|_| self.leads())
    }

    /// The silence after which the first follower stands for election.
    pub(super) fn election_timeout(&self) -> Duration {
        (self.tuning.election_min + self.tuning.election_max) / 2
    }

    /// Why this replica knows no leader, with the voters that it cannot reach or that refuse it.
    pub(crate) fn why_no_leader(&self) -> Option<String> {
        let mut parts = vec![self.reason.lock().clone()?];
        let refusals = self.refusals.lock().clone();
        for (id, link) in self.network.links.to_voters() {
            let refusal = refusals.iter().find(|(voter, _)| *voter == id);
            match (link.outage(), refusal) {
                (Some(outage), _) => {
                    parts.push(format!(
                        "replica {id} at {} is unreachable: {}",
                        link.address(),
                        outage.problem
                    ));
                }
                (None, Some((_, why))) => parts.push(format!("replica {id} refuses its vote: {why}")),
                (None, None) => {}
            }
        }
        Some(parts.join("; "))
    }
}

/// A replica's vote, and the end of its log.
pub(super) type Position = (VoteOf<TypeConfig>, Option<LogIdOf<TypeConfig>>);
