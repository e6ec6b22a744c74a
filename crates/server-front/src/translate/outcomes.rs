//! Translates the outcomes of commands.

use bramah_cell::ProposeError;
use bramah_cell::internal::Responses;
use bramah_machine::internal::{self as machine, Opened, Rejection, Response, has_moved, revealed};
use bramah_machine::{AclNames, Answer, HandleId, NodeKind, Refusal, Sequencer, Stat, State};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::handle_state::Place;
use bramah_wire::v1::outcome::Outcome as Reply;

use super::embargoes::embargo;
use super::failures::{failed, failure, propose_failure, refused_for};

/// The outcome of each request of a submission. If it failed as a whole, that failure repeats without end.
pub fn outcomes(result: Result<Responses, ProposeError>) -> impl Iterator<Item = v1::Outcome> {
    let failure = result.as_ref().err().map(|error| failed(propose_failure(error)));
    let (list, tried_before) = result.map(|it| (it.list, it.tried_before)).unwrap_or_default();
    list.into_iter().map(move |one| outcome(one, tried_before)).chain(failure.into_iter().cycle())
}

/// Translates an outcome of the state machine. `tried_before`: another copy of the command may have been
/// done.
fn outcome(response: Response, tried_before: bool) -> v1::Outcome {
    let reply = match revealed(response) {
        Ok(machine::Reply::Opened(Opened {
            handle: HandleId(handle),
            instance,
            created,
            acquired,
            has_moved,
            ..
        })) => {
            let lock_generation = acquired.map_or(0, |(generation, _)| generation);
            Reply::NodeOpened(v1::NodeOpened { handle, instance, created, lock_generation, has_moved })
        }
        Ok(machine::Reply::Withheld { waiters, notice }) => {
            let state = v1::HandleState { embargo: Some(embargo(&notice)), ..at(Place::Waiting) };
            Reply::Lock(v1::LockState { state: Some(state), waiters })
        }
        Ok(
            reply @ (machine::Reply::Plain(_)
            | machine::Reply::ConsulRenewal { .. }
            | machine::Reply::LeaseRenewed(_)
            | machine::Reply::MirrorEnded(_)),
        ) => answered(reply.into()),
        Err(refusal) => {
            // Only a session that ended hides the outcome of the other copy; otherwise that outcome is
            // returned again.
            let hidden = tried_before && matches!(refusal, Rejection::Plain(Refusal::SessionExpired { .. }));
            let failure = refused_for(refusal);
            Reply::Failure(v1::Failure {
                may_have_been_done: failure.may_have_been_done || hidden,
                ..failure
            })
        }
    };
    v1::Outcome { outcome: Some(reply) }
}

fn answered(answer: Answer) -> Reply {
    match answer {
        Answer::Written { generation, revision, created } => {
            Reply::Written(v1::Written { generation, revision, created })
        }
        Answer::Deleted { revision } => Reply::Deleted(v1::Deleted { revision }),
        Answer::Counter { value, revision } => Reply::Counter(v1::CounterValue { value, revision }),
        Answer::Done => Reply::Done(v1::Done {}),
        Answer::NodeOpened { handle: HandleId(handle), instance, created } => {
            Reply::NodeOpened(v1::NodeOpened { handle, instance, created, ..Default::default() })
        }
        Answer::LockAcquired { generation, shared } => {
            let state = v1::HandleState { lock_generation: generation, shared, ..at(Place::Holding) };
            Reply::Lock(v1::LockState { state: Some(state), waiters: 0 })
        }
        Answer::LockWaiting { waiters } => {
            Reply::Lock(v1::LockState { state: Some(at(Place::Waiting)), waiters })
        }
        Answer::LockApart => Reply::Lock(v1::LockState { state: Some(at(Place::Apart)), waiters: 0 }),
        Answer::Txn { held, answers } => {
            let done = |answer| v1::Outcome { outcome: Some(answered(answer)) };
            Reply::Txn(v1::TxnDone { held, outcomes: answers.into_iter().map(done).collect() })
        }
        Answer::AclSet { generation, revision } => Reply::AclSet(v1::AclSet { generation, revision }),
        Answer::SessionOpened { .. } | Answer::SessionEnded => Reply::Failure(failure(
            Code::Internal,
            "the response is for a session, but the request was not".to_owned(),
        )),
    }
}

/// The caller knows which handle this is about.
fn at(place: Place) -> v1::HandleState {
    v1::HandleState { place: place.into(), ..v1::HandleState::default() }
}

pub fn stat(stat: &Stat) -> v1::Stat {
    v1::Stat {
        kind: kind(stat.kind).into(),
        instance: stat.instance,
        content_generation: stat.content_generation,
        lock_generation: stat.lock_generation,
        acl_generation: stat.acl_generation,
        checksum: stat.checksum,
        length: stat.length,
        children: stat.children,
        created_revision: stat.created_revision,
        modified_revision: stat.modified_revision,
        ephemeral: stat.ephemeral,
        acl: Some(acl(&stat.acl)),
    }
}

pub(super) fn kind(kind: NodeKind) -> v1::Kind {
    match kind {
        NodeKind::Directory => v1::Kind::Directory,
        NodeKind::File => v1::Kind::File,
        NodeKind::Counter => v1::Kind::Counter,
    }
}

fn acl(names: &AclNames) -> v1::AclNames {
    let text = |name: &str| name.to_owned();
    v1::AclNames { read: text(&names.read), write: text(&names.write), change_acl: text(&names.change_acl) }
}

pub fn sequencer(sequencer: Sequencer) -> v1::Sequencer {
    let Sequencer { path, instance, generation, shared } = sequencer;
    v1::Sequencer { path: path.as_str().to_owned(), instance, generation, shared }
}

/// A sequencer that names its cell, if the cell knows others and the lock has always been its own.
pub fn named_sequencer(held: Sequencer, state: &State, cell: &str) -> v1::Sequencer {
    let has_moved = has_moved(state, &held.path);
    let short = sequencer(held);
    if has_moved || state.cell_map().cells.is_empty() {
        return short;
    }
    v1::Sequencer { path: format!("/ls/{cell}{}", short.path.trim_end_matches('/')), ..short }
}
