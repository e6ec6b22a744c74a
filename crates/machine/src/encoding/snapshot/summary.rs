//! A digest whose cost does not grow with the stored data, for frequent comparisons of large states.

use std::io;

use super::records::RecordWriter;
use crate::state::State;

/// How much of the keyspace's newest versions a summary covers.
const NEWEST_BYTES: u64 = 8 << 20;

impl State {
    /// XXH3-64 of the revisions, counts and sizes of the state, and of the keyspace's latest changes. A request that a
    /// replica has skipped or repeated changes it. A wrong value in the tree or in an old key changes only
    /// [`State::digest`].
    #[doc(hidden)]
    pub fn summary_digest(&self) -> u64 {
        self.summarise().expect("a sink accepts all bytes")
    }

    fn summarise(&self) -> io::Result<u64> {
        let keyspace = &self.keyspace;
        let mut sink = io::sink();
        let mut bytes = 0;
        let mut records = RecordWriter::to(&mut sink, usize::MAX);
        records.record(&(self.rules_record(), self.counts(), self.history, self.tree.quotas.cell))?;
        records.record(&(
            keyspace.totals(),
            keyspace.bytes(),
            keyspace.store.key_count(),
            keyspace.senders.calls,
        ))?;
        let mut newest = keyspace.store.unswept().rev().take_while(|version| {
            bytes += version.bytes();
            bytes <= NEWEST_BYTES
        });
        newest.try_for_each(|version| records.record(version))?;
        records.finish()
    }
}
