//! Runs openraft's clock only while an election may be due.
//!
//! That clock ticks five times for each heartbeat, and on a quiet cell these wake-ups cost more than all messages. A leader
//! needs it only for its heartbeats, which this task asks for instead. A follower needs it once its leader is silent.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::time::timeout;

use super::adapter::CellRaft;
use crate::clock::LastTime;
use crate::config::Tuning;

/// What a replica does until it looks again.
#[derive(Debug, PartialEq, Eq)]
enum Duty {
    SendHeartbeat,
    /// No election is due for this long.
    Rest(Duration),
    Tick,
}

impl Duty {
    fn of(state: ServerState, has_leader: bool, silence: Duration, election_min: Duration) -> Duty {
        match state {
            ServerState::Leader => Duty::SendHeartbeat,
            ServerState::Follower | ServerState::Learner if has_leader && silence < election_min => {
                Duty::Rest(election_min - silence)
            }
            _ => Duty::Tick,
        }
    }
}

/// Runs until openraft stops. `heard` is when this replica last heard from a leader.
pub(crate) async fn drive_ticks(raft: CellRaft, heard: Arc<LastTime>, tuning: Tuning) {
    let (mut metrics, mut ticks) = (raft.server_metrics(), true);
    loop {
        let duty = {
            let now = metrics.borrow_watched();
            Duty::of(now.state, now.current_leader.is_some(), heard.ago(), tuning.election_min)
        };
        if ticks != (duty == Duty::Tick) {
            ticks = !ticks;
            raft.runtime_config().tick(ticks);
        }
        let pause = match duty {
            Duty::SendHeartbeat if raft.trigger().heartbeat().await.is_err() => return,
            Duty::SendHeartbeat | Duty::Tick => tuning.heartbeat,
            Duty::Rest(pause) => pause,
        };
        if let Ok(Err(_)) = timeout(pause, metrics.changed()).await {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_runs_from_the_earliest_time_of_an_election_on() {
        let ms = Duration::from_millis;
        let duty = |state, has_leader, silence| Duty::of(state, has_leader, ms(silence), ms(150));
        assert_eq!(duty(ServerState::Follower, true, 40), Duty::Rest(ms(110)));
        assert_eq!(duty(ServerState::Follower, true, 150), Duty::Tick);
        assert_eq!(duty(ServerState::Follower, false, 0), Duty::Tick);
        assert_eq!(duty(ServerState::Candidate, true, 0), Duty::Tick);
        assert_eq!(duty(ServerState::Leader, true, 9_000), Duty::SendHeartbeat);
    }
}
