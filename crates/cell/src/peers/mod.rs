//! Calls to the other replicas of the cell, by gRPC. `peer_service` answers them.

pub(crate) mod codec;
mod addresses;
mod network;
mod introduction;
mod leader_transfer;
mod reports;

pub(crate) use addresses::PeerAddresses;
pub(crate) use introduction::{introduce, is_wrong_port, who_is_at};
pub(crate) use leader_transfer::LeaderTransfer;
pub(crate) use network::{PeerNetwork, channel};
pub use reports::PeerReport;
pub(crate) use reports::Reports;
