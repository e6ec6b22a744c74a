//! Writes that are done only while a lock is held.

use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::guard::Guard;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use bramah_wire::v1::txn_operation::Operation as Part;
use percent_encoding::percent_decode_str;

use crate::problem::{Problem, Result, answer};

/// The sequencer in `Bramah-Sequencer`.
pub(crate) fn parse(header: &str) -> Option<v1::Sequencer> {
    bramah_wire::sequencer::parse(&percent_decode_str(header).decode_utf8().ok()?)
}

/// A transaction that does the operation if the lock is held.
pub(crate) fn under(sequencer: v1::Sequencer, operation: Operation) -> Result<Operation> {
    let part = match operation {
        Operation::SetContents(set) => Part::SetContents(set),
        Operation::CreateDirectory(create) => Part::CreateDirectory(create),
        Operation::Delete(delete) => Part::Delete(delete),
        Operation::DeleteTree(delete) => Part::DeleteTree(delete),
        Operation::Increment(increment) => Part::Increment(increment),
        Operation::ResetCounter(reset) => Part::ResetCounter(reset),
        _ => return Err(Problem::invalid("this request does not support `Bramah-Sequencer`")),
    };
    Ok(Operation::Txn(v1::Txn {
        guards: vec![v1::Guard { guard: Some(Guard::Held(sequencer)) }],
        then: vec![v1::TxnOperation { operation: Some(part) }],
        otherwise: Vec::new(),
    }))
}

/// The outcome of the operation, from that of its transaction.
pub(crate) fn outcome(outcome: Outcome) -> Result<Outcome> {
    let mut done = answer!(Txn, outcome)?;
    if !done.held {
        let why = "the lock of this sequencer is no longer held; nothing was written";
        return Err(Problem::new(Code::SequencerInvalid, why));
    }
    done.outcomes.pop().and_then(|part| part.outcome).ok_or_else(Problem::answer_of_another_request)
}
