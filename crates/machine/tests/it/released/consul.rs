//! A history of Consul's table, which version 7 added: each operation and verb, with success and with failure.

use bramah_machine::internal::SetCapacity;
use bramah_machine::internal::consul::{
    Call, Edit, Error, FileEdit, MAX_STEPS, News, Operation, Reply, Step, Table, Terms, Uuid, Verb, table,
};
use bramah_machine::keyspace::Origin;
use bramah_machine::{Command, Identity, Principal};

use super::history::{History, ann, delete, directory, path, set_acl};
use super::version_5::write;
use super::{SENDER, kind};

/// The sessions, by what their end does to their keys.
pub(super) const RELEASING: Uuid = Uuid([1; 16]);
const DELETING: Uuid = Uuid([2; 16]);
const LASTING: Uuid = Uuid([3; 16]);

pub(super) fn told() -> History {
    let mut history = History::new();
    history.raise(6, 9).unwrap();
    history.tagged(history.numbered(Operation::Open)).unwrap_err();
    history.raise(7, 9).unwrap();
    history.consul(Operation::Open);
    history.consul_keys();
    history.consul_catalog();
    history.consul_locks();
    history.consul_limits();
    history
}

/// What a front end learns from an entry. The text names no field, so that the internal types may change.
pub(super) fn text_of(news: &News) -> String {
    let replies = news.replies.iter().map(|(number, reply)| match reply {
        Ok(Reply::Done) => format!("{number} done"),
        Ok(Reply::Entries(entries)) => format!("{number} {:?}", postcard::to_stdvec(entries).unwrap()),
        Ok(Reply::Session(session)) => format!("{number} {:?}", postcard::to_stdvec(session).unwrap()),
        Err(error) => format!("{number} {}", text_of_error(error)),
    });
    replies.chain(news.keys.iter().map(|key| format!(" {key}"))).collect()
}

fn text_of_error(error: &Error) -> String {
    match error {
        Error::Steps(steps) => {
            format!("{:?}", Vec::from_iter(steps.iter().map(|(at, error)| (at, text_of_error(error)))))
        }
        other => kind(format!("{other:?}")),
    }
}

fn txn(steps: &[(Verb, &str)]) -> Operation {
    let step =
        |&(verb, key): &(Verb, &str)| Step { verb, key: key.into(), value: verb.name().into(), flags: 7 };
    Operation::Txn(steps.iter().map(step).collect())
}

pub(super) fn creation(id: Uuid) -> Operation {
    let terms = Terms {
        name: "worker".into(),
        node: "host".into(),
        node_checks: vec!["serfHealth".into()],
        service_checks: vec!["service:web".into()],
        deletes: id == DELETING,
        lock_delay_ns: 15_000_000_000,
        ttl: "10s".into(),
        lifetime_ms: (id != LASTING).then_some(20_000),
    };
    Operation::Create(id, terms.into())
}

impl History {
    pub(super) fn numbered(&self, operation: Operation) -> Call {
        let number = self.entries.len() as u64;
        Call { origin: Origin { sender: SENDER, number, settled: number - 1 }, operation }
    }

    pub(super) fn consul(&mut self, operation: Operation) {
        self.tagged(self.numbered(operation)).unwrap();
    }

    pub(super) fn table(&self) -> &Table {
        table(&self.state).unwrap()
    }

    /// Whether the transaction changes a key.
    pub(super) fn changes(&mut self, steps: &[(Verb, &str)]) -> bool {
        let before = self.table().revision;
        self.consul(txn(steps));
        self.table().revision > before
    }

    fn consul_keys(&mut self) {
        assert!(self.changes(&[
            (Verb::Set, "a"),
            (Verb::Cas(0), "b"),
            (Verb::Set, "t/1"),
            (Verb::Set, "t/2")
        ]));
        assert!(!self.changes(&[(Verb::Set, "a")]));
        let index = self.table().keys.index_of("a");
        for verb in [
            Verb::Get,
            Verb::GetOrEmpty,
            Verb::GetTree,
            Verb::CheckSession(None),
            Verb::CheckIndex(index),
            Verb::CheckNotExists,
        ] {
            for key in ["a", "t/"] {
                assert!(!self.changes(&[(verb, key)]));
            }
        }
        assert!(!self.changes(&[(Verb::Set, "undone"), (Verb::Cas(0), "a"), (Verb::DeleteCas(99), "b")]));
        assert!(self.changes(&[
            (Verb::Cas(index), "a"),
            (Verb::DeleteCas(index), "b"),
            (Verb::DeleteTree, "t/")
        ]));

        // A copy of a call has no effect.
        let call = self.numbered(txn(&[(Verb::Set, "once")]));
        self.tagged(call.clone()).unwrap();
        assert!(self.changes(&[(Verb::Delete, "once")]));
        self.tagged(call).unwrap();
        assert!(self.table().keys.get("once").is_none());
    }

    fn consul_catalog(&mut self) {
        let names =
            ["/services/.nodes/host", "/services/web/host@1", "/services/web/host@2", "/services/db/host@3"];
        // The second edit is overtaken, because the files exist by then.
        for attachment in ["first", "second"] {
            let file = |name| FileEdit {
                path: path(name),
                known: None,
                new: Some(("{}".into(), attachment.into())),
            };
            self.consul(Operation::Edit(Edit(names.map(file).into())));
        }
        let known = Some(self.state.revision());
        self.consul(Operation::Edit(Edit(vec![FileEdit { path: path(names[2]), known, new: None }])));
        self.send(Command::Delete(delete(names[3]))).unwrap();
        self.send(write("/services/native/1", "{}")).unwrap();
        let attachments = names.map(|name| self.table().attachment(&path(name)).cloned());
        assert_eq!(attachments, [Some("first".into()), Some("first".into()), None, None]);
    }

    fn consul_locks(&mut self) {
        assert!(!self.changes(&[(Verb::Lock(RELEASING), "released")]));
        for (id, key) in [(RELEASING, "released"), (DELETING, "deleted"), (LASTING, "unlocked")] {
            self.consul(creation(id));
            assert!(self.changes(&[(Verb::Lock(id), key), (Verb::CheckSession(Some(id)), key)]));
        }
        assert!(!self.changes(&[(Verb::Lock(LASTING), "released"), (Verb::Unlock(LASTING), "deleted")]));
        assert!(self.changes(&[(Verb::Unlock(LASTING), "unlocked")]));
        self.consul(Operation::End(RELEASING));
        assert!(!self.changes(&[(Verb::Lock(LASTING), "released")]));
        self.pass(15_000);
        assert!(self.changes(&[(Verb::Lock(LASTING), "released")]));
        self.consul(Operation::Renew(RELEASING));
        self.consul(Operation::Renew(DELETING));
        for (ends_sessions, stays) in [(true, true), (false, true), (true, false)] {
            self.pass(11_000);
            self.consul(Operation::Upkeep { ends_sessions });
            assert_eq!(self.table().keys.get("deleted").is_some(), stays);
        }
    }

    fn consul_limits(&mut self) {
        assert!(!self.changes(&[(Verb::Set, "many"); MAX_STEPS + 1]));
        for bytes in [Some(1), None] {
            self.tagged(SetCapacity { bytes, is_of_disk: false }).unwrap();
            assert_eq!(self.changes(&[(Verb::Set, "room")]), bytes.is_none());
        }
        let superuser = Identity::sessionless(Principal::superuser(), None);
        for command in
            [write("/acl/team", "ann"), directory("/consul/team", true), set_acl("/consul/team", "team")]
        {
            self.run(superuser.clone(), command).unwrap();
        }
        assert!(!self.changes(&[(Verb::Set, "team/lock")]));
        for operation in [creation(RELEASING), txn(&[(Verb::Lock(RELEASING), "team/lock")])] {
            self.tagged_by(&Identity::sessionless(ann(), None), &self.numbered(operation)).unwrap();
        }
        assert_eq!(self.table().keys.held_by(RELEASING).count(), 1);
    }
}
