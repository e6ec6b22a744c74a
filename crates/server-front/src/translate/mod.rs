//! Translates between gRPC messages and the state machine: operations to commands, and outcomes, failures and
//! events to messages.

mod embargoes;
mod failures;
mod names;
mod operations;
mod outcomes;
mod events;
mod reads;

use std::time::Duration;

use bramah_cell::Cell;
use bramah_machine::internal::{EMBARGO_VERSION, LAPSE_VERSION, OpenOption, writes_map};
use bramah_machine::{Command, HISTORY_VERSION, Identity, Principal, State};
use bramah_wire::limits::{DEFAULT_DEADLINE, MAX_DEADLINE};
use bramah_wire::v1;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

pub use events::{changed_handle, event, handle_states, interest};
pub use failures::{
    batch_failure, failed, failure, invalid, propose_failure, refused, refused_for, unavailable, withheld,
    wrong_cell,
};
pub use names::{THROUGH_MOUNT, parse_name, without_mount};
pub(crate) use operations::work;
pub use operations::{Extras, Read, Work};
pub use outcomes::{named_sequencer, outcomes, sequencer, stat};
pub use reads::{Caller, read};

/// Translates an operation for this cell, unless some of its members could not read the command.
pub fn work_for(cell: &Cell, operation: Option<v1::Operation>) -> Result<Work, v1::Failure> {
    let mut work = work(operation, cell.name())?;
    if let Work::Write(Command::OpenNode(open), extras) = &mut work
        && !extras.opening.is_empty()
        && let version @ ..EMBARGO_VERSION = cell.read(State::version)
    {
        // Clients do without the options. Before version 6, they acquire the lock with a call of their own.
        let acquires = std::mem::take(&mut extras.opening).iter().find_map(OpenOption::acquires);
        if let Some(shared) = acquires.filter(|_| version == LAPSE_VERSION) {
            *open = open.clone().acquiring(shared);
        }
    }
    if let Work::Write(Command::DeclareCache(_), _) = work {
        cell.read(State::check_caching).map_err(|refusal| refused(&refusal))?;
    }
    if let Work::Write(command, extras) = &work
        && (extras.mounted.is_some() || writes_map(command))
        && cell.read(State::version) < HISTORY_VERSION
    {
        let why = "several cells need version 5, which this cell does not use yet; upgrade all its replicas";
        return Err(failure(v1::failure::Code::Unavailable, why.to_owned()));
    }
    Ok(work)
}

/// The deadline for the cell.
pub fn deadline(deadline_ms: u32) -> Instant {
    let asked = match deadline_ms {
        0 => DEFAULT_DEADLINE,
        ms => Duration::from_millis(ms.into()).min(MAX_DEADLINE),
    };
    Instant::now() + asked
}

/// The key under which the opening of a session is recorded. Callers cannot choose its prefix.
pub(crate) fn session_identity(principal: Principal, nonce: &[u8]) -> Identity {
    Identity::sessionless(principal, Some([b"session:", nonce].concat()))
}

/// The identity of a single call, whose key may be empty.
pub fn caller_identity(principal: Principal, key: &[u8]) -> Identity {
    let key = match (key.is_empty(), principal.name().is_empty()) {
        (true, _) => None,
        (false, true) => Some([b"call:", key].concat()),
        (false, false) => Some(key_of(&principal, key)),
    };
    Identity::sessionless(principal, key)
}

/// All callers share one set of keys. The key contains the principal, so that nobody can get the answer of
/// another one by guessing its key.
fn key_of(principal: &Principal, key: &[u8]) -> Vec<u8> {
    let name = principal.name().as_bytes();
    let digest =
        Sha256::new().chain_update([name.len() as u8]).chain_update(name).chain_update(key).finalize();
    [b"known:", &digest[..]].concat()
}
