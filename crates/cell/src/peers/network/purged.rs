//! Ends a stream of entries whose next entry has been purged.
//!
//! openraft may purge entries that a stream has yet to send. The stream then repeats a message without entries, and
//! looks for other work only when it ends.

use futures_util::{Stream, StreamExt};
use openraft::LogIdOptionExt;
use openraft::raft::AppendEntriesRequest;

use crate::consensus::TypeConfig;
use crate::storage::log::Log;

/// Passes the first such message on, because openraft may have meant it as the news of a commit.
pub(super) fn end_at_purged(
    messages: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    log: Log,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin {
    let mut is_stuck = false;
    messages.take_while(move |message| {
        let goes_on = !is_stuck;
        is_stuck = message.entries.is_empty() && log.is_purged(message.prev_log_id.next_index());
        std::future::ready(goes_on)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::storage::RaftLogStorage;
    use openraft::vote::leader_id_adv::LeaderId;
    use openraft::{LogId, Vote};

    use super::*;
    use crate::storage::disk::RealDisk;
    use crate::storage::log::{Identity, LogOptions};

    #[tokio::test]
    async fn a_stream_ends_if_its_next_entry_is_purged() {
        let folder = tempfile::tempdir().unwrap();
        let identity = Identity { cell_id: 1, replica: 1 };
        let options = LogOptions { segment_bytes: 16 << 10, ..LogOptions::default() };
        let mut log = Log::open(Arc::new(RealDisk), folder.path(), identity, options, true, None).unwrap();
        let at = |index| LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index };
        log.purge(at(9)).await.unwrap();
        for (previous, passed) in [(8, 1), (9, 5)] {
            let message = AppendEntriesRequest::<TypeConfig> {
                vote: Vote::new_committed(1, 1),
                prev_log_id: Some(at(previous)),
                entries: Vec::new(),
                leader_commit: None,
            };
            let messages = futures_util::stream::repeat(message).take(5);
            assert_eq!(end_at_purged(messages, log.clone()).count().await, passed);
        }
        log.close().await;
    }
}
