//! What a backup is, as its head says.

use std::io::{self, Read};

use bramah_machine::State;
use bramah_machine::internal::consul;
use chrono::{DateTime, Utc};

use super::error::BackupError;
use super::head::Head;
use crate::consensus::ReplicaId;

const MAGIC: &[u8; 8] = b"brambak\n";

/// The backup's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupHeader {
    /// The name of the cell.
    pub cell: String,
    /// The cell ID, which distinguishes the cell from others with the same name.
    pub cell_id: u64,
    /// The replica that made the backup.
    pub replica: ReplicaId,
    /// The revision of the state.
    pub revision: u64,
    /// Index of the last log entry that the state contains.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// When the backup was made, in milliseconds since 1970.
    pub time_ms: u64,
    /// The cell version.
    pub version: u32,
    /// How many nodes the tree has.
    pub nodes: u64,
    /// The Bramah release that made the backup.
    pub program: String,
    /// The id of the cell's [history](bramah_machine::History); 0 before cell version 5.
    pub history: u64,
    /// Whether that history began without any data.
    pub began_empty: bool,
    /// How many keys the keyspace has.
    pub keys: u64,
    /// The keyspace revision; 0 if the release that made the backup did not record it.
    pub keyspace_revision: i64,
    /// How many keys Consul's API has.
    pub consul_keys: u64,
}

impl BackupHeader {
    /// Sets everything that follows from the state.
    pub(crate) fn describing(self, state: &State) -> Self {
        Self {
            revision: state.revision(),
            version: state.version(),
            nodes: state.node_count() as u64,
            history: state.history().id,
            began_empty: state.history().began_empty,
            keys: state.keyspace().store().key_count(),
            keyspace_revision: state.keyspace().store().revision(),
            consul_keys: consul::table(state).map_or(0, |table| table.keys.count() as u64),
            ..self
        }
    }

    /// The head of the file.
    pub(super) fn encode(&self) -> io::Result<Vec<u8>> {
        Head::encode(
            MAGIC,
            &[
                ("cell", &self.cell),
                ("cell id", &format!("{:016x}", self.cell_id)),
                ("replica", &self.replica),
                ("revision", &self.revision),
                ("entry", &self.index),
                ("term", &self.term),
                ("time", &self.time_ms),
                ("rules", &self.version),
                ("nodes", &self.nodes),
                ("program", &self.program),
                ("history", &format!("{:016x}", self.history)),
                ("began empty", &self.began_empty),
                ("keys", &self.keys),
                ("keyspace revision", &self.keyspace_revision),
                ("consul keys", &self.consul_keys),
            ],
        )
    }

    /// Reads and checks only the backup header. Blocks.
    ///
    /// # Errors
    /// If the input does not begin like a backup.
    pub fn read_from(mut input: impl Read) -> Result<Self, BackupError> {
        Self::read(&mut input).map(|(header, _)| header)
    }

    /// Reads the head, and also returns its bytes.
    pub(super) fn read(input: &mut impl Read) -> Result<(Self, Vec<u8>), BackupError> {
        let head = Head::read(MAGIC, input)?;
        Ok((Self::of(&head).ok_or(Head::LACKS_A_LINE)?, head.bytes))
    }

    fn of(head: &Head) -> Option<Self> {
        Some(Self {
            cell: head.get("cell")?,
            cell_id: head.hex("cell id")?,
            replica: head.get("replica")?,
            revision: head.get("revision")?,
            index: head.get("entry")?,
            term: head.get("term")?,
            time_ms: head.get("time")?,
            version: head.get("rules")?,
            nodes: head.get("nodes")?,
            program: head.get("program")?,
            history: head.hex("history").unwrap_or(0),
            began_empty: head.get("began empty").unwrap_or(false),
            keys: head.get("keys").unwrap_or(0),
            keyspace_revision: head.get("keyspace revision").unwrap_or(0),
            consul_keys: head.get("consul keys").unwrap_or(0),
        })
    }
}

/// A time in milliseconds since 1970 as text: `2026-12-22 10:00:00 UTC`.
pub fn utc_text(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok().and_then(DateTime::from_timestamp_millis);
    time.unwrap_or(DateTime::<Utc>::MAX_UTC).format("%Y-%m-%d %H:%M:%S UTC").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_calendar() {
        for (seconds, text) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_399, "2000-02-28 23:59:59 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (1_000_000_000, "2001-09-09 01:46:40 UTC"),
            (1_709_251_200, "2024-03-01 00:00:00 UTC"),
            (1_798_761_599, "2026-12-31 23:59:59 UTC"),
            (4_107_542_400, "2100-03-01 00:00:00 UTC"),
        ] {
            assert_eq!(utc_text(seconds * 1_000 + 999), text);
        }
        assert!(utc_text(u64::MAX).ends_with("-12-31 23:59:59 UTC"), "a file may contain any number");
    }
}
