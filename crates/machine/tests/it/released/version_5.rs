//! A history of what version 5 added. None of it has a command, an answer or a refusal of its own: each is encoded as one
//! of an earlier version (docs/formats.md).

use bramah_machine::keyspace::{Call, Operation, Origin, Put, Step};
use bramah_machine::mirror::{Action, Cursor, Mirror, MirrorCommand, OVERTAKEN, Scope};
use bramah_machine::{
    AclNames, Answer, CellMap, Command, Conditions, DeleteTree, Guard, Identity, MAX_CONTENTS_BYTES,
    NodeKind, Outcome, Principal, RaiseVersion, Refusal, Request, SessionStep, SetAcl, SetContents,
    TOKEN_REVOKED, TxnOperation, WRONG_CELL,
};
use bytes::Bytes;

use super::history::{
    History, acquire, ann, creation, delete, directory, increment, open, open_session, path, quota, set,
    set_acl, txn,
};

const HISTORY_ID: u64 = 0x0123_4567_89ab_cdef;
const CELLS: &str = "self east 1\ncell west 2 west:7501\ncell north 3 https://[::1]:7501\n";
/// Children of a directory that is spread over east and west.
const HERE: &str = "/d/a";
const THERE: &str = "/d/b";
const REVOKED: [u8; 16] = [0xab; 16];

pub(super) fn told() -> History {
    let (mut east, mut west) = (History::new(), History::new());
    west.raise(5, 2).unwrap();
    east.too_early(&west);
    east.history_id();
    east.capacity();
    east.leases();
    east.steps();
    east.created_nodes();
    east.mounts();
    east.mirrors_of_nodes(&mut west);
    east.mirrors_of_keys(&mut west);
    east.revoked_tokens(&west);
    east.administrators(&west);
    east
}

pub(super) fn write(text: &str, contents: impl Into<Bytes>) -> Command {
    Command::SetContents(SetContents { contents: contents.into(), parents: true, ..set(text, "") })
}

fn add(text: &str) -> Command {
    increment(text, 1, None, None)
}

fn key(text: &str) -> Identity {
    Identity::Key(text.into())
}

pub(super) fn tree(top: &str) -> Scope {
    Scope::Tree(path(top))
}

pub(super) fn put(key: &'static str, lease: i64) -> Operation {
    let (key, value) = (key.into(), Some(key.into()));
    Operation::Step(Step::Put(Put { key, value, lease: Some(lease), returns_previous: false }))
}

pub(super) fn conditions(fill: impl FnOnce(&mut Conditions)) -> Conditions {
    let mut conditions = Conditions::NONE;
    fill(&mut conditions);
    conditions
}

pub(super) fn addition(id: u64, west: &History, source: Scope, target: Scope) -> Command {
    let summary = west.state.mirror_summary(&Principal::superuser(), &source).unwrap();
    MirrorCommand::new(id, target, Action::Add { cell: "west".into(), source, summary, now_ms: 77 }).into()
}

#[track_caller]
pub(super) fn refused(outcome: Outcome, text: &str) {
    let refusal = outcome.unwrap_err().to_string();
    assert!(refusal.contains(text), "{refusal}");
}

impl History {
    pub(super) fn send(&mut self, command: impl Into<Command>) -> Outcome {
        self.run(Identity::Anonymous, command.into())
    }

    pub(super) fn set_capacity(&mut self, bytes: Option<u64>) -> Outcome {
        let Request { identity, command } = Request::set_capacity(bytes);
        self.run(identity, command)
    }

    pub(super) fn map(&self, mounts: &str) -> Command {
        CellMap::write(format!("{CELLS}{mounts}").into(), self.state.map_generation())
    }

    pub(super) fn call(&self, operation: Operation) -> Command {
        let number = self.entries.len() as u64;
        let origin = Origin { sender: super::SENDER, number, settled: number - 1 };
        Command::Keyspace(Box::new(Call { origin, token: None, operation }))
    }

    pub(super) fn mirror(&self, id: u64) -> Mirror {
        self.state.mirror(id).unwrap().clone()
    }

    /// The commands that make a mirror equal to its source.
    pub(super) fn catching_up(&self, id: u64, west: &History) -> Vec<MirrorCommand> {
        let mirror = self.mirror(id);
        let sums = self.state.mirror_checksums(&mirror.target);
        let (_, buckets, answer) =
            Cursor::compare(&west.state, Principal::superuser(), mirror.source.clone(), &sums).unwrap();
        let difference = self.state.mirror_changes(&mirror.target, &buckets, answer);
        mirror.step(&difference, west.state.revision_of(&mirror.source), 88)
    }

    pub(super) fn catch_up(&mut self, id: u64, west: &History) {
        for command in self.catching_up(id, west) {
            self.send(command).unwrap();
        }
    }

    /// Under the rules of version 4, the same bytes mean something else.
    fn too_early(&mut self, west: &History) {
        self.raise(4, 0).unwrap();
        self.run(key("8 bytes!"), Command::RaiseVersion(RaiseVersion { to: 4 })).unwrap_err();
        self.set_capacity(Some(1)).unwrap_err();
        refused(self.send(self.map("")), "version 5");
        refused(self.send(addition(1, west, tree("/"), tree("/m"))), "malformed");
    }

    fn history_id(&mut self) {
        let raise = Command::RaiseVersion(RaiseVersion { to: 5 });
        for identity in [key("short"), Identity::sessionless(ann(), Some(b"8 bytes!".to_vec()))] {
            self.run(identity, raise.clone()).unwrap_err();
        }
        self.raise(5, HISTORY_ID).unwrap();
        self.raise(5, 9).unwrap();
        self.send(raise).unwrap();
        assert_eq!((self.state.history().id, self.state.history().began_empty), (HISTORY_ID, true));
    }

    fn capacity(&mut self) {
        let tight = self.state.memory_bytes() + 10;
        // The second request has the key of an earlier one, and is no duplicate.
        for bytes in [Some(tight), None, Some(tight)] {
            self.set_capacity(bytes).unwrap();
            assert_eq!(self.state.capacity(), bytes);
        }
        assert!(matches!(self.send(write("/large", vec![1; 100])), Err(Refusal::QuotaExceeded { .. })));
        self.send(self.call(put("large", 0))).unwrap();
        for identity in [key("short"), Identity::sessionless(ann(), Some(b"8 bytes!".to_vec()))] {
            self.run(identity, Command::PassTime).unwrap_err();
        }
        self.set_capacity(Some(1 << 30)).unwrap();
    }

    fn leases(&mut self) {
        self.send(self.call(Operation::Grant { id: 5, ttl: 60 })).unwrap();
        self.send(self.call(put("leased", 5))).unwrap();
        let renewal = self.call(Operation::Renew(5));
        assert!(matches!(self.send(renewal.clone()), Ok(Answer::Counter { value: 60, .. })));
        self.send(renewal).unwrap();
        self.send(self.call(Operation::Renew(6))).unwrap();
        self.run(Identity::sessionless(ann(), None), self.call(Operation::Renew(5))).unwrap();
        self.run(key("renewal"), self.call(Operation::Renew(5))).unwrap_err();
        let session = self.session();
        self.by(session, self.call(Operation::Renew(5))).unwrap_err();
        self.time_ms += 61_000;
        self.send(self.call(Operation::Renew(5))).unwrap();
        self.send(self.call(Operation::Upkeep { ends_leases: true, compacts_to: None })).unwrap();
        let next = self.state.keyspace().store().revision() + 1;
        self.send(self.call(Operation::Upkeep { ends_leases: false, compacts_to: Some(next) })).unwrap();
    }

    fn steps(&mut self) {
        let session = self.session();
        let step = |subject, seen| conditions(|it| it.step = Some(SessionStep::new(subject, seen)));
        let numbered = |number| Identity::Session { session, number, confirmed: 0 };
        for (number, subject, seen, is_done) in
            [(5, 1, 0, true), (5, 1, 0, true), (9, 1, 0, false), (10, 2, 0, true), (9, 1, 5, true)]
        {
            let outcome = self.run_if(numbered(number), add("/steps"), step(subject, seen));
            assert_eq!(outcome.is_ok(), is_done, "{number}: {outcome:?}");
        }
        // A refused command is a step too, and a command without a session is none.
        self.run_if(numbered(11), add("/"), step(1, 9)).unwrap_err();
        self.run_if(key("step"), add("/steps"), step(1, 0)).unwrap();
        assert_eq!(self.state.last_step(session, 1), 11);
        self.time_ms += 131_000;
        self.run_if(numbered(12), add("/steps"), step(1, 0)).unwrap();
    }

    fn created_nodes(&mut self) {
        self.send(write("/again", "old")).unwrap();
        let seen = self.state.revision();
        let by = || conditions(|it| it.created_by = Some((path("/again"), seen)));
        let remove = Command::Delete(delete("/again"));
        self.run_if(Identity::Anonymous, remove.clone(), by()).unwrap();
        self.run_if(Identity::Anonymous, write("/again", "new"), by()).unwrap();
        self.send(write("/again", "newer")).unwrap();
        let in_txn = txn(Vec::new(), vec![TxnOperation::Delete(delete("/again"))]);
        for command in [remove, set_acl("/again", ""), in_txn] {
            let outcome = self.run_if(Identity::Anonymous, command, by());
            assert!(matches!(outcome, Err(Refusal::GenerationMismatch { .. })), "{outcome:?}");
        }
        // Only some requests of this entry have conditions.
        let request =
            |conditions| (Request { identity: Identity::Anonymous, command: add("/n") }, conditions);
        let outcomes = self.entry_if([Conditions::NONE, by(), Conditions::NONE, by()].map(request).into());
        assert_eq!(Vec::from_iter(outcomes.iter().map(Result::is_ok)), [true, false, true, false]);
    }

    fn mounts(&mut self) {
        let session = self.session();
        let mounted = || conditions(|it| it.mounted = Some(path(HERE)));
        let spread = |state| format!("mount {state} east east,west /d\n");
        refused(self.run_if(Identity::Anonymous, add(HERE), mounted()), WRONG_CELL);
        refused(self.send(self.map("cell east 1 a:1")), "two cells");
        refused(self.send(self.map(&spread("active"))), "closed first");
        for generation in [7, u64::MAX] {
            refused(self.send(CellMap::write(CELLS.into(), generation)), "generation 0");
        }
        // Each kind of sender writes the map, and a duplicate gets the first answer.
        let first = self.map("");
        assert_eq!(self.run(key("map"), first.clone()), self.run(key("map"), first));
        self.by(session, self.map(&spread("closed"))).unwrap();
        refused(self.send(add(HERE)), WRONG_CELL);
        self.send(directory("/d", false)).unwrap();
        refused(self.send(set_acl("/d", "team")), "acl init");
        self.run(Identity::sessionless(ann(), None), self.map(&spread("active"))).unwrap();
        self.run_if(Identity::Anonymous, add(HERE), mounted()).unwrap();

        let both = vec![Guard::Exists(path(HERE)), Guard::Absent(path(THERE))];
        let handle = self.open(session, open("/d", None));
        for command in [
            add(THERE),
            write(THERE, ""),
            directory(THERE, true),
            Command::Delete(delete(THERE)),
            Command::OpenNode(open(THERE, Some(creation(NodeKind::File, false)))),
            txn(both, Vec::new()),
            txn(Vec::new(), vec![TxnOperation::SetContents(set(THERE, ""))]),
            Command::DeleteTree(DeleteTree { path: path("/d") }),
            set_acl("/d", "team"),
            quota("/d", Some(100), None),
            acquire(handle, false, false),
        ] {
            self.by_all(session, command);
        }
        refused(self.run(key("there"), add(THERE)), WRONG_CELL);
        refused(self.send(self.map(&spread("closed"))), "not empty");

        // Another cell's mount comes and goes.
        let with = |state| format!("{}mount {state} west east /guest\n", spread("active"));
        self.send(self.map(&with("closed"))).unwrap();
        self.send(directory("/guest", false)).unwrap();
        for state in ["active", "closed", "removed"] {
            self.send(self.map(&with(state))).unwrap();
        }
        refused(self.send(add("/guest/n")), WRONG_CELL);
        refused(self.send(self.map(&spread("active"))), "must stay");
    }

    fn mirrors_of_nodes(&mut self, west: &mut History) {
        let (owner, session) = (west.session(), self.session());
        west.send(write("/s/a", "1")).unwrap();
        west.send(add("/s/deep/n")).unwrap();
        west.open(owner, open("/s/e", Some(creation(NodeKind::File, true))));
        let adding = |id, target| addition(id, west, tree("/s"), tree(target));
        self.send(adding(1, "/in/m")).unwrap();
        refused(self.send(adding(1, "/in/m")), OVERTAKEN);
        self.send(adding(2, "/in/m")).unwrap();
        refused(self.send(adding(2, "/in")), "overlaps the mirror");
        refused(self.send(adding(2, "/d/m")), "overlaps a mount");
        refused(self.send(self.mirror(1).command(Action::Promote)), "no copy yet");
        let Command::SetContents(carrier) = adding(2, "/other") else { panic!("it is a write") };
        refused(
            self.send(Command::SetContents(SetContents { contents: "?".into(), ..carrier })),
            "malformed",
        );

        let step = self.catching_up(1, west).remove(0);
        self.send(step.clone()).unwrap();
        refused(self.send(step), OVERTAKEN);
        for command in [write("/in/m/a", "2"), Command::DeleteTree(DeleteTree { path: path("/in") })] {
            refused(self.by(session, command), "mirror");
        }
        refused(self.by(session, Command::OpenNode(open("/in/m/a", None))), "mirror");

        // A step in two parts.
        west.send(write("/s/large", vec![0; MAX_CONTENTS_BYTES])).unwrap();
        let [piece, rest] = self.catching_up(1, west).try_into().unwrap();
        refused(self.send(rest.clone()), OVERTAKEN);
        let at = self.mirror(1).position();
        refused(
            self.send(self.mirror(1).command(Action::Stage { at, index: 0, bytes: "x".into() })),
            OVERTAKEN,
        );
        self.send(piece).unwrap();
        self.send(rest).unwrap();
        west.send(Command::Delete(delete("/s/large"))).unwrap();
        self.catch_up(1, west);

        // No answer is kept for these commands, whoever sends them.
        let at = self.mirror(1).position();
        let report = |trouble: &str, stops| Action::Report { at, trouble: trouble.into(), stops };
        self.by_all(session, self.mirror(1).command(report("unreachable", false)).into());
        let resync = self.mirror(1).command(Action::Resync { id: 3, history: 2 });
        refused(self.send(resync.clone()), OVERTAKEN);
        let stop = Command::from(self.mirror(1).command(report("restored", true)));
        self.run(key("stop"), stop.clone()).unwrap();
        refused(self.run(key("stop"), stop), OVERTAKEN);
        self.send(resync).unwrap();
        self.catch_up(3, west);

        let promoted = Answer::Counter { value: 1, revision: west.state.revision() };
        assert_eq!(self.send(self.mirror(3).command(Action::Promote)), Ok(promoted));
        self.send(write("/in/m/a", "2")).unwrap();
        for (id, target) in [(4, "/removed"), (5, "/kept")] {
            self.send(addition(id, west, tree("/s"), tree(target))).unwrap();
            self.catch_up(id, west);
        }
        let removal = self.mirror(4).command(Action::Remove);
        assert!(matches!(self.send(removal.clone()), Ok(Answer::Counter { value: 5, .. })));
        refused(self.send(removal), OVERTAKEN);
        refused(
            self.send(CellMap::write("self east 1\n".into(), self.state.map_generation())),
            "a mirror needs",
        );
    }

    fn mirrors_of_keys(&mut self, west: &mut History) {
        for operation in [Operation::Grant { id: 5, ttl: 60 }, put("s/a", 0), put("s/l", 5)] {
            west.send(west.call(operation)).unwrap();
        }
        for (id, prefix) in [(6, "promoted/"), (7, "removed/"), (8, "kept/")] {
            self.send(addition(id, west, Scope::Keys("s/".into()), Scope::Keys(prefix.into()))).unwrap();
            self.catch_up(id, west);
        }
        self.send(self.call(put("kept/x", 0))).unwrap();
        for (id, action, deleted) in [(6, Action::Promote, 1), (7, Action::Remove, 2)] {
            let ended = self.send(self.mirror(id).command(action));
            assert_eq!(ended, Ok(Answer::Counter { value: deleted, revision: 3 }));
        }
        self.send(self.call(put("promoted/x", 0))).unwrap();
    }

    pub(super) fn revoked_tokens(&mut self, west: &History) {
        let session = self.session();
        let with = |token| conditions(|it| it.token = Some(token));
        let first = self.run_if(key("token"), add("/n"), with(REVOKED));
        self.send(write("/acl/revoked-tokens", format!("{} 5000 # ann\n", "ab".repeat(16)))).unwrap();
        assert_eq!(self.run_if(key("token"), add("/n"), with(REVOKED)), first);
        self.run_if(Identity::Anonymous, add("/n"), with([1; 16])).unwrap();
        for (identity, command) in [
            (Identity::Anonymous, add("/n")),
            (key("revoked"), add("/n")),
            (self.next_of(session), add(THERE)),
            (Identity::sessionless(ann(), None), open_session(5_000, "ann")),
            (Identity::Anonymous, self.map("")),
            (Identity::Anonymous, addition(9, west, tree("/s"), tree("/revoked"))),
        ] {
            refused(self.run_if(identity, command, with(REVOKED)), TOKEN_REVOKED);
        }
        // The refusal is kept, and that of a call of the keyspace is in its reply.
        refused(self.run(key("revoked"), add("/n")), TOKEN_REVOKED);
        self.run_if(Identity::sessionless(ann(), None), self.call(put("revoked", 0)), with(REVOKED)).unwrap();
        assert!(self.state.keyspace().store().get(b"revoked").is_none());
        // A step is taken before the token is checked.
        let mut step = with(REVOKED);
        step.step = Some(SessionStep::new(3, 0));
        refused(self.run_if(self.next_of(session), add("/n"), step), TOKEN_REVOKED);
        assert_eq!(self.state.last_step(session, 3), 2);
    }

    /// Only an administrator changes the map or the mirrors, but the leader takes steps in nobody's name.
    fn administrators(&mut self, west: &History) {
        let of_ann = Identity::sessionless(ann(), None);
        let Ok(Answer::SessionOpened { session, .. }) = self.run(of_ann.clone(), open_session(5_000, "ann"))
        else {
            panic!("a session opens")
        };
        self.send(write("/acl/admins", "ann")).unwrap();
        let names = AclNames { change_acl: "admins".into(), ..AclNames::default() };
        self.run(of_ann.clone(), Command::SetAcl(SetAcl { path: path("/"), names, if_generation: None }))
            .unwrap();
        let map =
            self.map(&self.state.cell_map().entries().split_inclusive('\n').skip(2).collect::<String>());
        let adding = addition(9, west, tree("/s"), tree("/last"));
        for command in [map.clone(), adding.clone(), self.mirror(5).command(Action::Remove).into()] {
            assert!(matches!(self.send(command), Err(Refusal::NotPermitted { .. })));
        }
        // A session's principal counts for the map, and not for a mirror.
        self.by(session, map).unwrap();
        self.by(session, adding.clone()).unwrap_err();
        self.run(of_ann, adding).unwrap();
        self.catch_up(9, west);
        // The refusal must not reveal a node to a stranger.
        self.run(Identity::sessionless(ann(), None), write("/secret/f", "")).unwrap();
        self.run(Identity::sessionless(ann(), None), set_acl("/secret/f", "admins")).unwrap();
        let by = conditions(|it| it.created_by = Some((path("/secret/f"), 1)));
        let outcome = self.run_if(Identity::Anonymous, write("/secret/f", "x"), by);
        assert!(matches!(outcome, Err(Refusal::NotPermitted { .. })), "{outcome:?}");
    }
}
