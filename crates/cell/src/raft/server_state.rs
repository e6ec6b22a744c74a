//! openraft's role, vote and members, for tasks that wait for a change.
//!
//! openraft's own channel also fires for each message of the leader, so it would wake them for each entry.

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::sync::watch;

use crate::consensus::TypeConfig;

/// The metrics without the time of the leader's last message. Closes when openraft stops.
pub(crate) type ServerStates = watch::Receiver<RaftServerMetrics<TypeConfig>>;

pub(crate) fn follow_server_state(
    mut metrics: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
) -> ServerStates {
    let without_contact = |metrics| RaftServerMetrics { last_leader_contact: None, ..metrics };
    let (sender, receiver) = watch::channel(without_contact(metrics.borrow_and_update().clone()));
    tokio::spawn(async move {
        while metrics.changed().await.is_ok() {
            let now = without_contact(metrics.borrow_and_update().clone());
            sender.send_if_modified(|known| std::mem::replace(known, now) != *known);
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use openraft::async_runtime::WatchSender;
    use openraft::metrics::SerdeInstant;
    use openraft::type_config::TypeConfigExt;

    use super::*;

    #[tokio::test]
    async fn a_message_of_the_leader_wakes_nobody() {
        let (raft, metrics) = TypeConfig::watch_channel(RaftServerMetrics::<TypeConfig> {
            id: 1,
            vote: openraft::Vote::new(1, 2),
            state: openraft::ServerState::Follower,
            current_leader: None,
            last_leader_contact: None,
            membership_config: Default::default(),
            committed_membership_config: Default::default(),
        });
        let mut states = follow_server_state(metrics);
        let change = async |change: fn(&mut RaftServerMetrics<TypeConfig>)| {
            raft.send_if_modified(|metrics| {
                change(metrics);
                true
            });
            tokio::task::yield_now().await;
        };
        change(|it| it.last_leader_contact = Some(SerdeInstant::new(TypeConfig::now()))).await;
        assert!(!states.has_changed().unwrap());
        change(|it| it.current_leader = Some(2)).await;
        assert!(states.has_changed().unwrap());
        assert_eq!(states.borrow_and_update().current_leader, Some(2));
        drop(raft);
        assert!(states.changed().await.is_err());
    }
}
