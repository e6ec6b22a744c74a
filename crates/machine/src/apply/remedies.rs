//! The requests that an operator needs when the disks are full, and for which the log keeps a reserve (guarantee G-8).

use crate::command::definition::Definition;
use crate::encoding::batch::{Decoded, run};

/// Whether all requests of an encoded sequence delete data, limit it, or change who may write it.
pub fn are_remedies(count: usize, requests: &[u8]) -> bool {
    let helps = |Decoded { request, tagged, .. }| match tagged {
        Some(op) => op.facts().is_remedy,
        None => request.command.facts().is_remedy,
    };
    run(count, requests).is_ok_and(|all| all.iter().all(|it| Decoded::new(it, 0).is_ok_and(helps)))
}
