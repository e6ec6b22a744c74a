//! Ends a move, unless that would drop the newer data or leave both sides writable.

use bramah_etcd::Status;
use bramah_etcd::moving::fence::{self, Reliance};
use bramah_etcd::moving::{Standing, clean_up, standing};
use bramah_machine::internal::moving::{Link, MoveStep, Phase};
use bramah_server_front::etcd::CALL_LIMIT;
use tokio::time::timeout;

use super::record::{explained, refusal};
use crate::service::Etcd;

/// Only a restore keeps etcd's later locks and revisions from being given out again.
const KEEP_UNFENCED: &str = "the fence of etcd was lifted; run `bramah etcd finish --discard`, or stop etcd and restore a backup of the cell";

/// The refusal of an order that does not suit the phase.
pub(super) fn wrong_state(link: &Link) -> Status {
    refusal(match link.phase {
        Phase::Copying | Phase::Discarded => {
            "the cell has no copy of etcd; run `bramah etcd follow`".to_owned()
        }
        Phase::Alone => format!(
            "the standby has ended, because {}; go back with a snapshot, or run `bramah etcd finish`",
            link.why.as_ref().map(ToString::to_string).unwrap_or_default()
        ),
        Phase::Unfenced => KEEP_UNFENCED.to_owned(),
        Phase::Restored => {
            "the keyspace is closed; run `bramah etcd finish`, with --discard if etcd is in charge".to_owned()
        }
        Phase::Following if link.is_stale() => {
            "etcd is in charge, but the copy does not follow it; if etcd is lost, keep the copy by restoring a backup of the cell; see `bramah etcd status`".to_owned()
        }
        Phase::Following => "etcd is in charge; run `bramah etcd switch` first, or give --discard".to_owned(),
        Phase::Leading => "the cell is in charge; run `bramah etcd switch --back` first".to_owned(),
        Phase::Returning => {
            "the cell has restarted, and has not reached etcd yet; see `bramah etcd status`".to_owned()
        }
        _ => "a switch is under way; see `bramah etcd status`".to_owned(),
    })
}

/// What etcd shows.
struct Seen {
    revision: i64,
    fence: Option<Reliance>,
    standing: Standing,
}

impl Etcd {
    pub(super) async fn finish(&self, link: Option<&Link>, discard: bool, force: bool) -> Result<(), Status> {
        use Phase::{Alone, Copying, Discarded, Following, Leading, Restored, Returning, Unfenced};
        let Some(link) = link else {
            let nothing = "the cell is not linked with an etcd, so nothing was discarded";
            return if discard { Err(refusal(nothing)) } else { Ok(()) };
        };
        match (link.phase, discard) {
            (Discarded, true) => Ok(()),
            (Discarded, false) => self.take_step(link.turn, MoveStep::End).await,
            (Copying, true) => self.enter(link.turn, Discarded, None).await,
            (Following | Restored | Unfenced, true) => self.discard(link, force).await,
            (Leading | Alone | Restored | Returning, false) => self.keep(link, force).await,
            _ => Err(wrong_state(link)),
        }
    }

    /// `None` if etcd does not answer, and the operator has vouched for it.
    async fn look_at_etcd(&self, force: bool) -> Result<Option<Seen>, Status> {
        let look = async {
            let etcd = self.connections().await?;
            Ok(Seen {
                revision: self.revision_of_etcd(&etcd).await?,
                fence: fence::reliance(&etcd.inside).await?,
                standing: standing(&etcd.inside, etcd.id).await?,
            })
        };
        match timeout(CALL_LIMIT, look).await.unwrap_or(Err(Status::TIMED_OUT)) {
            Err(why) if !force => Err(refusal(format_args!(
                "etcd cannot be asked: {}; give --force only if it will never run again",
                explained(&why)
            ))),
            result => Ok(result.ok()),
        }
    }

    async fn discard(&self, link: &Link, force: bool) -> Result<(), Status> {
        let known = if link.phase == Phase::Following { self.revision() } else { link.reached };
        match self.look_at_etcd(force).await? {
            Some(Seen { fence: Some(_), standing, .. })
                if link.phase == Phase::Restored && standing.is_own() =>
            {
                Err(refusal(
                    "etcd is fenced; run `bramah etcd unfence` first, or leave out --discard to keep the data of the cell",
                ))
            }
            Some(Seen { revision, .. }) if revision < known && !force => Err(refusal(format_args!(
                "etcd is at revision {revision}, so only the cell has those up to {known}; save a backup, and give --force to drop them"
            ))),
            // The original of a restored cell may still need its user, and a fence needs its owner.
            Some(Seen { fence: None, .. }) if link.phase != Phase::Restored => {
                clean_up(&self.connections().await?.inside, link.id).await?;
                self.enter(link.turn, Phase::Discarded, None).await
            }
            _ => self.enter(link.turn, Phase::Discarded, None).await,
        }
    }

    async fn keep(&self, link: &Link, force: bool) -> Result<(), Status> {
        let is_restored = link.phase == Phase::Restored;
        let seen = self.look_at_etcd(force).await?;
        match seen {
            Some(Seen { standing: Standing::Foreign, .. }) => {
                return Err(refusal(
                    "another cell has switched from this etcd; run `bramah etcd finish --discard`",
                ));
            }
            Some(Seen { standing: Standing::Abandoned, .. }) if !is_restored => {
                return Err(refusal(KEEP_UNFENCED));
            }
            Some(Seen { standing: Standing::Open | Standing::Abandoned, .. }) => {
                return Err(refusal(
                    "etcd runs without a fence, or its fence is being lifted, so both sides would accept writes; stop it first",
                ));
            }
            Some(Seen { revision, .. }) if is_restored && revision > link.reached && !force => {
                return Err(refusal(format_args!(
                    "etcd is at revision {revision}, and the backup at {}; to keep the later ones, run `bramah etcd unfence` and add --discard, or give --force to drop them",
                    link.reached
                )));
            }
            Some(Seen { standing: Standing::Closed(known), .. }) => {
                let finished = Reliance { lock_ttl: Reliance::UNBOUNDED, ..Reliance::default() };
                fence::extend(&self.connections().await?.inside, &known, &finished).await?;
            }
            Some(Seen { standing: Standing::Blocked, .. }) | None => {}
        }
        self.take_step(link.turn, MoveStep::End).await
    }
}
