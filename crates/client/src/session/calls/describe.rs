//! What the client derives from an operation alone: whether it changes anything, whether the task goes on with it
//! after the caller has given up, and how error texts name it.

use bramah_wire::v1;
use bramah_wire::v1::operation::Operation as Op;

use crate::cell_map::MAP_PATH;

/// Whether the task goes on with a call after its caller has given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeepTrying {
    /// No. The caller has to find out whether it was executed.
    No,
    /// Only if it was sent, because the client must undo its effect.
    OnceSent,
    /// Yes: the call itself undoes something.
    Always,
}

impl KeepTrying {
    pub(crate) fn of(operation: &Op) -> Self {
        match operation {
            Op::OpenNode(_) | Op::Acquire(_) => Self::OnceSent,
            Op::CloseHandles(_) | Op::CancelAcquire(_) | Op::Release(_) => Self::Always,
            _ => Self::No,
        }
    }
}

/// Whether an operation changes anything.
pub(crate) fn has_effect(operation: &Op) -> bool {
    !matches!(
        operation,
        Op::GetContents(_)
            | Op::GetStat(_)
            | Op::ReadDirectory(_)
            | Op::GetCounter(_)
            | Op::ReadOnHandle(_)
            | Op::CheckSequencer(_)
            | Op::ListLocks(_)
            | Op::ListSessions(_)
            | Op::GetQuota(_)
            // It does no harm to do it twice.
            | Op::DeclareCache(_)
    )
}

/// The operation's verb and path, for error texts.
pub(crate) fn describe(operation: &v1::Operation) -> String {
    let (verb, object) = verb_and_object(operation);
    format!("{verb} {object}")
}

/// The operation's verb, for spans.
#[cfg(feature = "opentelemetry")]
pub(crate) fn name(operation: &v1::Operation) -> &'static str {
    verb_and_object(operation).0
}

fn verb_and_object(operation: &v1::Operation) -> (&'static str, String) {
    match &operation.operation {
        Some(Op::SetContents(op)) => ("set", op.path.clone()),
        Some(Op::CreateDirectory(op)) => ("mkdir", op.path.clone()),
        Some(Op::Delete(op)) => ("delete", op.path.clone()),
        Some(Op::DeleteTree(op)) => ("delete everything in", op.path.clone()),
        Some(Op::Increment(op)) => ("increment", op.path.clone()),
        Some(Op::ResetCounter(op)) => ("reset", op.path.clone()),
        Some(Op::GetContents(op)) if op.path == MAP_PATH => ("get", "the map of the cell".to_owned()),
        Some(Op::GetContents(op)) => ("get", op.path.clone()),
        Some(Op::GetStat(op)) => ("stat", op.path.clone()),
        Some(Op::ReadDirectory(op)) => ("list", op.path.clone()),
        Some(Op::GetCounter(op)) => ("read counter", op.path.clone()),
        Some(Op::OpenNode(op)) => ("open", op.path.clone()),
        Some(Op::CloseHandles(op)) => ("close", format!("{} handles", op.handles.len())),
        Some(Op::Acquire(op)) => ("acquire the lock of", handle(op.handle)),
        Some(Op::CancelAcquire(op)) => ("cancel the wait of", handle(op.handle)),
        Some(Op::Release(op)) => ("release the lock of", handle(op.handle)),
        Some(Op::SetSequencer(op)) => ("tie", handle(op.handle)),
        Some(Op::OnHandle(op)) => ("write through", handle(op.handle)),
        Some(Op::ReadOnHandle(op)) => ("read through", handle(op.handle)),
        Some(Op::SetAcl(op)) => ("set the ACL of", op.path.clone()),
        Some(Op::SetQuota(op)) => ("set the quota of", op.path.clone()),
        Some(Op::GetQuota(op)) => ("get the quota of", op.path.clone()),
        Some(Op::DeclareCache(op)) => ("cache", op.path.clone()),
        Some(Op::Txn(op)) => ("do", format!("a transaction of {} operations", op.then.len())),
        Some(Op::CheckSequencer(op)) => {
            ("check a sequencer of", op.sequencer.as_ref().map_or(String::new(), |it| it.path.clone()))
        }
        Some(Op::ListLocks(op)) => ("list locks", op.below.clone()),
        Some(Op::ListSessions(_)) => ("list", "sessions".into()),
        None => ("make", "an empty call".into()),
    }
}

fn handle(number: u64) -> String {
    format!("handle {number}")
}
