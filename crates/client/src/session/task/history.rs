//! Notices that the cell no longer has the changes that it reported, because it was founded again, restored or rolled
//! back (guarantee E-3).

use bramah_wire::limits::DEFAULT_DEADLINE;
use bramah_wire::v1;
use bramah_wire::v1::operation::Operation as Op;
use bramah_wire::v1::outcome::Outcome;
use prost::Message;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::leader::KnownLeader;
use super::state::{RevisionRead, Session};
use crate::session::calls::{Answer, Answered, Call, FOREVER, KeepTrying, Reply};
use crate::session::watch_events::GapReason;

impl Session {
    /// To be called for a new stream. `seen`: the newest revision that the cell had reported before it was requested.
    pub(super) fn check_history(&mut self, opened: &v1::Opened, seen: u64, now: Instant) {
        match opened.revision {
            Some(revision) if self.identity.has_other_history(opened) => {
                self.rewind(revision, GapReason::NewHistory, now);
            }
            Some(revision) if revision < seen || opened.went_back => {
                self.rewind(revision, GapReason::WentBack, now)
            }
            None if seen > 0 && self.identity.id() == 0 => self.read_revision(opened.session, seen, now),
            _ => {}
        }
    }

    /// Older replicas do not report their revision. They may be behind, but a read is linearizable.
    fn read_revision(&mut self, session: u64, seen: u64, now: Instant) {
        let read = v1::ReadDirectory { path: "/".into(), limit: 1, ..Default::default() };
        let operation = v1::Operation { operation: Some(Op::ReadDirectory(read)) };
        let (reply, answer) = oneshot::channel();
        self.own_calls.retry(vec![Call {
            size: operation.encoded_len(),
            operation,
            has_effect: false,
            deadline: now + FOREVER,
            allowed: DEFAULT_DEADLINE,
            lock_state: None,
            session: Some(session),
            keep_trying: KeepTrying::No,
            trace: None,
            reply: Reply::Caller(reply),
        }]);
        self.revision_read = Some(RevisionRead { answer, seen });
    }

    /// Returns whether the watches must start again on a new stream.
    pub(super) fn revision_was_read(&mut self, answer: Answer, now: Instant) -> bool {
        let Some(RevisionRead { seen, .. }) = self.revision_read.take() else { return false };
        match answer {
            Ok(Answered { outcome: Outcome::Directory(page), .. }) if page.revision < seen => {
                self.watches.connection_lost();
                self.rewind(page.revision, GapReason::WentBack, now);
                return true;
            }
            Err(error) if error.is_outage() => {
                self.read_revision(self.identity.id(), seen, now);
            }
            _ => {}
        }
        false
    }

    fn rewind(&mut self, revision: u64, reason: GapReason, now: Instant) {
        tracing::warn!(revision, "watches have a gap: {reason}");
        self.watches.rewind(revision, reason);
        self.leader = KnownLeader::new(now);
    }
}
