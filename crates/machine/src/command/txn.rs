//! `Txn`: checks guards, then does one of two lists of operations, all or none (guarantee N-9).

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Nodes, Sender, Touches, Use};
use crate::command::{
    Command, CreateDirectory, Delete, DeleteTree, Increment, ResetCounter, SetAcl, SetContents,
};
use crate::limits::MAX_TXN_PARTS;
use crate::names::path::Path;
use crate::names::sequencer::Sequencer;
use crate::planted::{self, Bug};
use crate::results::invalid::{Invalid, TxnPart};
use crate::results::outcome::{Answer, Outcome, Refusal};
use crate::results::response::Response;
use crate::state::State;

/// Executes the operations of `then` if all guards hold, and those of `otherwise` if not. If one of them is
/// refused, none takes effect. All changes have the same revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Txn {
    /// The conditions.
    pub guards: Vec<Guard>,
    /// The operations if all guards hold.
    pub then: Vec<TxnOperation>,
    /// The operations if a guard does not hold.
    pub otherwise: Vec<TxnOperation>,
}

/// A condition on the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Guard {
    /// The node exists.
    Exists(Path),
    /// The node does not exist.
    Absent(Path),
    /// The node has this content generation; 0: the node does not exist.
    Generation(Path, u64),
    /// The sequencer is valid: its lock is still held.
    Held(Sequencer),
    /// The value of the counter compares in this way with a number. A missing counter never does.
    Counter(Path, Comparison, i64),
}

/// A comparison of a counter with a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Comparison {
    /// Less than the number.
    Less,
    /// Less than or equal to the number.
    AtMost,
    /// Equal to the number.
    Equal,
    /// Not equal to the number.
    NotEqual,
    /// Greater than or equal to the number.
    AtLeast,
    /// Greater than the number.
    Greater,
}

impl Comparison {
    fn holds(self, ordering: Ordering) -> bool {
        match self {
            Comparison::Less => ordering.is_lt(),
            Comparison::AtMost => ordering.is_le(),
            Comparison::Equal => ordering.is_eq(),
            Comparison::NotEqual => ordering.is_ne(),
            Comparison::AtLeast => ordering.is_ge(),
            Comparison::Greater => ordering.is_gt(),
        }
    }
}

/// An operation in a transaction: the commands of the same names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum TxnOperation {
    /// Writes the contents of a file.
    SetContents(SetContents),
    /// Creates a directory.
    CreateDirectory(CreateDirectory),
    /// Deletes a node.
    Delete(Delete),
    /// Deletes a node and everything below it.
    DeleteTree(DeleteTree),
    /// Adds to a counter.
    Increment(Increment),
    /// Sets a counter to a value.
    ResetCounter(ResetCounter),
    /// Sets the ACL names of a node.
    SetAcl(SetAcl),
}

impl TxnOperation {
    pub(crate) fn command(self) -> Command {
        match self {
            TxnOperation::SetContents(command) => Command::SetContents(command),
            TxnOperation::CreateDirectory(command) => Command::CreateDirectory(command),
            TxnOperation::Delete(command) => Command::Delete(command),
            TxnOperation::DeleteTree(command) => Command::DeleteTree(command),
            TxnOperation::Increment(command) => Command::Increment(command),
            TxnOperation::ResetCounter(command) => Command::ResetCounter(command),
            TxnOperation::SetAcl(command) => Command::SetAcl(command),
        }
    }
}

impl Guard {
    fn holds(&self, state: &State) -> bool {
        match self {
            Guard::Exists(path) => state.node(path).is_some(),
            Guard::Absent(path) => state.node(path).is_none(),
            Guard::Generation(path, wanted) => {
                state.node(path).map_or(0, |node| node.content_generation) == *wanted
            }
            Guard::Held(sequencer) => state.check_sequencer(sequencer).is_ok(),
            Guard::Counter(path, comparison, value) => {
                state.get_counter(path).is_ok_and(|(current, _)| comparison.holds(current.cmp(value)))
            }
        }
    }
}

impl Definition for Txn {
    fn facts(&self) -> Facts<'_> {
        // The right to each operation depends on what those before it have done, so `apply` checks it.
        Facts {
            since: 1,
            sender: Sender::Anybody,
            touches: Touches::Several(self),
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, mut context: Context<'_>) -> Outcome {
        let Context { caller, .. } = context;
        let state = &mut *context.state;
        self.check()?;
        let permissions = state.permissions_of_command(&caller.principal);
        self.guards.iter().try_for_each(|guard| permissions.permit_guard(guard))?;
        let held = self.guards.iter().all(|guard| guard.holds(state));
        let operations = if held { self.then } else { self.otherwise };
        // A transaction is one step: once it has begun, the limit for the entry does not stop it.
        let work_left = state.work_left;
        if work_left > 0 {
            state.work_left = usize::MAX;
        }
        let outcome = apply_all(operations, context.part());
        if work_left > 0 {
            let steps = usize::MAX - context.state.work_left;
            context.state.work_left = work_left.saturating_sub(steps);
        }
        outcome.map(|answers| Answer::Txn { held, answers })
    }
}

impl Txn {
    fn check(&self) -> Result<(), Refusal> {
        let lists = [
            (TxnPart::Guards, self.guards.len()),
            (TxnPart::Then, self.then.len()),
            (TxnPart::Otherwise, self.otherwise.len()),
        ];
        match lists.into_iter().find(|(_, parts)| *parts > MAX_TXN_PARTS) {
            Some((what, parts)) => Err(Refusal::Invalid(Invalid::TxnTooLong { what, parts: parts as u64 })),
            None => Ok(()),
        }
    }
}

/// Does all operations, or none.
fn apply_all(operations: Vec<TxnOperation>, mut context: Context<'_>) -> Result<Vec<Answer>, Refusal> {
    let before = context.state.clone();
    let told = context.events.len();
    let caller = if before.rules.empties_after_transactions() {
        context.caller.in_txn()
    } else {
        context.caller.clone()
    };
    let mut answers = Vec::with_capacity(operations.len());
    for (part, operation) in (0..).zip(operations) {
        match apply_one(operation.command(), Context { caller: &caller, ..context.part() }) {
            Ok(reply) => answers.push(reply.into()),
            Err(why) => {
                if !planted::is(Bug::TxnHalfDone) {
                    // The work took time, although its result is discarded.
                    *context.state = State { work_left: context.state.work_left, ..before };
                    context.events.truncate(told);
                }
                return Err(Refusal::TxnRefused { part, why: Box::new(why.into()) });
            }
        }
    }
    caller.end_txn(context.state, context.events);
    Ok(answers)
}

fn apply_one(command: Command, context: Context<'_>) -> Response {
    context.state.permissions_of_command(&context.caller.principal).permit_sender(command.facts().sender)?;
    command.apply(context)
}

impl Nodes for Txn {
    fn nodes(&self) -> Vec<(Path, Use)> {
        let guards = self.guards.iter().filter_map(|guard| match guard {
            Guard::Exists(path)
            | Guard::Absent(path)
            | Guard::Generation(path, _)
            | Guard::Counter(path, ..) => Some((path, Use::Read)),
            // It names a lock of this cell, and is false if that has moved.
            Guard::Held(_) => None,
        });
        let operations = self.then.iter().chain(&self.otherwise).map(|operation| match operation {
            TxnOperation::SetContents(set) => (&set.path, Use::Change),
            TxnOperation::CreateDirectory(create) => (&create.path, Use::Change),
            TxnOperation::Increment(increment) => (&increment.path, Use::Change),
            TxnOperation::ResetCounter(reset) => (&reset.path, Use::Change),
            TxnOperation::Delete(delete) => (&delete.path, Use::Delete),
            TxnOperation::DeleteTree(delete) => (&delete.path, Use::Delete),
            TxnOperation::SetAcl(set) => (&set.path, Use::SetAcl),
        });
        guards.chain(operations).map(|(path, usage)| (path.clone(), usage)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Delete;
    use crate::names::principal::Principal;
    use crate::testing::*;
    use crate::tree::event::Change;

    fn write(text: &str, contents: &'static str) -> TxnOperation {
        let contents = bytes::Bytes::from_static(contents.as_bytes());
        TxnOperation::SetContents(SetContents {
            path: path(text),
            contents,
            if_generation: None,
            parents: false,
        })
    }

    fn add(text: &str, delta: i64) -> TxnOperation {
        TxnOperation::Increment(Increment {
            path: path(text),
            delta,
            create: true,
            floor: None,
            ceiling: None,
        })
    }

    fn remove(text: &str) -> TxnOperation {
        TxnOperation::Delete(Delete { path: path(text), if_generation: None })
    }

    fn txn(guards: Vec<Guard>, then: Vec<TxnOperation>, otherwise: Vec<TxnOperation>) -> Command {
        Command::Txn(Txn { guards, then, otherwise })
    }

    /// Guarantee N-9: all changes in one revision, and one answer an operation.
    #[test]
    fn does_one_of_two_lists() {
        let mut cell = Cell::with(&["/d"]);
        let command = txn(
            vec![Guard::Exists(path("/d")), Guard::Absent(path("/d/a"))],
            vec![write("/d/a", "x"), add("/n", 5), add("/n", 2)],
            vec![add("/otherwise", 1)],
        );
        let answers = vec![
            Answer::Written { generation: 1, revision: 2, created: true },
            Answer::Counter { value: 5, revision: 2 },
            Answer::Counter { value: 7, revision: 2 },
        ];
        assert_eq!(cell.run(command.clone()), Ok(Answer::Txn { held: true, answers }));
        assert!(cell.told().iter().all(|event| event.revision == 2));
        let answers = vec![Answer::Counter { value: 1, revision: 3 }];
        assert_eq!(cell.run(command), Ok(Answer::Txn { held: false, answers }));
        assert_eq!((cell.value("/n"), cell.value("/otherwise")), (7, 1));
    }

    /// Guarantee N-9: if one operation is refused, nothing is done.
    #[test]
    fn does_all_or_nothing() {
        let mut cell = Cell::new();
        cell.run(set("/a", "x")).unwrap();
        cell.told();
        let command = txn(Vec::new(), vec![remove("/a"), add("/n", 1), remove("/missing")], Vec::new());
        let why = Box::new(Refusal::NotFound { path: path("/missing") });
        assert_eq!(cell.refused(command), Refusal::TxnRefused { part: 2, why });
        assert!(cell.told().is_empty());
        cell.run(txn(Vec::new(), vec![remove("/a"), write("/a", "y")], Vec::new())).unwrap();
        let changes: Vec<Change> = cell.told().into_iter().map(|event| event.change).collect();
        assert_eq!(
            changes,
            [Change::Deleted, Change::Created { kind: crate::results::stat::NodeKind::File }]
        );
    }

    /// Guarantee N-9: what a guard can look at.
    #[test]
    fn guards_look() {
        let mut cell = Cell::new();
        cell.run(set("/f", "x")).unwrap();
        cell.run(set("/f", "y")).unwrap();
        cell.run(increment("/n", 5)).unwrap();
        let mut holds = |guard| match cell.run(txn(vec![guard], Vec::new(), Vec::new())) {
            Ok(Answer::Txn { held, .. }) => held,
            other => panic!("{other:?}"),
        };
        assert!(holds(Guard::Generation(path("/f"), 2)) && !holds(Guard::Generation(path("/f"), 1)));
        assert!(holds(Guard::Generation(path("/none"), 0)) && !holds(Guard::Generation(path("/f"), 0)));
        use Comparison::*;
        for (comparison, of_4, of_5, of_6) in [
            (Less, false, false, true),
            (AtMost, false, true, true),
            (Equal, false, true, false),
            (NotEqual, true, false, true),
            (AtLeast, true, true, false),
            (Greater, true, false, false),
        ] {
            let mut compares = |value| holds(Guard::Counter(path("/n"), comparison, value));
            assert_eq!((compares(4), compares(5), compares(6)), (of_4, of_5, of_6), "{comparison:?}");
        }
        assert!(
            !holds(Guard::Counter(path("/f"), NotEqual, 1)) && !holds(Guard::Counter(path("/none"), Less, 1))
        );
    }

    /// Guarantees L-4, N-9: a write that is fenced by a lock is done while the lock is held, and not after.
    #[test]
    fn a_sequencer_guards() {
        let mut cell = Cell::new();
        cell.run(set("/l", "")).unwrap();
        let session = cell.open_session();
        let handle = cell.open(session, "/l");
        cell.acquire(session, handle).unwrap();
        let sequencer = cell.state.sequencer_of(cell.state.handle(session, handle).unwrap()).unwrap();
        let fenced = txn(vec![Guard::Held(sequencer)], vec![add("/n", 1)], Vec::new());
        cell.run(fenced.clone()).unwrap();
        cell.release(session, handle).unwrap();
        assert_eq!(cell.run(fenced), Ok(Answer::Txn { held: false, answers: Vec::new() }));
        assert_eq!(cell.value("/n"), 1);
    }

    /// Guarantees L-4, N-9: who may write and not read fences its writes all the same, and ties handles to its lock; who may do
    /// neither is told nothing of it.
    #[test]
    fn who_may_only_write_fences_its_writes() {
        let mut cell = Cell::with(&["/acl"]);
        let (ann, eve) = (Principal::named("ann").unwrap(), Principal::named("eve").unwrap());
        let known =
            |principal: &Principal| crate::sessions::session::Identity::sessionless(principal.clone(), None);
        cell.run(set("/acl/ann", "ann")).unwrap();
        cell.run(set("/acl/nobody", "")).unwrap();
        cell.run(set("/l", "")).unwrap();
        let names = crate::names::principal::AclNames {
            read: "nobody".into(),
            write: "ann".into(),
            ..Default::default()
        };
        let set_acl = SetAcl { path: path("/l"), names, if_generation: None };
        cell.run(Command::SetAcl(set_acl)).unwrap();
        let mut session_of = |principal| match cell.apply(known(principal), open_session(12_000)) {
            Ok(Answer::SessionOpened { session, .. }) => session,
            other => panic!("{other:?}"),
        };
        let (of_ann, of_eve) = (session_of(&ann), session_of(&eve));
        let mode = crate::sessions::handle::Mode { write: true, ..crate::sessions::handle::Mode::default() };
        let open = |text| crate::command::OpenNode {
            path: path(text),
            mode,
            create: Some(file()),
            lock_delay_ms: 0,
            within: None,
        };
        let lock = opened(cell.by(of_ann, Command::OpenNode(open("/l"))));
        cell.acquire(of_ann, lock).unwrap();
        let sequencer = cell.state.sequencer_of(cell.state.handle(of_ann, lock).unwrap()).unwrap();
        let fenced = txn(vec![Guard::Held(sequencer.clone())], vec![add("/n", 1)], Vec::new());
        let tie = |handle| {
            let sequencer = Some(sequencer.clone());
            Command::SetSequencer(crate::command::SetSequencer { handle, sequencer })
        };
        let mut others = |session| opened(cell.by(session, Command::OpenNode(open("/f"))));
        let (ann_s, eve_s) = (others(of_ann), others(of_eve));
        let held = |outcome: Outcome| matches!(outcome, Ok(Answer::Txn { held: true, .. }));
        assert!(held(cell.by(of_ann, fenced.clone())) && held(cell.apply(known(&ann), fenced.clone())));
        assert_eq!(cell.by(of_ann, tie(ann_s)), Ok(Answer::Done));
        let reading = txn(vec![Guard::Exists(path("/l"))], Vec::new(), Vec::new());
        for refused in [
            cell.by(of_eve, fenced.clone()),
            cell.apply(known(&eve), fenced.clone()),
            cell.by(of_eve, tie(eve_s)),
            cell.by(of_ann, reading),
        ] {
            let right = crate::names::principal::Right::Read;
            assert!(
                matches!(&refused, Err(Refusal::NotPermitted { right: it, .. }) if *it == right),
                "{refused:?}"
            );
        }
        cell.release(of_ann, lock).unwrap();
        assert_eq!(cell.by(of_ann, fenced), Ok(Answer::Txn { held: false, answers: Vec::new() }));
        assert_eq!(cell.value("/n"), 2);
    }

    #[test]
    fn bounds_the_parts() {
        let mut cell = Cell::new();
        let guards = |count| vec![Guard::Exists(path("/")); count];
        let list = |count| vec![add("/n", 1); count];
        cell.run(txn(guards(128), list(128), list(128))).unwrap();
        for command in [
            txn(guards(129), Vec::new(), Vec::new()),
            txn(Vec::new(), list(129), Vec::new()),
            txn(Vec::new(), Vec::new(), list(129)),
        ] {
            assert!(matches!(cell.refused(command), Refusal::InvalidArgument { .. }));
        }
        assert_eq!(cell.value("/n"), 128);
    }

    /// Guarantee N-8: a recursive delete is one step.
    #[test]
    fn deletes_a_tree_at_once() {
        let mut cell = Cell::with(&["/a", "/a/b", "/a/b/c", "/ab"]);
        cell.run(set("/a/b/f", "x")).unwrap();
        let delete_tree = |text| Command::DeleteTree(DeleteTree { path: path(text) });
        cell.told();
        assert_eq!(cell.run(delete_tree("/a")), Ok(Answer::Deleted { revision: 6 }));
        let told = cell.told();
        assert_eq!(told.len(), 4);
        assert!(told.iter().all(|event| event.revision == 6 && event.change == Change::Deleted));
        assert_eq!(cell.state.node_count(), 2);
        assert_eq!(cell.refused(delete_tree("/")), Refusal::RootImmutable);
        assert_eq!(cell.refused(delete_tree("/a")), Refusal::NotFound { path: path("/a") });
    }

    /// Guarantees N-4, N-9: an ephemeral directory that is empty in the middle of a transaction is there at its end if it has another
    /// child then, with its ACL; else it goes.
    #[test]
    fn an_ephemeral_directory_gets_another_child() {
        for (parents, again) in [(false, true), (true, true), (false, false)] {
            let mut cell = Cell::newest();
            let session = cell.open_session();
            let acl = crate::names::principal::AclNames { change_acl: "team".into(), ..Default::default() };
            let directory = crate::command::Creation {
                kind: crate::results::stat::NodeKind::Directory,
                ephemeral: true,
                acl: Some(acl.clone()),
                ..file()
            };
            let mode =
                crate::sessions::handle::Mode { write: true, ..crate::sessions::handle::Mode::default() };
            let open = crate::command::OpenNode {
                path: path("/d"),
                mode,
                create: Some(directory),
                lock_delay_ms: 0,
                within: None,
            };
            let handle = opened(cell.by(session, Command::OpenNode(open)));
            cell.run(set("/d/old", "x")).unwrap();
            cell.close(session, handle).unwrap();
            let new = TxnOperation::SetContents(SetContents {
                path: path("/d/new"),
                contents: bytes::Bytes::new(),
                if_generation: None,
                parents,
            });
            let mut then = vec![remove("/d/old")];
            then.extend(again.then_some(new));
            cell.told();
            cell.run(txn(Vec::new(), then, Vec::new())).unwrap();
            let revision = cell.state.revision();
            assert!(cell.told().iter().all(|event| event.revision == revision));
            match cell.state.stat(&path("/d")) {
                Ok(stat) => assert!(again && stat.ephemeral && stat.acl == acl),
                Err(_) => assert!(!again),
            }
            let _ = cell.run(delete("/d/new"));
            assert_eq!(cell.state.node_count(), 1);
        }
    }
}
