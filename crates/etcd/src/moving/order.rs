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

/// Further flags of a switch. They follow the order, where replicas of earlier releases ignore them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchChecks {
    /// The standby need not keep up.
    pub accepts_lag: bool,
    /// Where the members serve their metrics, with `https://` for TLS. Empty: at their client addresses.
    pub metrics: Vec<String>,
}

impl SwitchChecks {
    /// The request for an order with these.
    pub fn request(&self, order: &Order) -> pb::ImportRequest {
        let step = postcard::to_stdvec(&(MARKER, order, self)).expect("an order can be encoded");
        pb::ImportRequest { id: 0, step: step.into() }
    }

    /// Those in a request that has an order. The command of an earlier release has no flag with which to accept a lag.
    pub fn of(request: &pb::ImportRequest) -> SwitchChecks {
        let sent = postcard::from_bytes(&request.step).map(|(_, _, checks): (u8, Order, _)| checks);
        sent.unwrap_or(SwitchChecks { accepts_lag: true, metrics: Vec::new() })
    }
}

impl Order {
    /// The request that carries it.
    pub fn request(&self) -> pb::ImportRequest {
        SwitchChecks::default().request(self)
    }

    /// The order in a request, unless that is a step of an import.
    pub fn of(request: &pb::ImportRequest) -> Option<Order> {
        postcard::from_bytes(request.step.strip_prefix(&[MARKER])?).ok()
    }
}
