//! The requests that an operator needs when the disks are full, and for which the log keeps a reserve (guarantee G-8).

use crate::batch::decode_requests;
use crate::keyspace::{Operation, Step};
use crate::quota::Claim;
use crate::{Command, Request};

/// Whether all requests of an encoded sequence delete data, limit it, or change who may write it.
pub fn are_remedies(count: usize, requests: &[u8]) -> bool {
    decode_requests(count, requests).is_ok_and(|requests| requests.iter().all(is_remedy))
}

fn is_remedy(request: &Request) -> bool {
    match &request.command {
        Command::Delete(_) | Command::DeleteTree(_) | Command::SetQuota(_) | Command::SetAcl(_) => true,
        Command::SetContents(set) => Claim::of(&set.path, false) >= Claim::Access,
        Command::Keyspace(call) => {
            matches!(
                call.operation,
                Operation::Step(Step::Delete(_)) | Operation::Compact(_) | Operation::Revoke(_)
            )
        }
        _ => false,
    }
}
