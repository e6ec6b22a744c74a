//! Saves votes so early that nobody has to wait for the disk during an election.
//!
//! openraft stops until a vote is on disk, and gives up on a replica that does not answer within part of the
//! election timeout. With a disk that takes longer than that, nobody would ever be elected. So a vote is
//! *prepared* once a majority has granted the pre-vote: the replica that would give the vote writes it to disk
//! first. However long that takes, the vote is there when the candidate asks again, and nothing is left to
//! wait for when it is given. Only the preliminary question waits for a disk, and no timeout depends on it.
//!
//! A prepared vote that is never given does no harm. A replica that finds it after a crash behaves as if it
//! had given it, which any replica may do when asked for a later term (Raft §5.2). The only effect is that it
//! refuses an earlier leader, which then has to be elected again. To limit this to the seconds around an
//! election, the writer records the vote that was really given when it has time.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Log;
use super::control::Vote;
use super::tail::Job;
use super::writer::{WriteError, Writer};

impl Log {
    /// The latest vote that this replica has given. It changes before anybody else learns of it.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.shared.tail.lock().votes.given
    }

    /// Whether [`Log::prepare_vote`] would return at once.
    pub(crate) fn has_prepared(&self, vote: &Vote) -> bool {
        self.shared.tail.lock().votes.is_prepared(vote)
    }

    /// Returns once `vote` is durable: a replica that starts from this disk would behave as if it had cast
    /// this vote or a later one.
    pub async fn prepare_vote(&self, vote: &Vote) -> io::Result<()> {
        if self.has_prepared(vote) {
            return Ok(());
        }
        self.have_written(*vote, false).await
    }

    /// Saves a vote that is given. This returns at once if the vote was prepared and nothing that was
    /// appended before it still waits for the disk: openraft takes a vote on disk as a sign that those
    /// appends are there, too.
    pub(super) async fn give_vote(&self, vote: &Vote) -> io::Result<()> {
        {
            let mut tail = self.shared.tail.lock();
            if tail.failed.is_none() && tail.queued_bytes == 0 && tail.votes.give_if_prepared(vote) {
                return Ok(());
            }
        }
        self.have_written(*vote, true).await
    }

    async fn have_written(&self, vote: Vote, is_given: bool) -> io::Result<()> {
        let (done, saved) = oneshot::channel();
        self.shared.queue(|_| Ok(Some(Job::Vote { vote, is_given, done: Some(done) })))?;
        saved.await.map_err(|_| io::Error::other("the log was closed before the vote was saved"))?
    }
}

impl Writer {
    /// Everything that was appended before is on disk.
    pub(super) fn prepare(&mut self, vote: &Vote) -> Result<(), WriteError> {
        if planted::is(Bug::ForgottenVote) || self.shared.tail.lock().votes.is_prepared(vote) {
            return Ok(());
        }
        self.write_vote(Some(*vote))?;
        // Another election has begun. It needs the prepared vote for as long as the last one did.
        self.unsettled = None;
        self.shared.tail.lock().votes.on_disk = Some(*vote);
        Ok(())
    }

    fn write_vote(&mut self, vote: Option<Vote>) -> Result<(), WriteError> {
        let before = std::mem::replace(&mut self.control.data.vote, vote);
        if let Err(error) = self.control.save_soon() {
            self.control.data.vote = before;
            return Err(error.into());
        }
        self.shared.syncs.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// How long to wait before the vote that was really given has to be recorded in both pages. `None` if it
    /// has been.
    pub(super) fn settles_in(&mut self) -> Option<Duration> {
        let is_exact = self.control.data.vote == self.shared.tail.lock().votes.given;
        if self.control.is_complete() && (is_exact || planted::is(Bug::ForgottenVote)) {
            self.unsettled = None;
            return None;
        }
        let since = *self.unsettled.get_or_insert_with(Instant::now);
        // By then, the election is over.
        Some((self.shared.options.mark_delay * 100).saturating_sub(since.elapsed()))
    }

    /// Takes the next step towards that, which needs one sync.
    pub(super) fn settle_vote(&mut self) -> Result<(), WriteError> {
        let given = self.shared.tail.lock().votes.begin_settling();
        if self.control.data.vote == given || planted::is(Bug::ForgottenVote) {
            return Ok(self.control.complete()?);
        }
        self.write_vote(given)
    }
}
