//! The requests that an operator needs when the disks are full, and for which the log keeps a reserve (guarantee G-8).

use crate::command::{Command, Request};
use crate::consul;
use crate::encoding::batch::{Decoded, run};
use crate::keyspace::{Operation, Step};
use crate::op::Op;
use crate::tree::quota::Claim;

/// Whether all requests of an encoded sequence delete data, limit it, or change who may write it.
pub fn are_remedies(count: usize, requests: &[u8]) -> bool {
    let helps = |Decoded { request, tagged, .. }| match tagged.as_deref() {
        None => is_remedy(&request),
        Some(Op::Consul(call)) => {
            matches!(&call.operation, consul::Operation::Txn(steps) if steps.iter().all(|step| step.verb.deletes()))
        }
        Some(Op::SetPrefixQuota(_)) => true,
        Some(_) => false,
    };
    run(count, requests).is_ok_and(|all| all.iter().all(|it| Decoded::new(it, 0).is_ok_and(helps)))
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
