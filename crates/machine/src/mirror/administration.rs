//! Adds, pauses, promotes and removes mirrors, and turns data into one.

use super::command::{Action, MirrorCommand};
use super::ended::End;
use super::item::{Difference, Item, malformed, range_of};
use super::source::Summary;
use super::{MAX_MIRRORS, MAX_SCOPE_BYTES};
use crate::cells::embargoes::HISTORY_DELAY_MS;
use crate::cells::map::is_always_own;
use crate::cells::mirrors::{Mirror, Pause};
use crate::command::definition::Sender;
use crate::keyspace::{Effects, KeyRange};
use crate::names::path::Path;
use crate::names::principal::{ACL_DIRECTORY, Principal, Right};
use crate::names::scope::Scope;
use crate::planted::{self, Bug};
use crate::results::notice::Cause;
use crate::results::outcome::Refusal;
use crate::results::rejection::Rejection;
use crate::results::reply::{MirrorEnd, Reply};
use crate::sessions::handle::Place;
use crate::state::State;
use crate::tree::event::Event;
use crate::tree::node::{Kind, NewNode};
use crate::tree::quota::Usage;

/// No honest source comes near this revision, and counting on from it cannot overflow.
const MAX_SOURCE_REVISION: u64 = 1 << 60;

#[doc(hidden)]
impl State {
    pub(crate) fn apply_to_mirror(
        &mut self,
        MirrorCommand { id, target, action }: MirrorCommand,
        principal: &Principal,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Result<Reply, Rejection> {
        if matches!(target, Scope::Keys(_)) && self.etcd_link().is_some() {
            return Err(
                Refusal::invalid("keys cannot be mirrored into a cell during its move from etcd; end that with `bramah etcd finish`").into()
            );
        }
        match (self.mirror(id).cloned(), action) {
            (_, Action::Declared { cell, history, holder, yielded, disputed, proves_rollback, lock_ttl }) => {
                self.hear_holder(&cell, holder);
                self.learn_of_past(proves_rollback, lock_ttl);
                let revision = self.keyspace.store().revision();
                disputed.iter().for_each(|scope| self.end_locks_in(scope, events));
                self.give_up((&cell, history), yielded, events, effects);
                if self.keyspace.store().revision() != revision {
                    self.part_from_etcd();
                }
            }
            (_, Action::ForgetLeases) if self.is_version_6() => self.forget_leases(),
            (_, Action::ForgetLeases) => {
                self.embargoes.shorten_on_keys(self.time_ms.saturating_add(HISTORY_DELAY_MS))
            }
            (None, Action::Add { cell, source, summary, now_ms }) => {
                let new = Mirror::new(id, target, cell, source, summary.history);
                let upstream = summary.upstream.clone();
                let mirror = Mirror { current_ms: now_ms, upstream, ..new };
                self.add_mirror(mirror, &summary, principal, events)?;
            }
            (None, Action::HandOver { cell, source, summary, now_ms, pause }) => {
                let mirror =
                    Mirror { current_ms: now_ms, ..Mirror::new(id, target, cell, source, summary.history) };
                self.hand_over(paused(mirror, pause), &summary, events, effects)?;
            }
            (Some(mirror), action) if mirror.target == target => match action {
                Action::Promote | Action::TakeOver { .. }
                    if mirror.revision.is_none() && self.items(&target).is_empty() =>
                {
                    return Err(Refusal::invalid("the mirror has no copy yet; remove it instead").into());
                }
                Action::Promote => return self.end_mirror(&mirror, Item::is_ephemeral, events, effects),
                Action::TakeOver { now_ms, lock_delay_ms, end } => {
                    let reply = self.take_over(&mirror, now_ms, lock_delay_ms, end, events, effects)?;
                    self.record_end(mirror, end);
                    return Ok(reply);
                }
                Action::Pause => self.pause_mirror(mirror, Pause::Operator),
                Action::Confirm if mirror.is_handed_over() => {
                    self.save_mirror(Mirror { revision: Some(0), ..mirror });
                }
                Action::Resume if mirror.pause.is_some() => {
                    if let (Scope::Keys(prefix), None | Some(0)) = (&target, mirror.revision) {
                        self.keyspace.dismiss_waiters(&range_of(prefix));
                        self.count_keyspace();
                    }
                    self.save_mirror(Mirror {
                        trouble: String::new(),
                        is_stopped: false,
                        pause: None,
                        ..mirror
                    });
                }
                Action::Remove => {
                    let reply = self.end_mirror(&mirror, |_| true, events, effects)?;
                    self.record_end(mirror, End::Removal);
                    return Ok(reply);
                }
                Action::Resync { id, history } if mirror.is_stopped && self.mirror(id).is_none() => {
                    self.forget_mirror(mirror.id);
                    let Mirror { cell, source, current_ms, upstream, own_until, .. } = mirror;
                    self.save_mirror(Mirror {
                        current_ms,
                        upstream,
                        own_until,
                        ..Mirror::new(id, target, cell, source, history)
                    });
                }
                action => self.advance_mirror(mirror, action, events, effects)?,
            },
            _ => return Err(Rejection::MirrorOvertaken),
        }
        Ok(Reply::DONE)
    }

    /// Refuses a principal that does not administer the cell, and for keys, also the keyspace.
    pub fn permit_managing_mirror(&self, principal: &Principal, target: &Scope) -> Result<(), Refusal> {
        self.permissions(principal).permit_administration()?;
        match target {
            Scope::Keys(_) if self.permit_import(principal, None).is_err() => Err(Refusal::NotPermitted {
                path: Path::root(),
                principal: principal.clone(),
                right: Right::Write,
                acl: crate::keyspace::ACL.into(),
            }),
            _ => Ok(()),
        }
    }

    /// How many nodes or keys a mirror has, and how many of them a promotion would delete. This reads all of them.
    pub fn count_mirror(&self, target: &Scope) -> (u64, u64) {
        let items = self.items(target);
        let stay = matches!(target, Scope::Keys(_)) && self.rules.mirrors_leases();
        (items.len() as u64, items.iter().filter(|item| item.is_ephemeral() && !stay).count() as u64)
    }

    /// How many nodes or keys a promotion would delete. This reads the whole mirror.
    pub fn ephemeral_in_mirror(&self, mirror: &Mirror) -> u64 {
        self.count_mirror(&mirror.target).1
    }

    /// Whether a key, at this revision, belongs to a lease that a switch has ended. A client that waits for its deletion may be in
    /// the queue of a lock that is now granted in another cell, so it must not be told.
    pub fn is_left_by_switch(&self, range: &KeyRange, revision: i64) -> bool {
        let store = self.keyspace.store();
        let revision =
            if revision > 0 { revision.clamp(store.compacted(), store.revision()) } else { store.revision() };
        let mirror = self
            .mirrors()
            .find(|it| matches!(&it.target, Scope::Keys(prefix) if range.start.starts_with(prefix)));
        mirror.filter(|_| range.is_key()).is_some_and(|mirror| {
            store
                .scan(range, revision)
                .flatten()
                .any(|key| key.lease != 0 && key.revision <= mirror.own_until)
        })
    }

    /// For a restored cell.
    pub(crate) fn pause_mirrors(&mut self) {
        let paused = self.mirrors().filter(|_| !planted::is(Bug::RestoreResumesMirrors));
        for mirror in paused.cloned().collect::<Vec<_>>() {
            self.pause_mirror(mirror, Pause::Restore);
        }
    }

    /// Makes data a paused mirror if it has become a mirror later than this state. After a switch, it would otherwise be writable
    /// in two cells.
    pub(crate) fn pause_later_mirrors(&mut self, later: &[Mirror]) {
        for Mirror { id, target, cell, source, history, .. } in later.iter().cloned() {
            let is_free = match &target {
                Scope::Tree(top) => self.check_place(top).is_ok(),
                Scope::Keys(_) => true,
            };
            let is_used = self.rules.switches_mirrors() && !self.items(&target).is_empty();
            let mirror =
                Mirror { current_ms: self.time_ms, ..Mirror::new(id, target, cell, source, history) };
            if is_free && is_used && matches!(self.check_new_mirror(&mirror), Ok(None)) {
                self.pause_mirror(mirror, Pause::Restore);
            }
        }
    }

    /// A mirror that has stopped keeps its reason.
    fn pause_mirror(&mut self, mirror: Mirror, pause: Pause) {
        if !mirror.is_stopped {
            self.save_mirror(paused(mirror, pause));
        }
    }

    /// Begins a new history for the data of a mirror, as a restore does for a whole cell (guarantee I-4).
    fn take_over(
        &mut self,
        mirror: &Mirror,
        now_ms: u64,
        lock_delay_ms: Option<u64>,
        end: End,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Result<Reply, Rejection> {
        let is_tree = matches!(mirror.target, Scope::Tree(_));
        let reply = self.end_mirror(mirror, |item| is_tree && item.is_ephemeral(), events, effects)?;
        let seen = mirror.highest_revision().min(MAX_SOURCE_REVISION);
        let lowest = if self.is_version_6() { self.highest_count() + 2 } else { self.next_free_count() };
        let count = self.count_after(seen, now_ms.max(self.time_ms)).max(lowest);
        let count = if planted::is(Bug::PromotionKeepsNumbers) { lowest } else { count };
        let lock_delay_ms = if planted::is(Bug::PromotionGrantsLocks) { Some(0) } else { lock_delay_ms };
        match &mirror.target {
            Scope::Tree(top) => self.continue_tree_at(top, count),
            Scope::Keys(prefix) => {
                self.keyspace.take_over(&range_of(prefix), count as i64, self.time_ms);
                self.count_keyspace();
            }
        }
        let cause = if end == End::Switch { Cause::Switch } else { Cause::Promotion };
        if self.is_version_6() {
            self.delay_taken_over(&mirror.target, &mirror.cell, &cause, lock_delay_ms);
            return Ok(reply);
        }
        self.withhold(mirror.target.clone(), cause, lock_delay_ms);
        // Each cell keeps its own registry, so the promotion of a copy takes no lock over.
        if let Scope::Tree(top) = &mirror.target
            && !is_always_own(top)
        {
            if !planted::is(Bug::TakeOverKeepsInstances) {
                self.renumber(top, count);
            }
            self.record_move(top, end != End::Promotion && mirror.source == mirror.target);
        }
        Ok(reply)
    }

    /// The same as [`Action::HandOver`] for [`Pause::Rejoin`], without having asked the source.
    pub(super) fn rejoin(
        &mut self,
        mirror: Mirror,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        if self.mirror(mirror.id).is_some() {
            return Err(malformed());
        }
        let mirror = Mirror { current_ms: self.time_ms, ..mirror };
        self.hand_over(paused(mirror, Pause::Rejoin), &Summary::default(), events, effects)
    }

    /// Makes data read-only, and takes its locks and leases from their holders. Repeating it gives the mirror a new
    /// id, so that an earlier cancellation fails.
    fn hand_over(
        &mut self,
        mut mirror: Mirror,
        summary: &Summary,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let is_third = |it: &&Mirror| it.target.overlaps(&mirror.target) && it.cell != mirror.cell;
        if let Some(Mirror { target, cell, .. }) = self.mirrors().find(is_third) {
            return Err(Refusal::invalid(format!(
                "{target} is itself a mirror of the cell {cell}, and only writable data can be switched"
            )));
        }
        if let Some(same) = self.check_new_mirror(&mirror)? {
            if same.revision > Some(0) || !mirror.is_handed_over() {
                return Err(Refusal::invalid(format!(
                    "{} is already a mirror of {}",
                    mirror.target, mirror.cell
                )));
            }
            self.forget_mirror(same.id);
            self.save_mirror(paused(Mirror { id: mirror.id, ..same }, Pause::Switch));
            return Ok(());
        }
        if summary.is_guarded {
            self.check_protected(&mirror.target)?;
        }
        match (&mirror.source, &mirror.target) {
            (Scope::Tree(_), Scope::Tree(top)) if is_always_own(top) => {
                return Err(Refusal::invalid(format!(
                    "{top} cannot be switched, because each cell keeps its own registry; use `bramah mirror promote`"
                )));
            }
            (Scope::Tree(_), Scope::Tree(top)) => {
                self.check_place(top)?;
                self.evict_holders(top, events);
            }
            (Scope::Keys(_), Scope::Keys(prefix)) if !self.keyspace.is_importing() => {
                self.keyspace.hand_over(&range_of(prefix), self.time_ms, &mut effects.events);
                self.count_keyspace();
                mirror.own_until = self.keyspace.store().revision();
            }
            _ => return Err(malformed()),
        }
        self.save_mirror(mirror);
        Ok(())
    }

    /// Closes the handles in a subtree that hold or await a lock, or keep an ephemeral node.
    pub(super) fn evict_holders(&mut self, top: &Path, events: &mut Vec<Event>) {
        let is_ephemeral = |path| self.node(path).is_some_and(|node| node.ephemeral.is_some());
        let is_within = |path: &Path| (path == top || path.is_below(top)) && !is_always_own(path);
        let within = self.handles.table.iter().filter(|(_, it)| is_within(&it.path));
        let evicted = within.filter(|(_, it)| it.place != Place::Apart || is_ephemeral(&it.path));
        let mut evicted: Vec<_> =
            evicted.map(|(who, it)| (matches!(it.place, Place::Holding { .. }), *who)).collect();
        // Waiters first, so that none of them gets a lock.
        evicted.sort_unstable();
        evicted.into_iter().for_each(|(_, who)| self.revoke_handle(who, events));
        let left = self.subtree(top).filter(|(path, node)| node.ephemeral.is_some() && !is_always_own(path));
        for path in left.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
            match self.tree.node_mut(&path) {
                Some(node) if matches!(node.kind, Kind::Directory { .. }) => node.ephemeral = None,
                _ => _ = self.remove_node(path, events),
            }
        }
    }

    /// Returns the same mirror, if that exists.
    fn check_new_mirror(&self, mirror: &Mirror) -> Result<Option<Mirror>, Refusal> {
        let Mirror { target, source, cell, history, .. } = mirror;
        let refuse = |why: String| Err(Refusal::invalid(why));
        match self.mirrors().find(|other| other.target.overlaps(target)) {
            Some(other) if (&other.target, &other.source, &other.cell) == (target, source, cell) => {
                return Ok(Some(other.clone()));
            }
            Some(other) => return refuse(format!("{target} overlaps the mirror at {}", other.target)),
            None if self.mirrors().count() >= MAX_MIRRORS => {
                return refuse(format!("a cell can have at most {MAX_MIRRORS} mirrors"));
            }
            None if *history == self.history.id => {
                return refuse("a cell cannot mirror itself".into());
            }
            None => {}
        }
        if [target.as_bytes(), source.as_bytes(), cell.as_bytes()].iter().any(|it| it.len() > MAX_SCOPE_BYTES)
        {
            return refuse(format!(
                "the path or prefix of a mirror can have at most {MAX_SCOPE_BYTES} bytes"
            ));
        }
        Ok(None)
    }

    fn add_mirror(
        &mut self,
        mirror: Mirror,
        summary: &Summary,
        principal: &Principal,
        events: &mut Vec<Event>,
    ) -> Result<(), Refusal> {
        let Mirror { target, source, .. } = &mirror;
        let refuse = |why: String| Err(Refusal::invalid(why));
        if self.check_new_mirror(&mirror)?.is_some() {
            return Ok(());
        }
        let bytes = summary.name_bytes.saturating_add(summary.content_bytes);
        self.check_step_size(summary.items, bytes)?;
        self.check_upstream(target, &summary.upstream)?;
        if summary.is_guarded {
            self.check_protected(target)?;
        }
        match (source, target) {
            (Scope::Tree(_), Scope::Tree(top)) => {
                self.check_empty_place(top, principal)?;
                let usage = Usage { nodes: summary.items, bytes: summary.content_bytes };
                self.atomically(events, |state, events| state.prepare_place(top, usage, events))?;
            }
            (Scope::Keys(_), Scope::Keys(prefix)) => {
                if self.has_any_of(target) || self.keyspace.is_importing() {
                    return refuse(format!(
                        "{target} has keys in this cell; delete them, or use another prefix"
                    ));
                }
                self.check_room_for_keys(prefix, (summary.items, bytes), std::iter::empty())?;
            }
            _ => return refuse("nodes cannot be mirrored as keys, nor keys as nodes".into()),
        }
        self.save_mirror(mirror);
        Ok(())
    }

    fn check_place(&self, top: &Path) -> Result<(), Refusal> {
        let upwards = || std::iter::successors(Some(top.clone()), Path::parent);
        if top.is_root() || top.is_internal() || upwards().any(|at| at.as_str() == ACL_DIRECTORY) {
            return refuse_place(top, "it holds this cell's own configuration; choose another path");
        }
        if self.overlaps_mount(top) {
            return refuse_place(top, "it overlaps a mount");
        }
        if upwards().any(|at| self.node(&at).is_some_and(|node| node.ephemeral.is_some())) {
            return refuse_place(top, "it is in an ephemeral directory");
        }
        Ok(())
    }

    fn check_empty_place(&self, top: &Path, principal: &Principal) -> Result<(), Refusal> {
        self.check_place(top)?;
        self.permissions(principal).permit_sender(Sender::Writer(top))?;
        if self.node(top).is_some_and(|node| node.kind != Kind::Directory { children: 0 }) {
            return refuse_place(
                top,
                "it exists, and is not an empty directory; delete it, or choose another path",
            );
        }
        if self.lock(top).is_some() { refuse_place(top, "its lock is in use") } else { Ok(()) }
    }

    /// Creates the directories above a new mirror, and checks that it will fit.
    fn prepare_place(&mut self, top: &Path, usage: Usage, events: &mut Vec<Event>) -> Result<(), Refusal> {
        let directory = Kind::Directory { children: 0 };
        let acl = self.node(top).map(|node| node.acl.clone());
        let present = Usage { nodes: acl.is_some().into(), bytes: 0 };
        if acl.is_some() {
            // A new instance, so that no handle can write to it.
            let quota = self.quota(top)?;
            self.remove_node(top.clone(), events);
            self.tree.create(top.clone(), directory, false, NewNode { acl, ..NewNode::default() }, events)?;
            self.tree.set_quota(top.clone(), quota)?;
        } else if let Some(parent) = self.tree.ancestors(top, true)?.1.pop() {
            self.tree.create(parent, directory, true, NewNode::default(), events)?;
        }
        self.check_room_at(top, present, usage)
    }

    fn end_mirror(
        &mut self,
        mirror: &Mirror,
        is_deleted: impl Fn(&Item) -> bool,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Result<Reply, Rejection> {
        let deleted = self.items(&mirror.target).into_iter().filter(is_deleted);
        let deletions =
            Difference::new(deleted.map(|item| Item { content: None, ..item }).collect(), Vec::new());
        let end = MirrorEnd { deleted: deletions.items.len() as u64, revision: mirror.revision.unwrap_or(0) };
        self.write_items(&mirror.target, deletions.items, events, effects)?;
        self.forget_mirror(mirror.id);
        self.end_disputes(&mirror.target);
        Ok(Reply::MirrorEnded(end))
    }
}

fn paused(mirror: Mirror, pause: Pause) -> Mirror {
    let trouble = match pause {
        Pause::Operator => "an operator has paused it; continue with `bramah mirror resume`".to_owned(),
        Pause::Restore => {
            "it is paused, because this cell was restored; continue with `bramah mirror resume`".to_owned()
        }
        Pause::Rejoin => format!(
            "the cell {} has taken it over while this cell was lost or went back; see `bramah mirror diff`, and then discard the \
             data here with `bramah mirror resume`, or keep it with `bramah mirror promote`",
            mirror.cell
        ),
        Pause::Switch => format!(
            "it is being switched to the cell {}; repeat `bramah mirror switch` there if that has failed",
            mirror.cell
        ),
    };
    Mirror { trouble, is_stopped: true, pause: Some(pause), ..mirror }
}

fn refuse_place(top: &Path, why: &str) -> Result<(), Refusal> {
    Err(Refusal::invalid(format!("{} cannot be a mirror: {why}", top.abridged())))
}
