//! The task that publishes who leads. As the leader it sends the heartbeats. As a follower it decides when an
//! election is due. It sleeps until the next deadline, so an idle replica wakes only a few times a second.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::StoredMembershipOf;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::contact::Assessment;
use super::state::Elections;
use super::tenure::Tenure;
use crate::consensus::{ReplicaId, TypeConfig};
use crate::raft::{Leadership, role};

/// The log reports a missing leader after the first of these, and then at intervals of the second.
const WARN: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(30));

type Metrics = RaftServerMetrics<TypeConfig>;

struct Monitor {
    elections: Arc<Elections>,
    tenure: Option<Tenure>,
    /// When the monitor meant to look again.
    planned: Instant,
    /// The silence, by its beginning, during which this replica itself stalled, and the end of the grace for that.
    grace: Option<(Instant, Instant)>,
    /// When the log next reports that there is no leader.
    warn_at: Option<Instant>,
}

/// What the monitor has found.
struct Verdict {
    /// The leader, or why this replica names none.
    leader: Result<ReplicaId, String>,
    election_is_due: bool,
    resigns: bool,
    look_again: Instant,
}

/// Runs until openraft stops.
pub(crate) async fn follow_leadership(elections: Arc<Elections>, publish: watch::Sender<Leadership>) {
    let mut metrics = elections.raft.server_metrics();
    let mut monitor = Monitor {
        elections: Arc::clone(&elections),
        tenure: None,
        planned: Instant::now(),
        grace: None,
        warn_at: None,
    };
    let mut counted: Option<(u64, ReplicaId)> = None;
    loop {
        let raft = metrics.borrow_and_update().clone();
        let leads = raft.state == ServerState::Leader;
        let verdict = if leads { monitor.lead(&raft) } else { monitor.follow(&raft) };
        monitor.act(&raft, &verdict);
        publish.send_if_modified(|published| {
            let mut now = leadership(&raft, &verdict);
            let seen = now.leader.as_ref().map(|(id, _)| (raft.vote.leader_id.term, *id));
            now.elections = published.elections + u64::from(seen.is_some() && seen != counted);
            if let Some(((_, old), (_, new))) = counted.zip(seen).filter(|(old, new)| old != new) {
                elections.note_succession(old, new);
            }
            counted = seen.or(counted);
            std::mem::replace(published, now) != *published
        });
        if leads && elections.raft.trigger().heartbeat().await.is_err() {
            break;
        }
        tokio::select! {
            biased;
            changed = metrics.changed() => if changed.is_err() { break },
            () = elections.news.notified() => {}
            () = elections.network.links.changed() => {}
            () = sleep_until(verdict.look_again) => {}
        }
    }
    elections.leads.store(false, Ordering::Relaxed);
    *elections.reason.lock() = Some("this replica has stopped".to_owned());
    publish.send_modify(|published| {
        published.leader = None;
        published.here = false;
        published.role = role(ServerState::Shutdown);
    });
}

fn leadership(raft: &Metrics, verdict: &Verdict) -> Leadership {
    let member = |id: &ReplicaId| Some((*id, raft.membership_config.membership().get_node(id)?.clone()));
    let leader = verdict.leader.as_ref().ok().and_then(member);
    let here = leader.as_ref().is_some_and(|(id, _)| *id == raft.id);
    // openraft has no state for a leader that no longer leads. Without this, two replicas would seem to lead.
    let state = if raft.state == ServerState::Leader && !here { ServerState::Follower } else { raft.state };
    Leadership { term: raft.vote.leader_id.term, leader, here, role: role(state), elections: 0 }
}

impl Monitor {
    fn lead(&mut self, raft: &Metrics) -> Verdict {
        let Elections { network, tuning, .. } = &*self.elections;
        self.tenure.take_if(|tenure| tenure.leader != raft.vote.leader_id);
        let tenure = self.tenure.get_or_insert_with(|| Tenure::begin(raft.vote.leader_id));
        let doubt = tenure.check(&self.elections.raft.metrics().borrow_watched(), network, tuning);
        if doubt.as_ref().is_some_and(|doubt| doubt.is_stuck) {
            *self.elections.stuck_at.lock() = Some(Instant::now());
        }
        Verdict {
            resigns: doubt.as_ref().is_some_and(|doubt| doubt.resigns),
            leader: doubt
                .map_or(Ok(raft.id), |doubt| Err(format!("this replica was elected, but {}", doubt.reason))),
            election_is_due: false,
            look_again: Instant::now() + tuning.heartbeat,
        }
    }

    fn follow(&mut self, raft: &Metrics) -> Verdict {
        self.tenure = None;
        let elections = Arc::clone(&self.elections);
        let Elections { network, tuning, .. } = &*elections;
        let assessment = elections.contact.lock().assess(raft, network);
        let now = Instant::now();

        // A lost packet delays the heartbeats, but hardly the answer to a probe on another connection as well.
        let ask_at = assessment.after(tuning.election_min);
        let stand_at = self.with_grace(&assessment, assessment.after(elections.election_timeout()));
        if let Some(leader) = assessment.leader.filter(|_| (ask_at..stand_at).contains(&now))
            && let Ok(link) = network.links.to(leader)
            && link.is_up()
        {
            link.probe_now();
        }
        // Later than the election, because forgetting the leader fails the requests that were forwarded to it.
        let forget_at = assessment.after(tuning.election_max * 2);

        let is_voter =
            |stored: &StoredMembershipOf<TypeConfig>| stored.membership().voter_ids().any(|id| id == raft.id);
        let may_stand = is_voter(&raft.membership_config) || is_voter(&raft.committed_membership_config);
        let is_alone = raft.membership_config.membership().voter_ids().all(|id| id == raft.id);
        let is_due = assessment.lost.is_some() || now >= stand_at || is_alone && assessment.leader.is_none();
        let leader = match (assessment.leader, &assessment.lost) {
            (None, _) if raft.state == ServerState::Candidate => {
                Err("this replica is a candidate and has no majority yet".to_owned())
            }
            (None, _) => Err("this replica has not heard from a leader".to_owned()),
            (Some(id), Some(lost)) => Err(format!("the last leader, replica {id}, {lost}")),
            (Some(id), None) if now >= forget_at => Err(format!("the last leader, replica {id}, is silent")),
            (Some(id), None) => Ok(id),
        };
        let next = [ask_at, stand_at, forget_at].into_iter().filter(|at| *at > now).min();
        // Whether a link has been down for too long depends on time alone.
        let latest = now + tuning.election_max.min(WARN.0);
        Verdict {
            leader,
            election_is_due: is_due && may_stand,
            resigns: false,
            look_again: next.map_or(latest, |next| next.min(latest)),
        }
    }

    /// Postpones a deadline if this replica has just stalled, because the heartbeats may be waiting in its socket. It
    /// does so once for each silence, so a replica that keeps stalling still stands.
    fn with_grace(&mut self, assessment: &Assessment, deadline: Instant) -> Instant {
        let heartbeat = self.elections.tuning.heartbeat;
        self.grace.take_if(|(silence, _)| *silence != assessment.heard);
        if self.planned.elapsed() > heartbeat / 2 {
            self.grace.get_or_insert((assessment.heard, Instant::now() + heartbeat * 3));
        }
        self.grace.map_or(deadline, |(_, end)| deadline.max(end))
    }

    /// Passes the verdict on to the other tasks, and to the log.
    fn act(&mut self, raft: &Metrics, verdict: &Verdict) {
        let elections = &self.elections;
        self.planned = verdict.look_again;
        elections.leads.store(verdict.leader == Ok(raft.id), Ordering::Relaxed);
        let is_due = verdict.election_is_due;
        elections.is_due.send_if_modified(|known| std::mem::replace(known, is_due) != is_due);
        *elections.reason.lock() = verdict.leader.clone().err();
        let had_resigned = elections.network.resigned.swap(verdict.resigns, Ordering::Relaxed);
        if verdict.resigns && !had_resigned {
            tracing::warn!(why = elections.why_no_leader(), "this leader is stepping down");
        }
        let now = Instant::now();
        // A replica that waits to be let in says so itself.
        if verdict.leader.is_ok() || raft.state == ServerState::Learner {
            self.warn_at = None;
        } else if *self.warn_at.get_or_insert(now + WARN.0) <= now {
            self.warn_at = Some(now + WARN.1);
            tracing::warn!(why = elections.why_no_leader(), "this replica has no leader");
        }
    }
}
