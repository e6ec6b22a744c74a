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

/// Earlier versions promote without protecting locks and numbers.
const SWITCH_VERSION: u32 = 6;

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
        if self.status().await?.cell_version < SWITCH_VERSION {
            return invalid(format!("a switch needs cell version {SWITCH_VERSION}; upgrade all replicas"));
        }
        let source = self.client_of(&mirror.cell).await?;
        self.introduce_to(&mirror.cell).await?;
        let hand_over = change(Verb::HandOver, &mirror.source, Some((&own.name, target)));
        let last = source.send_change(hand_over).await.map_err(|error| error.of_cell(&mirror.cell))?;
        let reversed = MirrorStatus::from_wire(last.mirror.unwrap_or_default());
        let take_over = async {
            if last.lock_delay_ms > 0 {
                self.runtime().run(async { sleep(CONFIRMATION_TIME).await }).await;
            }
            // The revision of a mirror that has stopped may be from another past.
            check_following(&self.wait_for_mirror(target, last.revision).await?)?;
            let delay_ms = source.send_change(naming(Verb::Confirm, &reversed)).await?.lock_delay_ms;
            self.send_change(ChangeRequest {
                lock_delay_ms: Some(delay_ms),
                ..naming(Verb::TakeOver, &mirror)
            })
            .await?;
            if delay_ms > 0 {
                let seconds = delay_ms.div_ceil(1_000);
                tracing::warn!(
                    "{target} grants no locks for {seconds} s, because a holder has not confirmed its loss"
                );
            }
            source.resume_reversed(&reversed).await
        };
        take_over.await.map_err(|error| Error::Unavailable {
            message: format!(
                "{error}; {} may be read-only in {}, so repeat the switch",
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
        match reversed {
            Some(waiting) if waiting.handed_over => {
                // It gets a revision once this cell has all its data.
                if waiting.revision.is_none() || other.has_only_copy(&waiting).await? {
                    return invalid(format!(
                        "the mirror at {target} was promoted or removed by hand, so the cell {cell} may have data that this \
                         one lacks; there, see `bramah mirror diff`, and discard it with `bramah mirror resume`"
                    ));
                }
                other.resume_reversed(&waiting).await.map(Some)
            }
            Some(running) if running.state != MirrorState::Copying => {
                check_following(&running).map(|()| Some(running))
            }
            reversed => Ok(reversed),
        }
    }

    /// If `target` is the source of an unfinished switch, makes that fail, and returns the id of the mirror to promote.
    /// Otherwise it returns 0.
    pub(super) async fn cancel_switch(&self, target: &Mirrored) -> Result<u64, Error> {
        let Some(own) = self.mirrors().await?.into_iter().find(|it| it.target == *target && it.handed_over)
        else {
            return Ok(0);
        };
        self.cell_map().await?;
        let listed = async {
            let other = self.client_of(&own.cell).await?;
            Ok::<_, Error>((other.mirrors().await?, other))
        };
        let (mirrors, other) = match listed.await {
            // As in any promotion, it is then for the operator to make sure that the other cell has stopped.
            Err(Error::Unavailable { .. } | Error::DeadlineExceeded { .. }) => return Ok(own.id),
            listed => listed?,
        };
        match mirrors.iter().find(|it| it.target == own.source) {
            // The new id invalidates a promotion that is under way.
            Some(mirror) => {
                other.send_change(naming(Verb::Pause, mirror)).await?;
                other.send_change(naming(Verb::Resync, mirror)).await?;
            }
            None if self.has_only_copy(&own).await? => {}
            None => {
                let MirrorStatus { cell, source, .. } = own;
                return invalid(format!(
                    "{source} is already writable in the cell {cell}; repeat `bramah mirror switch` there, and then switch back"
                ));
            }
        }
        Ok(own.id)
    }

    /// Whether the source has nothing of a mirror's data.
    async fn has_only_copy(&self, MirrorStatus { target, .. }: &MirrorStatus) -> Result<bool, Error> {
        let lacking = self.compare_mirror(target, None).await?.only_here;
        Ok(lacking > 0 && lacking >= self.preview_promotion(target).await?.size)
    }

    async fn resume_reversed(&self, mirror: &MirrorStatus) -> Result<MirrorStatus, Error> {
        let reply = self.send_change(naming(Verb::Resume, mirror)).await?;
        Ok(MirrorStatus::from_wire(reply.mirror.unwrap_or_default()))
    }

    pub(super) async fn client_of(&self, cell: &str) -> Result<Client, Error> {
        Ok(self.with_session(self.session_in(cell, self.until()).await?))
    }
}

fn naming(verb: Verb, mirror: &MirrorStatus) -> ChangeRequest {
    ChangeRequest { id: mirror.id, ..change(verb, &mirror.target, None) }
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
