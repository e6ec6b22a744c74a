//! `OpenNode` and `CloseHandles`: the handles of a session (guarantees H-1, H-2, H-4; Chubby §2.2).

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::command::MAX_CONTENTS_BYTES;
use crate::command::definition::{Context, Definition, Facts, Sender, Touches, Use};
use crate::limits::MAX_LOCK_DELAY_MS;
use crate::names::id::{HandleId, SessionId};
use crate::names::path::Path;
use crate::names::principal::AclNames;
use crate::results::invalid::Invalid;
use crate::results::outcome::{Answer, Outcome, Refusal};
use crate::results::response::Response;
use crate::results::stat::NodeKind;
use crate::sessions::handle::{Handle, Mode, Place};
use crate::sessions::lock::ReleaseCause;
use crate::state::State;
use crate::tree::event::{Change, Event};
use crate::tree::node::{Kind, NewNode};

/// Opens a handle on a node, and creates the node if requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct OpenNode {
    /// The node.
    pub path: Path,
    /// The rights that the handle needs: at least one.
    pub mode: Mode,
    /// How to create the node if it does not exist; `None`: it must exist.
    pub create: Option<Creation>,
    /// If the session dies while the handle holds the lock, nobody gets the lock for this many milliseconds,
    /// at most [`MAX_LOCK_DELAY_MS`] (guarantee L-5).
    pub lock_delay_ms: u32,
    /// A handle of the same session on a directory above the node. The command is refused if that handle can
    /// no longer be used.
    pub within: Option<HandleId>,
}

/// How to create a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Creation {
    /// Fail if the node exists.
    pub must: bool,
    /// The kind of the node; a counter begins at 0.
    pub kind: NodeKind,
    /// Whether the node is deleted once no handle has it open; a directory must be empty, too (guarantee
    /// N-4). It stays while its lock-delay runs (guarantee L-5).
    pub ephemeral: bool,
    /// The first contents of a file; empty for other kinds.
    pub contents: Bytes,
    /// The ACL names; `None`: those of the parent.
    pub acl: Option<AclNames>,
    /// Create missing ancestors, as permanent directories, in the same step.
    pub parents: bool,
}

/// Closes handles. Handles that are not open are ignored (guarantee H-4).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct CloseHandles {
    /// The handles, which belong to the session that sends this.
    pub handles: Vec<HandleId>,
}

/// Closes a handle whose opener no longer has the rights with which it was opened (guarantee A-3). Only the
/// leader sends it. If the handle holds the lock, the lock-delay begins, because the opener may still be
/// working under the lock (guarantee L-5).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct RevokeHandle {
    /// The session of the handle.
    pub session: SessionId,
    /// The handle.
    pub handle: HandleId,
}

impl Definition for OpenNode {
    fn facts(&self) -> Facts<'_> {
        let usage = match &self.create {
            Some(creation) if creation.ephemeral || creation.acl.is_some() => Use::CreateSpecial,
            Some(_) => Use::Change,
            // The opening may also acquire the lock.
            None if self.mode.write => Use::Change,
            None if self.mode.change_acl => Use::OpenToSetAcl,
            None => Use::Read,
        };
        // `open_handle` checks the rights that the mode needs.
        Facts {
            since: 1,
            sender: Sender::Anybody,
            touches: Touches::Node(&self.path, usage),
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, context: Context<'_>) -> Response {
        self.open_with_options(context)
    }
}

impl OpenNode {
    /// Opens the handle, without the options.
    pub(super) fn open_handle(
        self,
        state: &mut State,
        session: SessionId,
        events: &mut Vec<Event>,
    ) -> Outcome {
        self.check()?;
        self.check_within(state, session)?;
        state.check_room_for_handle(session)?;
        let principal = state.principal_of(session)?;
        // Only callers who may use the node learn that it exists.
        state.permissions_of_command(&principal).permit_opening(&self)?;
        let found = state.node(&self.path).map(|node| node.kind.tag());
        match found {
            Some(is) => self.take_as_it_is(is)?,
            None => self.create(state, events)?,
        }
        Ok(self.open(state, session, found.is_none()))
    }

    fn check(&self) -> Result<(), Refusal> {
        if self.mode.rights().next().is_none() {
            return Err(Refusal::Invalid(Invalid::NoMode));
        }
        if self.lock_delay_ms > MAX_LOCK_DELAY_MS {
            return Err(Refusal::Invalid(Invalid::LockDelay(self.lock_delay_ms)));
        }
        let Some(creation) = &self.create else { return Ok(()) };
        if creation.contents.len() > MAX_CONTENTS_BYTES {
            let bytes = creation.contents.len() as u64;
            return Err(Refusal::TooLarge {
                path: self.path.clone(),
                bytes,
                limit: MAX_CONTENTS_BYTES as u64,
            });
        }
        if creation.kind != NodeKind::File && !creation.contents.is_empty() {
            return Err(Refusal::Invalid(Invalid::NoContents(creation.kind)));
        }
        creation.acl.as_ref().map_or(Ok(()), AclNames::check)
    }

    /// The caller built the path from the name of a directory, so the path is valid only as long as its handle
    /// on the directory.
    fn check_within(&self, state: &State, session: SessionId) -> Result<(), Refusal> {
        let Some(within) = self.within else { return Ok(()) };
        let (directory, _) = state.usable_handle(session, within)?;
        if self.path.is_below(&directory.path) {
            return Ok(());
        }
        let path = self.path.clone();
        let directory = directory.path.clone();
        Err(Refusal::Invalid(Invalid::NotWithin { path, directory, within }))
    }

    fn take_as_it_is(&self, is: NodeKind) -> Result<(), Refusal> {
        let Some(creation) = &self.create else { return Ok(()) };
        if creation.must {
            return Err(Refusal::AlreadyExists { path: self.path.clone() });
        }
        if creation.kind != is {
            return Err(Refusal::WrongKind { path: self.path.clone(), is, wanted: creation.kind });
        }
        Ok(())
    }

    fn create(&self, state: &mut State, events: &mut Vec<Event>) -> Result<(), Refusal> {
        let Some(creation) = &self.create else {
            return Err(Refusal::NotFound { path: self.path.clone() });
        };
        let kind = match creation.kind {
            NodeKind::Directory => Kind::Directory { children: 0 },
            NodeKind::File => Kind::File(creation.contents.clone().into()),
            NodeKind::Counter => Kind::Counter(0),
        };
        let acl = creation.acl.clone().map(Arc::new);
        let coordinates = creation.ephemeral || creation.contents.is_empty();
        let properties = NewNode { ephemeral: creation.ephemeral, coordinates, acl };
        state.tree.create(self.path.clone(), kind, creation.parents, properties, events)?;
        Ok(())
    }

    fn open(self, state: &mut State, session: SessionId, created: bool) -> Answer {
        state.handles.opened += 1;
        let id = HandleId(state.handles.opened);
        let opened_ms = state.time_ms;
        let mut instance = 0;
        if let Some(node) = state.tree.node_mut(&self.path) {
            instance = node.instance;
            node.ephemeral = node.ephemeral.map(|open| open + 1);
        }
        let handle = Handle {
            path: state.tree.own(self.path),
            instance,
            mode: self.mode,
            lock_delay_ms: self.lock_delay_ms,
            sequencer: None,
            place: Place::Apart,
            opened_ms,
        };
        state.sessions.count_handles(session, 1, handle.name_bytes());
        state.handles.table.insert((session, id), Arc::new(handle));
        Answer::NodeOpened { handle: id, instance, created }
    }
}

impl Definition for CloseHandles {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 1,
            sender: Sender::Anybody,
            touches: Touches::Closing(&self.handles),
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, caller, events, .. }: Context<'_>) -> Outcome {
        let session = caller.session()?;
        state.check_work(self.handles.len())?;
        state.check_leaving(session, self.handles.iter().copied())?;
        state.count_work(self.handles.len());
        for handle in self.handles {
            state.close_handle((session, handle), ReleaseCause::Voluntary, events);
            state.confirm_loss((session, handle), events);
        }
        Ok(Answer::Done)
    }
}

impl Definition for RevokeHandle {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 1,
            sender: Sender::Replica,
            touches: Touches::Closing(std::slice::from_ref(&self.handle)),
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, events, .. }: Context<'_>) -> Outcome {
        let session = self.session;
        let handle = self.handle;
        let found = Arc::clone(state.handles.find(session, handle)?);
        if !state.allows(session, &found) {
            state.revoke_handle((session, handle), events);
        }
        Ok(Answer::Done)
    }
}

impl State {
    /// Closes a handle against the will of its session, and tells it so.
    pub(crate) fn revoke_handle(
        &mut self,
        (session, handle): (SessionId, HandleId),
        events: &mut Vec<Event>,
    ) {
        let Some(path) = self.handle(session, handle).map(|found| found.path.clone()) else { return };
        self.await_confirmation((session, handle));
        self.close_handle((session, handle), ReleaseCause::Involuntary, events);
        let revision = self.tree.revisions.stamp();
        events.push(self.event(&path, revision, Change::HandleClosed { session, handle }));
    }

    fn allows(&self, session: SessionId, handle: &Handle) -> bool {
        let session = self.session(session);
        session.is_none_or(|session| self.permissions_of_command(&session.principal).allows(handle))
    }

    /// The handles for which the leader sends [`RevokeHandle`], because an ACL changed after they were opened
    /// ([`Event::changes_acls`]), or before a new leader could send it (guarantee A-3). If any node has ACL
    /// names, this scans all handles after `after`: call it on a clone of the state, not on the thread that
    /// applies entries.
    pub fn handles_not_allowed(
        &self,
        after: Option<(SessionId, HandleId)>,
    ) -> impl Iterator<Item = (SessionId, HandleId)> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let handles = self.uses_acls().then(|| self.handles.table.range((start, Bound::Unbounded)));
        let handles = handles.into_iter().flatten();
        handles.filter(|((session, _), handle)| !self.allows(*session, handle)).map(|(who, _)| *who)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, EndSession, SetContents, Verb};
    use crate::names::principal::Principal;
    use crate::sessions::session::Identity;
    use crate::testing::*;

    fn close(handles: Vec<HandleId>) -> Command {
        Command::CloseHandles(CloseHandles { handles })
    }

    /// Guarantee H-1: opening says whether it made the node, and makes it as asked.
    #[test]
    fn opens_and_makes() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        let missing = cell.by(session, open_node("/a/f", None));
        assert_eq!(missing, Err(Refusal::NotFound { path: path("/a/f") }));
        let creation = Creation { contents: "first".into(), parents: true, ..file() };
        let made = cell.by(session, open_node("/a/f", Some(creation.clone())));
        assert_eq!(made, Ok(Answer::NodeOpened { handle: HandleId(1), instance: 3, created: true }));
        assert_eq!(cell.state.get_contents(&path("/a/f")).unwrap().contents, "first");
        let again = cell.by(session, open_node("/a/f", Some(creation.clone())));
        assert_eq!(again, Ok(Answer::NodeOpened { handle: HandleId(2), instance: 3, created: false }));
        let must = Creation { must: true, ..creation };
        let refusal = Refusal::AlreadyExists { path: path("/a/f") };
        assert_eq!(cell.by(session, open_node("/a/f", Some(must))), Err(refusal));
        let counter = Creation { kind: NodeKind::Counter, ..file() };
        let refusal =
            Refusal::WrongKind { path: path("/a/f"), is: NodeKind::File, wanted: NodeKind::Counter };
        assert_eq!(cell.by(session, open_node("/a/f", Some(counter.clone()))), Err(refusal));
        opened(cell.by(session, open_node("/n", Some(counter))));
        assert_eq!(cell.value("/n"), 0);
        opened(cell.by(session, open_node("/", None)));
    }

    #[test]
    fn refuses_what_makes_no_sense() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        let nothing =
            OpenNode { path: path("/"), mode: Mode::default(), create: None, lock_delay_ms: 0, within: None };
        let directory = Creation { kind: NodeKind::Directory, contents: "x".into(), ..file() };
        let acl = AclNames { read: "a/b".into(), ..AclNames::default() };
        for command in [
            Command::OpenNode(nothing),
            open_node("/d", Some(directory)),
            open_node("/f", Some(Creation { acl: Some(acl), ..file() })),
        ] {
            let refusal = cell.by(session, command).unwrap_err();
            assert!(matches!(refusal, Refusal::InvalidArgument { .. }), "{refusal}");
        }
        let long = Creation { contents: vec![0; MAX_CONTENTS_BYTES + 1].into(), ..file() };
        assert!(matches!(cell.by(session, open_node("/f", Some(long))), Err(Refusal::TooLarge { .. })));
        assert!(
            matches!(cell.run(open_node("/", None)), Err(Refusal::InvalidArgument { .. })),
            "without a session"
        );
        assert_eq!(cell.state.handle_count(), 0);
    }

    /// Guarantee N-4: an ephemeral file goes with the last handle on it, an ephemeral directory once it is empty, too.
    #[test]
    fn ephemeral_nodes_go() {
        let mut cell = Cell::new();
        let (a, b) = (cell.open_session(), cell.open_session());
        let (ha, hb) = (cell.open_ephemeral(a, "/f"), cell.open_ephemeral(b, "/f"));
        assert!(cell.state.stat(&path("/f")).unwrap().ephemeral);
        cell.close(a, ha).unwrap();
        assert!(cell.state.node(&path("/f")).is_some(), "b has it open");
        cell.run(set("/f", "written")).unwrap();
        cell.told();
        cell.close(b, hb).unwrap();
        let told: Vec<_> = cell.told().into_iter().map(|event| (event.path, event.change)).collect();
        assert_eq!(told, [(path("/f"), Change::Deleted)]);

        let directory = Creation { kind: NodeKind::Directory, ephemeral: true, ..file() };
        let hd = opened(cell.by(a, open_node("/d", Some(directory))));
        let hf = cell.open_ephemeral(b, "/d/f");
        cell.close(a, hd).unwrap();
        assert!(cell.state.node(&path("/d")).is_some(), "it is not empty");
        cell.close(b, hf).unwrap();
        assert_eq!(cell.state.node_count(), 1, "the directory went with what was in it");
    }

    /// Guarantee N-4: whoever dies takes along what it alone had open, at once and together.
    #[test]
    fn ephemeral_nodes_die_with_their_session() {
        let mut cell = Cell::new();
        let (a, b) = (cell.open_session(), cell.open_session());
        for text in ["/1", "/2", "/3"] {
            cell.open_ephemeral(a, text);
        }
        cell.open_ephemeral(b, "/2");
        let before = cell.state.revision();
        cell.told();
        cell.die(a);
        let told: Vec<_> = cell.told().into_iter().map(|event| (event.revision, event.path)).collect();
        assert_eq!(told, [(before + 1, path("/1")), (before + 1, path("/3"))]);
        assert_eq!((cell.state.node_count(), cell.state.handle_count()), (2, 1));
        cell.run(Command::EndSession(EndSession { session: b })).unwrap();
        assert_eq!((cell.state.node_count(), cell.state.handle_count()), (1, 0));
    }

    /// Guarantees H-4, H-5: closing is done however often; what was closed does not come back.
    #[test]
    fn a_closed_handle_stays_closed() {
        let mut cell = Cell::new();
        cell.run(set("/f", "x")).unwrap();
        let (a, b) = (cell.open_session(), cell.open_session());
        let (ha, hb) = (cell.open(a, "/f"), cell.open(b, "/f"));
        assert_eq!(cell.by(a, close(vec![ha, ha, hb, HandleId(99)])), Ok(Answer::Done));
        assert!(cell.state.handle(b, hb).is_some(), "another session's is not closed");
        assert_eq!(cell.close(a, ha), Ok(Answer::Done));
        let unknown = Refusal::UnknownHandle { session: a, handle: ha };
        assert_eq!(cell.try_acquire(a, ha), Err(unknown));
        let number = cell.state.session(a).unwrap().confirmed;
        let late = cell.apply(numbered(a, number, number), open_node("/f", None));
        assert!(
            matches!(late, Err(Refusal::StaleDuplicate { .. })),
            "a late copy of its opening opens nothing"
        );
        assert_eq!(cell.state.handles_of(a).count(), 0);
        assert_ne!(cell.open(a, "/f"), ha);
    }

    /// Guarantee H-3: what is done through a handle is done to the instance that it was opened on, or not at all.
    #[test]
    fn a_handle_is_on_one_instance() {
        let mut cell = Cell::new();
        cell.run(set("/f", "x")).unwrap();
        let session = cell.open_session();
        let handle = cell.open(session, "/f");
        let write = |contents: &'static str| {
            let verb = Verb::SetContents { contents: contents.into(), if_generation: None };
            Command::OnHandle(crate::command::OnHandle { handle, verb })
        };
        assert_eq!(cell.by(session, write("y")), written(2, 2, false));
        cell.run(delete("/f")).unwrap();
        cell.run(set("/f", "another")).unwrap();
        let deleted = Refusal::NodeDeleted { path: path("/f"), handle };
        assert_eq!(cell.by(session, write("z")), Err(deleted));
        assert_eq!(cell.state.get_contents(&path("/f")).unwrap().contents, "another");
        assert_eq!(cell.close(session, handle), Ok(Answer::Done));
    }

    fn known(name: &str) -> Principal {
        Principal::named(name).unwrap()
    }

    fn by_name(cell: &mut Cell, name: &str, command: Command) -> Outcome {
        cell.apply(Identity::Known { principal: known(name), key: None }, command)
    }

    fn session_of(cell: &mut Cell, name: &str) -> SessionId {
        match by_name(cell, name, open_session(12_000)) {
            Ok(Answer::SessionOpened { session, .. }) => session,
            other => panic!("no session was opened: {other:?}"),
        }
    }

    fn set_acl(text: &str, read: &str, write: &str, change_acl: &str) -> Command {
        let names = AclNames { read: read.into(), write: write.into(), change_acl: change_acl.into() };
        Command::SetAcl(crate::command::SetAcl { path: path(text), names, if_generation: None })
    }

    /// A cell in which `team` may write /d, `team` and `guest` may read it, and only `boss` may change that.
    fn guarded() -> Cell {
        let mut cell = Cell::with(&["/acl", "/d"]);
        for (name, lines) in [("team", "# who works\nann\n bob \n"), ("all", "*"), ("boss", "boss")] {
            let contents = lines.as_bytes().to_vec().into();
            let file = SetContents {
                path: path(&format!("/acl/{name}")),
                contents,
                if_generation: None,
                parents: false,
            };
            cell.run(Command::SetContents(file)).unwrap();
        }
        cell.run(set_acl("/d", "all", "team", "boss")).unwrap();
        cell
    }

    /// Guarantees: who is in an ACL's file may do what it governs, by path and by handle; children inherit.
    #[test]
    fn acls_govern() {
        let mut cell = guarded();
        for name in ["ann", "bob"] {
            by_name(&mut cell, name, set(&format!("/d/{name}"), "x")).unwrap();
        }
        let refusal = by_name(&mut cell, "eve", set("/d/eve", "x")).unwrap_err();
        assert_eq!(refusal.to_string(), "eve may not write /d: the ACL /acl/team does not list eve");
        assert!(matches!(cell.run(set("/d/ann", "x")), Err(Refusal::NotPermitted { .. })), "anonymous");
        assert!(
            matches!(by_name(&mut cell, "eve", delete("/d/ann")), Err(Refusal::NotPermitted { .. })),
            "inherited"
        );
        assert!(matches!(
            by_name(&mut cell, "ann", set_acl("/d", "", "", "")),
            Err(Refusal::NotPermitted { .. })
        ));
        let (ann, eve) = (session_of(&mut cell, "ann"), session_of(&mut cell, "eve"));
        let write = Mode { read: true, write: true, change_acl: false };
        let open = |mode| {
            Command::OpenNode(OpenNode {
                path: path("/d/ann"),
                mode,
                create: None,
                lock_delay_ms: 0,
                within: None,
            })
        };
        opened(cell.by(ann, open(write)));
        assert!(matches!(cell.by(eve, open(write)), Err(Refusal::NotPermitted { .. })));
        opened(cell.by(eve, open(Mode { read: true, ..Mode::default() })));
        assert!(matches!(cell.by(ann, open(ALL)), Err(Refusal::NotPermitted { .. })));
        let acl = Some(AclNames { write: "boss".into(), ..AclNames::default() });
        let mine = Creation { acl, ..file() };
        let refused = cell.by(eve, open_node("/d/new", Some(mine.clone())));
        assert!(matches!(refused, Err(Refusal::NotPermitted { .. })), "{refused:?}");
        let nodes = cell.state.node_count();
        let refused = cell.by(ann, open_node("/d/new", Some(mine.clone())));
        let said = "ann may not write /d/new: the ACL /acl/boss does not list ann";
        assert_eq!(refused.unwrap_err().to_string(), said, "made, it would not be hers to write");
        let refused = cell.by(ann, open_node("/d/new", Some(file())));
        let said = "ann may not change the ACL of /d/new: the ACL /acl/boss does not list ann";
        assert_eq!(refused.unwrap_err().to_string(), said, "inherited");
        assert_eq!(cell.state.node_count(), nodes);
        let read = Mode { read: true, ..Mode::default() };
        let open =
            OpenNode { path: path("/d/new"), mode: read, create: Some(mine), lock_delay_ms: 0, within: None };
        opened(cell.by(ann, Command::OpenNode(open)));
        assert!(matches!(by_name(&mut cell, "ann", set("/d/new", "x")), Err(Refusal::NotPermitted { .. })));
        by_name(&mut cell, "boss", set("/d/new", "x")).unwrap();
        by_name(&mut cell, "boss", set_acl("/d", "all", "gone", "boss")).unwrap();
        assert!(
            matches!(by_name(&mut cell, "ann", set("/d/x", "x")), Err(Refusal::NotPermitted { .. })),
            "no such file"
        );
    }

    /// Guarantee A-2: a directory that may not be read, or written, does not show which names are in it.
    #[test]
    fn names_are_not_probed() {
        let mut cell = guarded();
        by_name(&mut cell, "ann", set("/d/f", "x")).unwrap();
        by_name(&mut cell, "boss", set_acl("/d", "team", "team", "boss")).unwrap();
        by_name(&mut cell, "boss", set_acl("/d/f", "team", "team", "boss")).unwrap();
        let eve = session_of(&mut cell, "eve");
        let must = Creation { must: true, ..file() };
        for (text, create) in
            [("/d/f", None), ("/d/none", None), ("/d/f", Some(must)), ("/d/none/x", Some(file()))]
        {
            let refused = cell.by(eve, open_node(text, create));
            assert!(matches!(refused, Err(Refusal::NotPermitted { .. })), "{text}: {refused:?}");
        }
    }

    /// Guarantee A-3: an ACL that changes closes the handles that it no longer allows, once the leader looked; no others.
    #[test]
    fn a_handle_is_revoked_when_its_acl_changes() {
        let mut cell = guarded();
        by_name(&mut cell, "ann", set("/d/f", "x")).unwrap();
        let (ann, eve) = (session_of(&mut cell, "ann"), session_of(&mut cell, "eve"));
        let read = Mode { read: true, ..Mode::default() };
        let write = Mode { read: true, write: true, change_acl: false };
        let open = |mode| {
            Command::OpenNode(OpenNode {
                path: path("/d/f"),
                mode,
                create: None,
                lock_delay_ms: 0,
                within: None,
            })
        };
        let (writer, reader) = (opened(cell.by(ann, open(write))), opened(cell.by(eve, open(read))));
        cell.acquire(ann, writer).unwrap();
        let revoke = |session, handle| Command::RevokeHandle(RevokeHandle { session, handle });
        cell.run(revoke(ann, writer)).unwrap();
        assert!(cell.state.handle(ann, writer).is_some(), "it is allowed");
        cell.run(set("/acl/team", "bob")).unwrap();
        for (session, handle) in [(ann, writer), (eve, reader)] {
            cell.run(revoke(session, handle)).unwrap();
        }
        assert!(cell.state.handle(ann, writer).is_none());
        assert!(cell.state.handle(eve, reader).is_some());
        assert_eq!(cell.state.locks().count(), 0);
        let open =
            OpenNode { path: path("/d/f"), mode: write, create: None, lock_delay_ms: 5_000, within: None };
        cell.run(set("/acl/team", "ann")).unwrap();
        let writer = opened(cell.by(ann, Command::OpenNode(open)));
        cell.acquire(ann, writer).unwrap();
        cell.run(set("/acl/team", "bob")).unwrap();
        cell.run(revoke(ann, writer)).unwrap();
        assert_eq!(
            cell.state.next_lock_delay_ms(),
            Some(cell.state.time_ms() + 5_000),
            "she may not know yet"
        );
        let by_client = cell.by(eve, revoke(eve, reader));
        assert!(matches!(by_client, Err(Refusal::InvalidArgument { .. })), "only the leader revokes");
    }

    #[test]
    fn an_opening_acquires_a_free_lock_from_version_6_on_and_never_waits() {
        let open = |cell: &mut Cell, shared| {
            let (session, Command::OpenNode(open)) = (cell.open_session(), open_node("/a", Some(file())))
            else {
                unreachable!()
            };
            cell.by(session, Command::OpenNode(open.acquiring(shared)))
        };
        assert!(matches!(open(&mut Cell::new(), false), Err(Refusal::UnknownHandle { .. })));
        let mut cell = Cell::newest();
        for _ in 0..2 {
            let Ok(Answer::Txn { answers, .. }) = open(&mut cell, true) else { panic!("not acquired") };
            assert_eq!(answers[1], Answer::LockAcquired { generation: 1, shared: true });
        }
        assert!(matches!(open(&mut cell, false), Ok(Answer::NodeOpened { .. })));
        assert_eq!(cell.state.waiter_count(), 0);
    }
}
