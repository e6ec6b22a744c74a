//! The newest data folder that this replica knows of each member (guarantee G-21).
//!
//! A change of the voters takes effect as soon as it is in the log, long before it may be applied. The record of a folder
//! precedes the entry that gives its replica a vote, so it must count from the same moment. That is safe even if the record is
//! never committed, because it only says that the folder has existed.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bramah_machine::internal::{recorded_folders, roster};
use openraft::EntryPayload;
use openraft::storage::RaftLogReader;
use parking_lot::Mutex;

use crate::consensus::ReplicaId;
use crate::raft::StateMachine;
use crate::storage::log::{Entry, Log};

pub(crate) struct KnownFolders {
    machine: Arc<StateMachine>,
    /// The records of the entries that this process has seen, whether it has applied them or not.
    in_log: Mutex<BTreeMap<ReplicaId, u64>>,
}

impl KnownFolders {
    pub(crate) fn new(machine: Arc<StateMachine>) -> Self {
        Self { machine, in_log: Mutex::default() }
    }

    /// The id of the member's newest folder; 0 if none is recorded.
    pub(crate) fn newest_of(&self, member: ReplicaId) -> u64 {
        let applied = self.machine.read(roster).folders.get(&member).copied();
        applied.max(self.in_log.lock().get(&member).copied()).unwrap_or(0)
    }

    /// Takes note of the records in a leader's entries. Call it before openraft gets them.
    pub(crate) fn learn(&self, entries: &[Entry]) {
        for entry in entries {
            let EntryPayload::Normal(batch) = &entry.payload else { continue };
            for (member, id) in recorded_folders(&batch.0) {
                let mut in_log = self.in_log.lock();
                let known = in_log.entry(member).or_default();
                *known = id.max(*known);
            }
        }
    }

    /// Takes note of the records in the entries that a start has found, and could not apply.
    pub(crate) async fn learn_unapplied(&self, mut log: Log) -> io::Result<()> {
        let end = log.last_index() + 1;
        let mut next = self.machine.next_index();
        while next < end {
            let entries = log.limited_get_log_entries(next, end).await?;
            let Some(last) = entries.last() else { break };
            next = last.log_id.index + 1;
            self.learn(&entries);
        }
        Ok(())
    }
}
