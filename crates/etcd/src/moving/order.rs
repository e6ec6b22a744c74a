//! What an operator asks of the cell. It travels as an import, because the list of methods is released.

use serde::{Deserialize, Serialize};

use crate::pb;

/// No step of an import begins with this byte.
const MARKER: u8 = 0x7f;

/// A command of `bramah etcd`. The order is part of the protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the fields are the flags of the commands")]
pub enum Order {
    Follow { addresses: Vec<String> },
    Switch { force: bool, no_root_certificate: bool, bcrypt_cost: Option<u32> },
    SwitchBack { bcrypt_cost: Option<u32> },
    Finish { discard: bool, force: bool },
}

impl Order {
    /// The request that carries it.
    pub fn request(&self) -> pb::ImportRequest {
        let step = postcard::to_stdvec(&(MARKER, self)).expect("an order can be encoded");
        pb::ImportRequest { id: 0, step: step.into() }
    }

    /// The order in a request, unless that is a step of an import.
    pub fn of(request: &pb::ImportRequest) -> Option<Order> {
        postcard::from_bytes(request.step.strip_prefix(&[MARKER])?).ok()
    }
}
