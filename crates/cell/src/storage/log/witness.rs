//! A mark in the first page of the newest segment (guarantee G-4).
//!
//! Records prove that earlier ones were synced, but a disk that loses the end of a file loses that proof too. The witness is
//! stored apart from them. It shares the sync of a group, and is written only now and then.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::LogError;
use super::record::{Header, Kind, LogId, encode, index_only};
use super::segment::{Found, Scanner, Segment};

/// Its offset, in another sector than the head of the segment.
const OFFSET: u64 = 512;

/// Decides when the witness is written.
#[derive(Default)]
pub(super) struct Witness {
    /// When the last one was written. `None` if the one on the disk may name the last entry, which the next group makes untrue.
    written: Option<Instant>,
    /// The last entry of the log, if the next group is only a mark.
    pub(super) end: Option<LogId>,
}

impl Witness {
    /// Whether no group has followed the last mark.
    pub(super) fn names_end(&self) -> bool {
        self.written.is_none()
    }

    /// Records, if that is due, that a segment is synced up to `durable`. Returns what holds after the next sync.
    pub(super) fn write(
        &mut self,
        segment: &Segment,
        durable: u64,
        interval: Duration,
    ) -> io::Result<Witness> {
        let end = self.end.take();
        let written = self.written.take();
        if end.is_none() && written.is_some_and(|at| at.elapsed() < interval) {
            return Ok(Witness { written, end: None });
        }
        let log_id = end.unwrap_or(index_only(0));
        let mut bytes = Vec::new();
        let header = Header { length: 0, kind: Kind::Mark, log_id, committed: 0, durable: durable as u32 };
        encode(&mut bytes, segment.seed, header, &[]);
        segment.file.write_all_at(&bytes, OFFSET)?;
        Ok(Witness { written: end.is_none().then(Instant::now), end: None })
    }
}

/// The witness of a segment, if it has an intact one.
pub(super) fn read(scanner: &mut Scanner<'_>) -> Result<Option<Header>, LogError> {
    Ok(match scanner.at(OFFSET)? {
        Found::Record { header, .. } if header.kind == Kind::Mark => Some(header),
        _ => None,
    })
}
