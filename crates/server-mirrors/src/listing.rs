//! Shows mirrors to their readers, and lets these wait for a revision of the source.

use bramah_cell::internal::AwaitedEntries;
use bramah_machine::Principal;
use bramah_machine::internal::{Follower, followers, may_know};
use bramah_machine::mirror::{Mirror, Scope};
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::reports::warnings::mirror_status::Now;
use bramah_server_front::translate::{failure, invalid, unavailable};
use bramah_wire::mirrors::{self as wire, EndedMirrors, MirrorList, MirrorStatus};
use bramah_wire::v1::Failure;
use bramah_wire::v1::failure::Code;
use tokio::time::{Instant, sleep_until};

use crate::Mirrors;
use crate::messages;

impl Mirrors {
    pub(crate) async fn list_mirrors(
        &self,
        caller: &Identity,
        other_cell: &str,
        deadline: Instant,
    ) -> Result<MirrorList, Failure> {
        self.front.read_barrier_for(caller, deadline).await?;
        let view = self.front.cell.view();
        let mut visible: Vec<_> = view.mirrors_for(&caller.principal).collect();
        visible.sort_by_key(|mirror| &mirror.target);
        let ended = view.ended_mirrors(&caller.principal);
        let mut unlisted_holders = if view.is_fenced() { view.holders_in_doubt() } else { view.rivals() };
        unlisted_holders.retain(|cell| view.cell_map().cell(cell).is_none());
        Ok(MirrorList {
            mirrors: visible.into_iter().map(|mirror| self.mirror_status(mirror)).collect(),
            ended: ended.map(|all| EndedMirrors {
                mirrors: all.iter().map(|it| messages::ended(it, !view.has_any_of(&it.target))).collect(),
            }),
            has_taken_over: view.has_taken_over_from(other_cell),
            fenced: view.is_fenced(),
            unlisted_holders,
            rivals: view.rivals(),
            followers: followers(&view)
                .map(|Follower { cell, scopes, is_listed, .. }| {
                    let known = scopes.iter().filter(|scope| may_know(&view, &caller.principal, scope));
                    wire::Follower {
                        cell,
                        scopes: known.map(messages::wire_scope).collect(),
                        listed: is_listed,
                    }
                })
                .collect(),
        })
    }

    /// Waits until the mirror that contains `within` has a revision of its source.
    pub(crate) async fn wait_for_mirror(
        &self,
        caller: &Identity,
        within: Option<wire::Scope>,
        revision: u64,
        deadline: Instant,
    ) -> Result<MirrorStatus, Failure> {
        let within = messages::scope(within, self.front.cell.name())?;
        let mut entries = AwaitedEntries::of(&self.front.cell);
        self.front.read_barrier_for(caller, deadline).await?;
        loop {
            let mirror = self.mirror_around(&caller.principal, &within)?;
            if mirror.revision >= Some(revision) {
                return Ok(self.mirror_status(&mirror));
            }
            if mirror.is_stopped {
                return Err(invalid(&behind(&mirror, revision)));
            }
            tokio::select! {
                biased;
                () = sleep_until(deadline) => return Err(failure(Code::DeadlineExceeded, behind(&mirror, revision))),
                () = self.front.stopped() => return Err(unavailable("this replica is stopping; ask another one")),
                outage = self.front.until_outage(|outage| outage.is_lasting) => return Err(unavailable(outage.to_string())),
                () = entries.next() => {}
            }
        }
    }

    fn mirror_around(&self, principal: &Principal, within: &Scope) -> Result<Mirror, Failure> {
        let found = self.front.cell.read(|state| state.mirror_around(principal, within).cloned());
        found.ok_or_else(|| no_mirror(within))
    }

    pub(crate) fn mirror_status(&self, mirror: &Mirror) -> MirrorStatus {
        messages::status(
            mirror,
            Now {
                of_day_ms: self.front.sources.clock.now_ms(),
                of_cell_ms: self.front.cell.estimated_time_ms(),
            },
        )
    }
}

pub(crate) fn no_mirror(target: &Scope) -> Failure {
    failure(Code::NotFound, format!("there is no mirror at {target}; `bramah mirror list` shows the mirrors"))
}

fn behind(Mirror { cell, revision, trouble, .. }: &Mirror, wanted: u64) -> String {
    let has =
        revision.map_or("no copy yet".to_owned(), |has| format!("revision {has}, and not yet {wanted}"));
    format!("the mirror of the cell {cell} has {has}{}{trouble}", if trouble.is_empty() { "" } else { ": " })
}
