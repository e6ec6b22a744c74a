//! A history with everything in it: each command, each answer, each refusal that a short history can meet, and random
//! requests after that.

use std::sync::Arc;

use bramah_machine::{
    AclNames, Acquire, Answer, BatchBuilder, CancelAcquire, CloseHandles, Command, Conditions,
    ConfirmAnswers, CreateDirectory, Creation, Delete, DeleteTree, EndSession, ExpireSession, Guard,
    HISTORY_VERSION, HandleId, Identity, Increment, Mode, NodeKind, OnHandle, OpenNode, OpenSession, Outcome,
    Path, Principal, Quota, RaiseVersion, Release, Request, ResetCounter, RevokeHandle, Sequencer, SessionId,
    SetAcl, SetContents, SetQuota, SetSequencer, State, Txn, TxnOperation, Verb,
};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

use super::Entry;
use crate::formats;
use crate::generate::batches;

const ALL: Mode = Mode { read: true, write: true, change_acl: true };
const WRITE: Mode = Mode { read: false, write: true, change_acl: false };

/// A cell that remembers what was done to it.
pub(super) struct History {
    pub(super) state: State,
    pub(super) entries: Vec<Entry>,
    pub(super) time_ms: u64,
    term: u64,
}

pub(super) fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

pub(super) fn ann() -> Principal {
    Principal::named("ann").unwrap()
}

pub(super) fn set(text: &str, contents: &'static str) -> SetContents {
    let contents = bytes::Bytes::from_static(contents.as_bytes());
    SetContents { path: path(text), contents, if_generation: None, parents: false }
}

pub(super) fn delete(text: &str) -> Delete {
    Delete { path: path(text), if_generation: None }
}

pub(super) fn directory(text: &str, parents: bool) -> Command {
    Command::CreateDirectory(CreateDirectory { path: path(text), parents })
}

pub(super) fn increment(text: &str, delta: i64, floor: Option<i64>, ceiling: Option<i64>) -> Command {
    Command::Increment(Increment { path: path(text), delta, create: true, floor, ceiling })
}

fn reset(text: &str, value: i64, expect: Option<i64>) -> Command {
    Command::ResetCounter(ResetCounter { path: path(text), value, expect, create: true })
}

pub(super) fn txn(guards: Vec<Guard>, then: Vec<TxnOperation>) -> Command {
    Command::Txn(Txn { guards, then, otherwise: Vec::new() })
}

pub(super) fn creation(kind: NodeKind, ephemeral: bool) -> Creation {
    Creation { must: false, kind, ephemeral, contents: Default::default(), acl: None, parents: false }
}

pub(super) fn open(text: &str, create: Option<Creation>) -> OpenNode {
    OpenNode { path: path(text), mode: ALL, create, lock_delay_ms: 0, within: None }
}

pub(super) fn acquire(handle: HandleId, shared: bool, wait: bool) -> Command {
    Command::Acquire(Acquire { handle, shared, wait })
}

pub(super) fn set_acl(text: &str, name: &str) -> Command {
    let names = AclNames { read: name.into(), write: name.into(), change_acl: name.into() };
    Command::SetAcl(SetAcl { path: path(text), names, if_generation: None })
}

pub(super) fn open_session(lease_ms: u32, client: &str) -> Command {
    Command::OpenSession(OpenSession { lease_ms, client: client.to_owned(), secret: [7; 16] })
}

pub(super) fn quota(text: &str, nodes: Option<u64>, bytes: Option<u64>) -> Command {
    Command::SetQuota(SetQuota { path: path(text), quota: Quota { nodes, bytes } })
}

impl History {
    pub(super) fn new() -> History {
        History { state: State::new(), entries: Vec::new(), time_ms: 1_000_000, term: 1 }
    }

    /// All of it, under the rules of this version.
    pub(super) fn told(version: u32) -> History {
        let mut history = History::new();
        history.raise(version, 7).unwrap();
        history.entry(formats::requests());
        history.nodes();
        history.transactions();
        history.handles();
        history.locks();
        history.acls();
        history.quotas();
        history.sessions_and_keys();
        history.anything();
        history
    }

    fn entry(&mut self, requests: Vec<Request>) -> Vec<Outcome> {
        self.entry_if(requests.into_iter().map(|request| (request, Conditions::NONE)).collect())
    }

    pub(super) fn entry_if(&mut self, requests: Vec<(Request, Conditions)>) -> Vec<Outcome> {
        let encode = |(request, conditions): (Request, _)| request.encode_with(&conditions).unwrap();
        self.encoded_entry(requests.into_iter().map(encode).collect())
    }

    pub(super) fn encoded_entry(&mut self, requests: Vec<Vec<u8>>) -> Vec<Outcome> {
        let mut batch = BatchBuilder::new();
        for request in requests {
            batch.push_encoded(&request).unwrap();
        }
        let batch = match self.state.version() {
            HISTORY_VERSION.. => batch.finish_at(self.time_ms, 1_800_000_000_000 + self.time_ms),
            _ => batch.finish(self.time_ms),
        };
        let entry = Entry::apply(&mut self.state, self.term, batch.to_vec());
        let outcomes = entry.outcomes();
        self.entries.push(entry);
        outcomes
    }

    /// A command of each kind of sender, so that its outcome is kept twice.
    pub(super) fn by_all(&mut self, session: SessionId, command: Command) {
        self.time_ms += 7;
        let key = format!("key {}", self.entries.len()).into_bytes();
        let identities =
            [self.next_of(session), Identity::Anonymous, Identity::sessionless(ann(), Some(key))];
        let request = |identity| Request { identity, command: command.clone() };
        self.entry(identities.map(request).into());
    }

    pub(super) fn next_of(&self, session: SessionId) -> Identity {
        let number = self.state.session(session).map_or(1, |it| it.highest() + 1);
        Identity::Session { session, number, confirmed: number / 3 }
    }

    pub(super) fn by(&mut self, session: SessionId, command: Command) -> Outcome {
        let identity = self.next_of(session);
        self.run(identity, command)
    }

    pub(super) fn run(&mut self, identity: Identity, command: Command) -> Outcome {
        self.run_if(identity, command, Conditions::NONE)
    }

    pub(super) fn run_if(&mut self, identity: Identity, command: Command, conditions: Conditions) -> Outcome {
        self.time_ms += 3;
        self.entry_if(vec![(Request { identity, command }, conditions)]).remove(0)
    }

    pub(super) fn raise(&mut self, to: u32, history_id: u64) -> Outcome {
        let raise = RaiseVersion { to };
        self.run(raise.identity(history_id), Command::RaiseVersion(raise))
    }

    pub(super) fn session(&mut self) -> SessionId {
        match self.run(Identity::Anonymous, open_session(12_000, "history")) {
            Ok(Answer::SessionOpened { session, .. }) => session,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn open(&mut self, session: SessionId, open: OpenNode) -> HandleId {
        match self.by(session, Command::OpenNode(open)) {
            Ok(Answer::NodeOpened { handle, .. }) => handle,
            other => panic!("{other:?}"),
        }
    }

    fn nodes(&mut self) {
        let session = self.session();
        for command in [
            directory("/h", false),
            directory("/none/such", false),
            directory("/h", false),
            directory("/h/a/b", true),
            directory("/", true),
            Command::SetContents(set("/h/f", "first")),
            Command::SetContents(SetContents { if_generation: Some(9), ..set("/h/f", "second") }),
            Command::SetContents(SetContents { if_generation: Some(9), ..set("/h/none", "second") }),
            Command::SetContents(set("/h/a", "a directory")),
            Command::SetContents(SetContents { parents: true, ..set("/h/f/g", "in a file") }),
            increment("/h/n", 5, None, None),
            increment("/h/n", 5, None, Some(7)),
            increment("/h/n", -90, Some(0), None),
            increment("/h/n", i64::MAX, None, None),
            increment("/h/n", 1, Some(2), Some(1)),
            increment("/h/f", 1, None, None),
            reset("/h/n", 7, Some(6)),
            reset("/h/n", 7, None),
            reset("/h", 7, None),
            Command::Delete(delete("/h")),
            Command::Delete(delete("/")),
            Command::Delete(delete("/h/none")),
            Command::Delete(Delete { if_generation: Some(4), ..delete("/h/f") }),
            Command::DeleteTree(DeleteTree { path: path("/") }),
            Command::DeleteTree(DeleteTree { path: path("/h/a") }),
        ] {
            self.by_all(session, command);
        }
    }

    fn transactions(&mut self) {
        let session = self.session();
        let add = |text, delta| match increment(text, delta, None, None) {
            Command::Increment(increment) => TxnOperation::Increment(increment),
            other => panic!("{other:?}"),
        };
        let write = |text| TxnOperation::SetContents(set(text, "written"));
        let remove = |text| TxnOperation::Delete(delete(text));
        let guarded = |guards| txn(guards, vec![add("/t/n", 1)]);
        self.by(session, directory("/t", false)).unwrap();
        for command in [
            txn(Vec::new(), vec![write("/t/a"), add("/t/n", 2), remove("/t/a"), add("/t/n", 3)]),
            txn(Vec::new(), vec![add("/t/n", 2), remove("/t/none")]),
            guarded(vec![Guard::Exists(path("/t/none"))]),
            guarded(vec![Guard::Absent(path("/t/none")), Guard::Generation(path("/t/n"), 2)]),
            guarded(vec![Guard::Exists(path("/")); 129]),
            txn(Vec::new(), vec![remove("/"); 129]),
        ] {
            self.by_all(session, command);
        }
        // An ephemeral directory with a child, and nobody who has it open.
        let acl = AclNames { change_acl: "team".into(), ..AclNames::default() };
        let created = Creation { acl: Some(acl), ..creation(NodeKind::Directory, true) };
        let asked = OpenNode { mode: WRITE, ..open("/t/e", Some(created)) };
        let handle = self.open(session, asked);
        self.by(session, Command::SetContents(set("/t/e/old", "x"))).unwrap();
        self.by(session, Command::CloseHandles(CloseHandles { handles: vec![handle] })).unwrap();
        for parents in [false, true] {
            let new = TxnOperation::SetContents(SetContents { parents, ..set("/t/e/new", "x") });
            let _ = self.by(session, txn(Vec::new(), vec![remove("/t/e/old"), new]));
        }
    }

    fn handles(&mut self) {
        let (session, other) = (self.session(), self.session());
        let file = creation(NodeKind::File, false);
        let handle = self.open(session, open("/h/opened", Some(file.clone())));
        let reader = OpenNode { mode: Mode { read: true, ..Mode::default() }, ..open("/h/opened", None) };
        let reader = self.open(session, reader);
        let on = |handle, verb| Command::OnHandle(OnHandle { handle, verb });
        let filled = Creation { contents: "x".into(), ..creation(NodeKind::Counter, false) };
        let named = Creation { acl: Some(AclNames { read: "a/b".into(), ..AclNames::default() }), ..file };
        for command in [
            on(handle, Verb::SetContents { contents: "y".into(), if_generation: None }),
            on(reader, Verb::SetContents { contents: "y".into(), if_generation: None }),
            on(HandleId(9_999), Verb::Delete { if_generation: None }),
            Command::OpenNode(OpenNode { mode: Mode::default(), ..open("/h/opened", None) }),
            Command::OpenNode(OpenNode { lock_delay_ms: 60_001, ..open("/h/opened", None) }),
            Command::OpenNode(open("/h/none", None)),
            Command::OpenNode(open("/h/none", Some(filled))),
            Command::OpenNode(open("/h/none", Some(named))),
            Command::OpenNode(OpenNode { within: Some(handle), ..open("/h", None) }),
            Command::OpenNode(open("/h/opened", Some(creation(NodeKind::Counter, false)))),
            on(handle, Verb::Delete { if_generation: None }),
            on(handle, Verb::SetContents { contents: "z".into(), if_generation: None }),
            Command::CloseHandles(CloseHandles { handles: vec![handle, reader] }),
            on(handle, Verb::Delete { if_generation: None }),
        ] {
            let _ = self.by(session, command.clone());
            self.by_all(other, command);
        }
    }

    fn locks(&mut self) {
        let [holder, waiter, third] = [(); 3].map(|()| self.session());
        let file = || Some(creation(NodeKind::File, false));
        let mut sequencers = Vec::new();
        for number in 0..6 {
            let text = format!("/h/lock {number}");
            let asked = OpenNode { lock_delay_ms: 40_000 * (number % 2), ..open(&text, file()) };
            let [held, waits, also] =
                [holder, waiter, third].map(|session| self.open(session, asked.clone()));
            let _ = self.by(holder, acquire(held, number == 4, true));
            let _ = self.by(waiter, acquire(waits, false, false));
            let _ = self.by(waiter, acquire(waits, number == 4, true));
            let _ = self.by(third, acquire(also, true, true));
            let _ = self.by(third, acquire(also, false, true));
            let handle = self.state.handle(holder, held).unwrap();
            sequencers.push((held, self.state.sequencer_of(handle).unwrap()));
            let _ = self.by(waiter, Command::Release(Release { handle: waits }));
        }
        let (held, first) = sequencers.remove(0);
        let wrong = Sequencer { generation: 77, ..first.clone() };
        let tie = |handle, sequencer| Command::SetSequencer(SetSequencer { handle, sequencer });
        let fenced = |sequencer| {
            txn(vec![Guard::Held(sequencer)], vec![TxnOperation::SetContents(set("/h/fenced", "x"))])
        };
        for command in [tie(held, Some(wrong)), tie(held, Some(first.clone())), fenced(first.clone())] {
            self.by_all(holder, command);
        }
        let release = Command::Release(Release { handle: held });
        for command in [release.clone(), release, fenced(first), tie(held, None)] {
            self.by_all(holder, command);
        }
        let also = self.state.handles_of(third).map(|(handle, _)| handle).nth(1).unwrap();
        let _ = self.by(third, Command::CancelAcquire(CancelAcquire { handle: also }));
        let expire = |session, term| Command::ExpireSession(ExpireSession { session, term });
        self.term = 2;
        let _ = self.run(Identity::Anonymous, directory("/h/new term", false));
        let _ = self.run(Identity::Anonymous, expire(holder, 1));
        let _ = self.run(Identity::Anonymous, expire(holder, 2));
        let _ = self.run(Identity::Anonymous, expire(holder, 2));
        // While the lock-delay runs, one is deleted and made again.
        let _ = self.run(Identity::Anonymous, Command::Delete(delete("/h/lock 1")));
        let again = self.open(waiter, open("/h/lock 1", file()));
        let _ = self.by(waiter, acquire(again, false, true));
        self.time_ms += 50_000;
        let _ = self.run(Identity::Anonymous, Command::PassTime);
        let _ = self.by(waiter, Command::EndSession(EndSession { session: waiter }));
    }

    fn acls(&mut self) {
        let session = self.session();
        let of_ann = match self.run(Identity::sessionless(ann(), None), open_session(5_000, "ann")) {
            Ok(Answer::SessionOpened { session, .. }) => session,
            other => panic!("{other:?}"),
        };
        for command in [
            directory("/acl", false),
            directory("/s", false),
            Command::SetContents(set("/acl/team", "# the team\n ann \nbob")),
            Command::SetContents(set("/acl/nobody", "")),
            Command::SetContents(set("/s/f", "secret")),
        ] {
            self.run(Identity::Anonymous, command).unwrap();
        }
        let handle = self.open(of_ann, open("/s/f", None));
        for command in [set_acl("/s/f", "team"), set_acl("/s", "team"), set_acl("/s", "a/b")] {
            let _ = self.run(Identity::Anonymous, command);
        }
        for command in [
            Command::SetContents(set("/s/f", "read")),
            Command::SetContents(set("/s/g", "new")),
            Command::Delete(delete("/s/f")),
            Command::DeleteTree(DeleteTree { path: path("/s") }),
            Command::OpenNode(open("/s/h", Some(creation(NodeKind::File, true)))),
            Command::OpenNode(open("/s/none", None)),
            set_acl("/s/none", "team"),
            quota("/s", Some(10), None),
            txn(vec![Guard::Exists(path("/s/f"))], Vec::new()),
        ] {
            let _ = self.by(session, command.clone());
            let _ = self.by(of_ann, command);
        }
        let _ = self.run(Identity::Anonymous, Command::SetContents(set("/acl/team", "*")));
        let _ = self.run(Identity::Anonymous, Command::SetContents(set("/s/f", "anybody's")));
        let _ = self.run(Identity::Anonymous, Command::SetContents(set("/acl/team", "bob")));
        let revoke = Command::RevokeHandle(RevokeHandle { session: of_ann, handle });
        let _ = self.run(Identity::Anonymous, revoke.clone());
        let _ = self.run(Identity::Anonymous, revoke);
    }

    fn quotas(&mut self) {
        let session = self.session();
        for command in [
            quota("/none", Some(1), None),
            directory("/q", false),
            quota("/q", Some(2), Some(10)),
            Command::SetContents(set("/q/a", "12345678")),
            Command::SetContents(set("/q/a", "12345678901")),
            increment("/q/n", 1, None, None),
            quota("/q", Some(1), None),
            directory("/q/b/c", true),
            quota("/q/a", Some(1), None),
            quota("/q", None, None),
        ] {
            self.by_all(session, command);
        }
    }

    fn sessions_and_keys(&mut self) {
        let session = self.session();
        let numbered = |number, confirmed| Identity::Session { session, number, confirmed };
        let more = increment("/h/n", 1, None, None);
        let long = Arc::from("x".repeat(300));
        for (identity, command) in [
            (numbered(1, 0), more.clone()),
            (numbered(1, 0), more.clone()),
            (numbered(30, 1), more.clone()),
            (numbered(7, 1), more.clone()),
            (numbered(1, 1), more.clone()),
            (numbered(0, 1), more.clone()),
            (numbered(2_000_000, 1), more.clone()),
            (numbered(31, 20), Command::PassTime),
            (numbered(32, 20), open_session(5_000, "another")),
            (numbered(33, 20), Command::EndSession(EndSession { session: SessionId(1) })),
            (numbered(34, 20), set_acl("/h", &long)),
            (Identity::Key(Vec::new()), more.clone()),
            (Identity::Key(vec![1; 129]), more.clone()),
            (Identity::Key(b"twice".to_vec()), more.clone()),
            (Identity::Key(b"twice".to_vec()), more.clone()),
            (Identity::Key(b"twice".to_vec()), open_session(999, "short")),
            (Identity::Key(b"thrice".to_vec()), open_session(60_001, "long")),
            (Identity::Key(b"other".to_vec()), open_session(5_000, &long)),
            (Identity::Key(b"good".to_vec()), open_session(5_000, "good")),
            (Identity::Key(b"good".to_vec()), open_session(5_000, "good")),
            (Identity::Anonymous, acquire(HandleId(1), true, true)),
        ] {
            let _ = self.run(identity, command);
        }
        let up_to = vec![(session, 30), (SessionId(9_999), 1)];
        let _ = self.run(Identity::Anonymous, Command::ConfirmAnswers(ConfirmAnswers { up_to }));
        self.time_ms += 700_000;
        let _ = self.run(Identity::Key(b"twice".to_vec()), more);
    }

    fn anything(&mut self) {
        let mut chance = TestRunner::deterministic();
        for _ in 0..18 {
            let drawn = batches().new_tree(&mut chance).unwrap().current();
            for (more_ms, mut requests) in drawn {
                requests.retain(|request| !matches!(request.command, Command::RaiseVersion(_)));
                self.time_ms += more_ms / 100;
                self.entry(requests);
            }
        }
    }
}
