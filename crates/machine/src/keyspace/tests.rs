//! Tests of the keyspace, through the state that contains it.

mod model;
mod rules;
mod formats;
mod groups;

use bytes::Bytes;

use super::*;
use crate::command::{Command, Request};
use crate::encoding::batch::Batch;
use crate::names::principal::Principal;
use crate::sessions::session::Identity;
use crate::state::State;
use crate::testing::Cell;

/// A state whose calls come from one sender, and a second replica that applies the same.
struct Replicas {
    state: State,
    other: State,
    time_ms: u64,
    calls: u64,
    principal: Principal,
    token: Option<Token>,
    events: Vec<KeyEvent>,
}

impl Replicas {
    fn new() -> Replicas {
        let (state, principal) = (Cell::newest().state, Principal::anonymous());
        Replicas {
            other: state.clone(),
            state,
            time_ms: 1_000_000,
            calls: 0,
            principal,
            token: None,
            events: Vec::new(),
        }
    }

    fn store(&self) -> &Store {
        self.state.keyspace().store()
    }

    fn request(&mut self, operation: Operation) -> Request {
        self.calls += 1;
        let origin = Origin { sender: 7, number: self.calls, settled: 0 };
        let command = Command::Keyspace(Box::new(Call { origin, token: self.token.clone(), operation }));
        Request { identity: Identity::sessionless(self.principal.clone(), None), command }
    }

    fn apply(&mut self, request: &Request) -> Option<Result<Applied, Error>> {
        let request = Request::decode(&request.encode().unwrap()).unwrap();
        let batch = Batch { time_ms: self.time_ms, requests: vec![request] };
        let mut effects = Effects { sender: Some(7), ..Effects::default() };
        self.other.apply_decoded(batch.clone(), 1, &mut Vec::new());
        self.state.apply_with_effects(batch, 1, &mut Vec::new(), &mut effects)[0].clone().unwrap();
        self.events.append(&mut effects.events);
        effects.replies.pop().map(|(_, result)| result)
    }

    fn call(&mut self, operation: Operation) -> Result<Applied, Error> {
        let request = self.request(operation);
        self.apply(&request).expect("a reply")
    }

    fn refusal(&mut self, operation: Operation) -> Option<Error> {
        self.call(operation).err()
    }

    fn put(&mut self, key: &str, value: &str) -> i64 {
        self.call(Operation::Step(put(key, value, 0))).unwrap().revision
    }

    fn command(&mut self, command: Command) {
        self.apply(&Request { identity: Identity::Anonymous, command });
    }

    /// The other replica starts again from a snapshot, and must have had the same state.
    fn restart_other(&mut self) {
        let mut bytes = Vec::new();
        self.other.write_snapshot(&mut bytes).unwrap();
        self.other = State::read_snapshot(&mut &bytes[..]).unwrap();
        assert_eq!(self.other.digest(), self.state.digest());
        assert_eq!(self.other.memory_bytes(), self.state.memory_bytes());
        assert_eq!(self.other.keyspace().bytes(), self.state.keyspace().bytes());
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn range(start: &str, end: &str) -> KeyRange {
    KeyRange { start: bytes(start), end: bytes(end) }
}

fn put(key: &str, value: &str, lease: i64) -> Step {
    Step::Put(Put { key: bytes(key), value: Some(bytes(value)), lease: Some(lease), returns_previous: false })
}

fn delete(start: &str, end: &str) -> Step {
    Step::Delete(Delete { range: range(start, end), returns_previous: false })
}

fn all_of(then: Vec<Step>) -> Operation {
    Operation::Txn(Txn(vec![Branches { then, ..Branches::default() }]))
}

const UPKEEP: Operation = Operation::Upkeep { ends_leases: true, compacts_to: None };
