//! Reverses a mirror without losing a write (guarantee I-5).
//!
//! The source becomes read-only first, and the mirror writable only once it has the last revision. Each step can be repeated,
//! and the two cells show how far an earlier attempt has come. The requests name their mirrors by id, because one that arrives after
//! the switch back must change nothing.

use std::time::Duration;

use bramah_wire::mirrors::ChangeRequest;
use bramah_wire::mirrors::change_request::Verb;
use tokio::time::sleep;

use super::client::Client;
use super::mirrors::{MirrorState, MirrorStatus, Mirrored, change};
use crate::error::Error;
use crate::session::settings::invalid;

/// How long the holders of locks at the source get to confirm their loss. The new source waits for those that do not.
const CONFIRMATION_TIME: Duration = Duration::from_millis(200);

impl Client {
    /// Makes a mirror in this cell writable, and its source a mirror of it, whose status is returned. Locks, ephemeral nodes
    /// and leases at the source end. Repeating the call is safe, and finishes an interrupted one.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] unless the mirror is following its source. [`Error::PermissionDenied`] unless the client may
    /// manage mirrors in both cells. After [`Error::Unavailable`], both sides may be read-only.
    pub async fn switch_mirror(&self, target: &Mirrored) -> Result<MirrorStatus, Error> {
        let own = self.cell_map().await?;
        let Some(mirror) = self.mirrors().await?.into_iter().find(|mirror| mirror.target == *target) else {
            let mut failure = Error::NotFound { message: format!("there is no mirror at {target}") };
            for cell in &own.cells {
                match self.finish_switch(&cell.name, &own.name, target).await {
                    Ok(Some(reversed)) => return Ok(reversed),
                    Ok(None) => {}
                    Err(error) => failure = error,
                }
            }
            return Err(failure);
        };
        let mirror = match mirror.state {
            MirrorState::Copying => self.wait_for_mirror(target, 0).await?,
            _ => mirror,
        };
        check_following(&mirror)?;
        let source = self.client_of(&mirror.cell).await?;
        self.introduce_to(&mirror.cell).await?;
        let hand_over =
            || source.send_change(change(Verb::HandOver, &mirror.source, Some((&own.name, target))));
        let mut last = hand_over().await.map_err(|error| error.of_cell(&mirror.cell))?;
        let take_over = async {
            if last.lock_delay_ms > 0 {
                self.runtime().run(async { sleep(CONFIRMATION_TIME).await }).await;
                last = hand_over().await?;
            }
            // The revision of a mirror that has stopped may be from another past.
            check_following(&self.wait_for_mirror(target, last.revision).await?)?;
            let (id, lock_delay_ms) = (mirror.id, Some(last.lock_delay_ms));
            self.send_change(ChangeRequest { id, lock_delay_ms, ..change(Verb::Promote, target, None) })
                .await?;
            source.resume_reversed(&MirrorStatus::from_wire(last.mirror.unwrap_or_default())).await
        };
        take_over.await.map_err(|error| Error::Unavailable {
            message: format!(
                "{error}; {} is read-only in {}, so repeat the switch",
                mirror.source, mirror.cell
            ),
            may_have_been_done: true,
            retry_after: Duration::ZERO,
        })
    }

    /// Resumes the mirror of `target` in another cell, if that is the former source.
    async fn finish_switch(
        &self,
        cell: &str,
        own: &str,
        target: &Mirrored,
    ) -> Result<Option<MirrorStatus>, Error> {
        let other = self.client_of(cell).await?;
        let reversed = other.mirrors().await?.into_iter().find(|it| it.cell == own && it.source == *target);
        let Some(waiting @ MirrorStatus { state: MirrorState::Paused, revision: None, .. }) = &reversed
        else {
            return Ok(reversed);
        };
        let lacking = other.compare_mirror(&waiting.target, None).await?.only_here;
        if lacking > 0 && lacking >= other.preview_promotion(&waiting.target).await?.size {
            return invalid(format!(
                "this cell has nothing of {target}, so its mirror was removed and not promoted; keep the data with `bramah \
                 mirror promote` in the cell {cell}"
            ));
        }
        other.resume_reversed(waiting).await.map(Some)
    }

    async fn resume_reversed(
        &self,
        MirrorStatus { id, target, .. }: &MirrorStatus,
    ) -> Result<MirrorStatus, Error> {
        let reply = self.send_change(ChangeRequest { id: *id, ..change(Verb::Resume, target, None) }).await?;
        Ok(MirrorStatus::from_wire(reply.mirror.unwrap_or_default()))
    }

    async fn client_of(&self, cell: &str) -> Result<Client, Error> {
        Ok(self.with_session(self.session_in(cell, self.until()).await?))
    }
}

/// Age alone does not count, because it depends on wall clocks.
fn check_following(MirrorStatus { state, target, trouble, .. }: &MirrorStatus) -> Result<(), Error> {
    match state {
        MirrorState::Following | MirrorState::Interrupted if trouble.is_empty() => Ok(()),
        _ => invalid(format!(
            "the mirror at {target} is not following its source, so a switch would lose data. {trouble}"
        )),
    }
}
