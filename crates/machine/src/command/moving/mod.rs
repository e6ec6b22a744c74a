//! `Move`: a step of the live move from etcd (guarantee V-6). `server-etcd/moving/mod.rs` draws the phases, and takes the steps.
//!
//! The *fence* closes etcd to its clients. A leader closes and lifts it outside the log, so each step is checked here against the
//! record as it is when the step is applied.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Tagged, Touches};
use crate::keyspace::Effects;
use crate::keyspace::changes::Change;
use crate::keyspace::link::{Link, Phase};
use crate::keyspace::move_cause::MoveCause;
use crate::names::scope::Scope;
use crate::results::outcome::Refusal;
use crate::state::State;

/// A step of the move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct Move {
    /// The [turn](Link::turn) for which the step is meant. The first one is random.
    pub turn: u64,
    /// What to do.
    pub step: MoveStep,
}

/// The order is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, missing_docs, reason = "part of the stored format")]
pub enum MoveStep {
    /// Closes an unused keyspace for the import from this etcd.
    Begin { addresses: Vec<String>, advertised: Vec<String>, cluster: u64, secret: Option<u128> },
    /// Enters a phase, if the keyspace equals etcd at the `revision`.
    Enter { phase: Phase, revision: Option<i64>, why: String },
    /// Repeats the revisions of etcd that follow `after`, up to one that must wait for another cell.
    Copy { after: i64, revisions: Vec<Vec<Change>> },
    /// Copies the times to live of leases, which are absent for those that have ended, and the compaction.
    Align { leases: Vec<(i64, Option<i64>)>, compacted: i64 },
    /// Records what the leader sees.
    Report { reached: i64, trouble: String },
    /// Records a comparison. An empty `difference` says that both sides were equal.
    Compared { revision: i64, difference: String },
    /// Records the revision of etcd's Auth after the fence was lifted.
    SetAuthRevision(u64),
    /// Removes the link, and leaves the keyspace to the cell.
    End,
    /// Confirms a keep-alive that etcd has answered during a switch, so that it holds whichever side takes charge.
    Renew { id: i64, ttl: i64 },
    /// Allows locks with this time to live. Only cell version 6 needs that.
    SetLockTtl(i64),
    /// Records the addresses that the members of etcd advertise now.
    SetMembers(Vec<String>),
    /// Records how long the next switch may delay keep-alives.
    SetPauses { bcrypt_cost: Option<u32>, shortest_ttl: i64 },
    /// Records the digest of the leader's password for the fence.
    SetFenceDigest(u64),
    /// From cell version 7 on, this takes the place of a step with a text.
    Because(MoveCause, Consequence),
}

/// What a cause leads to. The order is part of the durable format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "part of the stored format")]
pub enum Consequence {
    /// The move enters this phase.
    Enter(Phase),
    /// There is trouble, and etcd has reached this revision.
    Report(i64),
    /// The two sides differ.
    Differ,
}

impl Consequence {
    /// The step for a cell of this version.
    pub fn step(self, cause: Option<MoveCause>, version: u32) -> MoveStep {
        match cause.map(|cause| cause.in_version(version)) {
            None => self.with_text(String::new()),
            Some(MoveCause::Untyped(text)) => self.with_text(text),
            Some(cause) => MoveStep::Because(cause, self),
        }
    }

    fn with_text(self, text: String) -> MoveStep {
        match self {
            Consequence::Enter(phase) => MoveStep::Enter { phase, revision: None, why: text },
            Consequence::Report(reached) => MoveStep::Report { reached, trouble: text },
            Consequence::Differ => MoveStep::Compared { revision: 0, difference: text },
        }
    }
}

impl Tagged for Move {
    const TAG: u32 = 7;
    const MAY_BE_LARGE: bool = true;

    fn without_secret(mut self) -> Option<Self> {
        let MoveStep::Begin { secret, .. } = &mut self.step else { return None };
        *secret = None;
        Some(self)
    }
}

impl Definition for Move {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 6,
            sender: Sender::Replica,
            touches: Touches::Nothing,
            takes_long: self.may_take_long(),
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, effects, .. }: Context<'_>) -> Result<(), Refusal> {
        let Move { turn, step } = self;
        if let MoveStep::Begin { addresses, advertised, cluster, secret } = step {
            return state.begin_move(addresses, advertised, cluster, secret, turn);
        }
        // A phase can return, so a step names the turn, and not the phase:
        //
        // 1. A leader closes the fence, and its step into `Leading` is delayed.
        // 2. The next leader gives that switch up, and lifts the fence. Later another switch reaches `Switching`.
        // 3. The old step arrives before the fence is closed again. Both sides would take writes.
        let link = state.etcd_link().filter(|link| link.turn == turn).ok_or_else(overtaken)?;
        let mut link = Link::clone(link);
        let is_copy = link.phase.is_at_etcd();
        let revision_here = state.keyspace.store().revision();

        let (step, typed_cause) = match step {
            MoveStep::Because(cause, then) if state.rules.types_move_causes() => {
                (then.with_text(String::new()), Some(cause))
            }
            step => (step, None),
        };
        let cause = |text| typed_cause.or(MoveCause::of_text(text));
        match step {
            MoveStep::Enter { phase, revision, why } => {
                link = Link { why: cause(why), ..state.enter_phase(link, phase, revision)? }
            }
            // A step that is sent twice finds a later revision, and would repeat its changes. After a difference, the same changes
            // would give other results than they did in etcd.
            MoveStep::Copy { after, revisions }
                if is_copy && after == revision_here && link.difference.is_none() =>
            {
                return state.copy_revisions(revisions, effects);
            }
            MoveStep::Align { leases, compacted } if is_copy => {
                leases.into_iter().for_each(|(id, ttl)| state.keyspace.copy_lease(id, ttl, state.time_ms));
                // etcd may have compacted revisions that the copy has not reached yet.
                state.keyspace.store.compacted =
                    state.keyspace.store.compacted.max(compacted.min(revision_here));
            }
            MoveStep::Report { reached, trouble } => {
                link.reached = reached;
                link.trouble = cause(trouble);
            }
            // The first difference stays, so that no later comparison can allow a switch.
            MoveStep::Compared { .. } if link.difference.is_some() => {}
            MoveStep::Compared { revision, difference } => match cause(difference) {
                None => link.compared = revision,
                difference => link.difference = difference,
            },
            MoveStep::SetAuthRevision(revision) => link.auth_revision = revision,
            MoveStep::SetFenceDigest(digest) => link.fence_digest = Some(digest),
            MoveStep::SetMembers(advertised) => link.follow_members(advertised),
            MoveStep::SetPauses { bcrypt_cost, shortest_ttl } => {
                link.bcrypt_cost = bcrypt_cost;
                link.shortest_ttl = shortest_ttl;
            }
            MoveStep::SetLockTtl(ttl) => {
                link.lock_ttl = link.lock_ttl.max(ttl);
                match link.phase {
                    Phase::Restored => state.learn_lock_ttl(ttl),
                    _ => state.note_lock_ttl(ttl),
                }
            }
            // The copy needs no renewal, because all its leases begin anew if the cell takes charge.
            MoveStep::Renew { .. } if is_copy => return Ok(()),
            // etcd has renewed the lease during a switch back, which may still be given up. If the lease has ended here, the
            // client must not hear that it was renewed.
            MoveStep::Renew { id, ttl } => {
                let is_renewed = state.keyspace.repeat_renewal(id, ttl, &state.embargoes, state.time_ms);
                return is_renewed.then_some(()).ok_or_else(overtaken);
            }
            MoveStep::End => return state.end_move(link.phase),
            MoveStep::Begin { .. }
            | MoveStep::Copy { .. }
            | MoveStep::Align { .. }
            | MoveStep::Because(..) => return Err(overtaken()),
        }
        state.count_keyspace();
        state.set_etcd_link(Some(link));
        Ok(())
    }
}

impl Move {
    fn may_take_long(&self) -> bool {
        let MoveStep::Copy { revisions, .. } = &self.step else { return false };
        let is_one = |it: &Change| {
            matches!(it, Change::Put(..)) || matches!(it, Change::Delete(range) if range.is_key())
        };
        !revisions.iter().flatten().all(is_one)
    }
}

fn overtaken() -> Refusal {
    Refusal::invalid("the move has gone on meanwhile; see `bramah etcd status`")
}

impl State {
    /// Returns the record in the next phase. A step that changes the side in charge names the last revision of the other side.
    fn enter_phase(&mut self, mut link: Link, next: Phase, revision: Option<i64>) -> Result<Link, Refusal> {
        // If etcd stops at revision 900 and the copy is at 897, the cell would lose three writes and use their revisions again.
        let is_equal = |revision| revision == self.keyspace.store().revision() && link.difference.is_none();
        if !link.phase.may_become(next) || !revision.is_none_or(is_equal) {
            return Err(overtaken());
        }
        match (link.phase, next) {
            // Clients have renewed their leases in etcd, or could not renew them at all. The deadlines here are older, and would
            // end locks that their holders still trust.
            (_, Phase::Leading) => self.keyspace.leases.renew_all(self.time_ms),
            (Phase::Returning, Phase::Alone) if self.rules.renews_leases_on_return() => {
                self.keyspace.leases.renew_all(self.time_ms)
            }
            (_, Phase::Following) => link.lock_ttl = 0,
            (_, Phase::Discarded) => self.keyspace.clear(),
            _ => {}
        }
        Ok(Link { reached: revision.unwrap_or(link.reached), ..link.entered(next) })
    }

    /// Removes the record, after which the keyspace takes writes like that of any cell.
    fn end_move(&mut self, phase: Phase) -> Result<(), Refusal> {
        match phase {
            // etcd takes writes, or may do so in a moment. Both sides would then grant locks.
            Phase::Copying
            | Phase::Following
            | Phase::Preparing
            | Phase::Switching
            | Phase::Draining
            | Phase::Opening
            | Phase::Unfenced => {
                return Err(overtaken());
            }
            Phase::Leading | Phase::Alone => {}
            // An operator has decided for a keyspace that served nobody, so its clients could not renew their leases.
            Phase::Restored | Phase::Discarded | Phase::Returning => {
                if phase == Phase::Returning && self.is_version_6() {
                    self.await_leases(Bytes::new(), self.time_ms);
                }
                self.keyspace.leases.renew_all(self.time_ms);
            }
        }
        self.set_etcd_link(None);
        Ok(())
    }

    fn begin_move(
        &mut self,
        addresses: Vec<String>,
        advertised: Vec<String>,
        cluster: u64,
        secret: Option<u128>,
        turn: u64,
    ) -> Result<(), Refusal> {
        let is_new = [1, self.tree.first_generation as i64].contains(&self.keyspace.store().revision());
        let refusal = match self.move_phase() {
            _ if self.keyspace.is_importing() => "an import is under way; an interrupted one ends after 30 s",
            Some(phase) if !phase.is_emptied() => {
                "the cell is linked with an etcd already; see `bramah etcd status`"
            }
            _ if self.mirrors().any(|it| matches!(it.target, Scope::Keys(_))) => {
                "the cell has a mirror of keys; remove it first"
            }
            _ if !is_new || self.keyspace.bytes() > 0 => {
                "the keyspace has been used; follow etcd with a new cell"
            }
            _ => {
                let (why, trouble, difference) = Default::default();
                let phase = Phase::Copying;
                let link = Link {
                    addresses,
                    cluster,
                    phase,
                    turn,
                    auth_revision: 0,
                    why,
                    reached: 0,
                    trouble,
                    compared: 0,
                    difference,
                    lock_ttl: 0,
                    advertised,
                    id: turn,
                    bcrypt_cost: None,
                    shortest_ttl: 0,
                    secret,
                    fence_digest: None,
                };
                self.set_etcd_link(Some(link));
                return Ok(());
            }
        };
        Err(Refusal::invalid(refusal))
    }

    fn copy_revisions(&mut self, revisions: Vec<Vec<Change>>, effects: &mut Effects) -> Result<(), Refusal> {
        let puts = revisions.iter().flatten().filter(|it| matches!(it, Change::Put(..)));
        let growth: u64 = puts.map(Change::bytes).sum();
        if growth > self.keyspace_quota().saturating_sub(self.keyspace.bytes()) {
            return Err(Refusal::invalid(
                "the keyspace is full; give the replicas more memory, or raise the quota of /",
            ));
        }
        for (done, changes) in revisions.into_iter().enumerate() {
            // etcd knows of no embargo, and ends a holder's lease by itself. But the next waiter learns of its turn from its watch,
            // which this copy serves. Holding the revision back thus withholds a lock that another cell may grant (guarantee M-4).
            if changes.iter().any(|it| self.keyspace.passes_on_lock(it, &self.embargoes)) {
                if done > 0 {
                    break;
                }
                return Err(Refusal::invalid(
                    "the next revision passes on a lock that another cell may grant; see `bramah status`",
                ));
            }
            self.keyspace.repeat(changes, self.time_ms, &mut effects.events);
        }
        self.count_keyspace();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
