//! Gets a read index from the leader, one for all reads that wait (Raft thesis §6.4). The same proof of
//! leadership lets the leader renew the leases of sessions whose clients were heard, so these requests travel
//! together.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::SessionId;
use bramah_machine::planted::{self, Bug};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::Instant;

use super::barrier::Barrier;
use super::forward::Forwarders;
use super::intake::BarrierRequest;
use super::leases::{Extended, Leases};
use super::overlap::{self, OVERLAPS};
use crate::clock::retries::FIRST_PAUSE;
use crate::error::ProposeError;
use crate::peers::PeerNetwork;
use crate::raft::{CellRaft, Leadership, StateMachine};

/// How many read indexes may be under way at once, unless [they overlap](overlap). Requests that come meanwhile share the next one.
const IN_FLIGHT: usize = 2;

/// How long one try may take before this replica checks again who leads.
const TRY_LIMIT: Duration = Duration::from_secs(2);

/// The one task that answers requests for barriers.
#[derive(Clone)]
pub(crate) struct ReadIndexes {
    pub(crate) raft: CellRaft,
    pub(crate) machine: Arc<StateMachine>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) forwarders: Forwarders,
    pub(crate) network: PeerNetwork,
    pub(crate) leases: Arc<Leases>,
}

impl ReadIndexes {
    /// Runs until nobody can send requests any more.
    pub(crate) async fn run(self, mut asked: mpsc::UnboundedReceiver<BarrierRequest>) {
        let in_flight = Arc::new(Semaphore::new(IN_FLIGHT));
        let overlapping = Arc::new(Semaphore::new(OVERLAPS as usize));
        let mut requests = Vec::new();
        let mut began = Instant::now();
        while asked.recv_many(&mut requests, 4_096).await > 0 {
            let place = tokio::select! {
                biased;
                Ok(place) = Arc::clone(&in_flight).acquire_owned() => place,
                Some(place) = self.overlap(&overlapping, began) => place,
                else => return,
            };
            began = Instant::now();
            tokio::task::yield_now().await;
            while let Ok(request) = asked.try_recv() {
                requests.push(request);
            }
            let task = self.clone();
            let requests = std::mem::take(&mut requests);
            tokio::spawn(async move {
                task.answer_all(requests).await;
                drop(place);
            });
        }
    }

    /// A further place, once the last round, which began then, is far enough ahead.
    async fn overlap(&self, places: &Arc<Semaphore>, began: Instant) -> Option<OwnedSemaphorePermit> {
        // A follower's round goes to the leader first.
        let round_trips = if self.leadership.borrow().here { 1 } else { 2 };
        let due = began + overlap::spacing(&self.network.links)? * round_trips;
        if Instant::now() < due {
            tokio::time::sleep_until(due).await;
        }
        Arc::clone(places).acquire_owned().await.ok()
    }

    /// Tries until it succeeds, or until all deadlines have passed.
    async fn answer_all(mut self, mut requests: Vec<BarrierRequest>) {
        loop {
            let leadership = self.leadership.borrow_and_update().clone();
            requests = self.answer_overdue(requests, &leadership);
            if requests.is_empty() {
                return;
            }
            if let Some(barrier) = self.try_once(&requests, leadership).await {
                return answer(requests, &barrier);
            }
            // The pause does not grow, because it would add to each fail-over.
            tokio::time::sleep(FIRST_PAUSE).await;
        }
    }

    async fn try_once(&self, requests: &[BarrierRequest], leadership: Leadership) -> Option<Barrier> {
        let last = requests.iter().map(|r| r.deadline).max().unwrap_or_else(Instant::now);
        let limit = last.min(Instant::now() + TRY_LIMIT);
        let sessions: Vec<SessionId> =
            requests.iter().flat_map(|r| r.sessions_alive.iter().copied()).collect();
        let attempt = async {
            if planted::is(Bug::StaleRead) && sessions.is_empty() {
                return Some(Barrier::default());
            }
            if leadership.here {
                let keep_alives = requests.iter().filter(|request| !request.sessions_alive.is_empty());
                let oldest = keep_alives.map(|request| request.asked).min();
                self.confirm_here(leadership.term, sessions, oldest).await
            } else if let Some((id, _)) = leadership.leader {
                self.machine.note_call();
                let handover = self.leases.handover_for(leadership.term);
                let barrier = self.forwarders.barrier(id, sessions, handover.as_ref()).await?;
                handover.inspect(|handover| self.leases.note_delivered(handover));
                self.machine.until_applied(barrier.index).await;
                // That entry is the leader's own, unless the cell has lost entries that this replica has applied.
                if self.machine.applied_term() < leadership.term {
                    return None;
                }
                Some(barrier)
            } else {
                None
            }
        };
        let mut leader = self.leadership.clone();
        tokio::select! {
            biased;
            // A leader that hangs never answers, but its successor does. This also ends the attempt when the replica stops,
            // before openraft can log an error about it.
            _ = leader.changed() => None,
            passed = tokio::time::timeout_at(limit, attempt) => passed.ok()?,
        }
    }

    async fn confirm_here(
        &self,
        term: u64,
        sessions: Vec<SessionId>,
        oldest: Option<Instant>,
    ) -> Option<Barrier> {
        let index = match planted::is(Bug::DeposedLeaderRead) {
            true => 0,
            false if overlap::spacing(&self.network.links).is_some() => {
                self.network.overlapping_read_index(&self.raft).await?
            }
            false => self.network.confirmations.read_index(&self.raft).await?,
        };
        self.machine.until_applied(index).await;
        let extended = match oldest {
            None => Extended::default(),
            Some(asked) => self.machine.read(|state| self.leases.extend(term, &sessions, asked, state))?,
        };
        Some(Barrier { index, lapsed: extended.lapsed, granted_ms: extended.granted_ms })
    }

    /// Answers the requests that can wait no longer, and those that only a leader may answer if this replica
    /// does not lead. Returns the others.
    fn answer_overdue(&self, requests: Vec<BarrierRequest>, leadership: &Leadership) -> Vec<BarrierRequest> {
        let now = Instant::now();
        let mut left = Vec::with_capacity(requests.len());
        for request in requests {
            if request.only_if_leading && !leadership.here {
                let _ = request.done.send(Err(ProposeError::NotLeader));
            } else if request.done.is_closed() {
                // The caller has given up.
                drop(request);
            } else if request.deadline <= now {
                let members = self.network.addresses.describe();
                let _ =
                    request.done.send(Err(ProposeError::NoLeader { waited: now - request.asked, members }));
            } else {
                left.push(request);
            }
        }
        left
    }
}

fn answer(requests: Vec<BarrierRequest>, barrier: &Barrier) {
    for request in requests {
        let lapsed =
            request.sessions_alive.iter().filter(|id| barrier.lapsed.contains(id)).copied().collect();
        let _ = request.done.send(Ok(Barrier { lapsed, ..*barrier }));
    }
}
