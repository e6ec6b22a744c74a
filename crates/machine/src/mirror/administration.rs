//! Adds, promotes and removes mirrors.

use super::command::{Action, MirrorCommand};
use super::item::{Difference, Item, check_size, range_of};
use super::source::Summary;
use super::{MAX_MIRRORS, MAX_SCOPE_BYTES};
use crate::acl::ACL_DIRECTORY;
use crate::failure::Failure;
use crate::keyspace::Effects;
use crate::mirror_table::{Mirror, Scope};
use crate::node::NewNode;
use crate::reply::{MirrorEnd, Reply};
use crate::{Command, CreateDirectory, Event, Kind, Path, Principal, Refusal, Right, State, Usage};

#[doc(hidden)]
impl State {
    pub(crate) fn apply_to_mirror(
        &mut self,
        MirrorCommand { id, target, action }: MirrorCommand,
        principal: &Principal,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Result<Reply, Failure> {
        match (self.mirror(id).cloned(), action) {
            (None, Action::Add { cell, source, summary, now_ms }) => {
                let mirror = Mirror {
                    id,
                    target,
                    cell,
                    source,
                    history: summary.history,
                    revision: None,
                    current_ms: now_ms,
                    upstream: summary.upstream.clone(),
                    trouble: String::new(),
                    is_stopped: false,
                };
                self.add_mirror(mirror, &summary, principal, events)?;
            }
            (Some(mirror), action) if mirror.target == target => match action {
                Action::Promote if mirror.revision.is_none() && self.items(&target).is_empty() => {
                    return Err(Refusal::invalid("the mirror has no copy yet; remove it instead").into());
                }
                Action::Promote => return self.end_mirror(&mirror, Item::is_ephemeral, events, effects),
                Action::Remove => return self.end_mirror(&mirror, |_| true, events, effects),
                Action::Resync { id, history } if mirror.is_stopped && self.mirror(id).is_none() => {
                    self.forget_mirror(mirror.id);
                    let trouble = String::new();
                    self.save_mirror(Mirror {
                        id,
                        history,
                        revision: None,
                        trouble,
                        is_stopped: false,
                        ..mirror
                    });
                }
                action => self.advance_mirror(mirror, action, events, effects)?,
            },
            _ => return Err(Failure::MirrorOvertaken),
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

    /// How many nodes or keys a promotion would delete. This reads the whole mirror.
    pub fn ephemeral_in_mirror(&self, mirror: &Mirror) -> u64 {
        self.items(&mirror.target).iter().filter(|item| item.is_ephemeral()).count() as u64
    }

    fn add_mirror(
        &mut self,
        mirror: Mirror,
        summary: &Summary,
        principal: &Principal,
        events: &mut Vec<Event>,
    ) -> Result<(), Refusal> {
        let Mirror { target, source, cell, .. } = &mirror;
        let refuse = |why: String| Err(Refusal::invalid(why));
        match self.mirrors().find(|other| other.target.overlaps(target)) {
            Some(other) if (&other.target, &other.source, &other.cell) == (target, source, cell) => {
                return Ok(());
            }
            Some(other) => return refuse(format!("{target} overlaps the mirror at {}", other.target)),
            None if self.mirrors().count() >= MAX_MIRRORS => {
                return refuse(format!("a cell can have at most {MAX_MIRRORS} mirrors"));
            }
            None if summary.history == self.history.id => {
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
        let bytes = summary.name_bytes.saturating_add(summary.content_bytes);
        check_size(summary.items, bytes)?;
        self.check_upstream(target, &summary.upstream)?;
        if summary.is_guarded {
            self.check_protected(target)?;
        }
        match (source, target) {
            (Scope::Tree(_), Scope::Tree(top)) => {
                self.check_place(top, principal)?;
                let usage = Usage { nodes: summary.items, bytes: summary.content_bytes };
                self.atomically(events, |state, events| state.prepare_place(top, usage, events))?;
            }
            (Scope::Keys(_), Scope::Keys(prefix)) => {
                let store = self.keyspace.store();
                let is_used = store.scan(&range_of(prefix), store.revision()).flatten().next().is_some();
                if is_used || self.keyspace.is_importing() {
                    return refuse(format!(
                        "{target} has keys in this cell; delete them, or use another prefix"
                    ));
                }
                self.check_room_for_keys(prefix, summary.items, bytes)?;
            }
            _ => return refuse("nodes cannot be mirrored as keys, nor keys as nodes".into()),
        }
        self.save_mirror(mirror);
        Ok(())
    }

    fn check_place(&self, top: &Path, principal: &Principal) -> Result<(), Refusal> {
        let refuse =
            |why: &str| Err(Refusal::invalid(format!("{} cannot be a mirror: {why}", top.abridged())));
        let upwards = || std::iter::successors(Some(top.clone()), Path::parent);
        if top.is_root() || top.is_internal() || upwards().any(|at| at.as_str() == ACL_DIRECTORY) {
            return refuse("it holds this cell's own configuration; choose another path");
        }
        if self.overlaps_mount(top) {
            return refuse("it overlaps a mount");
        }
        let creation = Command::CreateDirectory(CreateDirectory { path: top.clone(), parents: true });
        self.permissions(principal).permit_command(&creation)?;
        if self.node(top).is_some_and(|node| node.kind != Kind::Directory { children: 0 }) {
            return refuse("it exists, and is not an empty directory; delete it, or choose another path");
        }
        if upwards().any(|at| self.node(&at).is_some_and(|node| node.ephemeral.is_some())) {
            return refuse("it is in an ephemeral directory");
        }
        if self.lock(top).is_some() { refuse("its lock is in use") } else { Ok(()) }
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
    ) -> Result<Reply, Failure> {
        let deleted = self.items(&mirror.target).into_iter().filter(is_deleted);
        let deletions =
            Difference::new(deleted.map(|item| Item { content: None, ..item }).collect(), Vec::new());
        let end = MirrorEnd { deleted: deletions.items.len() as u64, revision: mirror.revision.unwrap_or(0) };
        self.write_items(&mirror.target, deletions.items, events, effects)?;
        self.forget_mirror(mirror.id);
        Ok(Reply::MirrorEnded(end))
    }
}
