//! Calls to the other replicas of the cell, by gRPC, and the links that carry them. `peer_service` answers them.
//!
//! `keeper` runs one task for each member, which keeps three connections to it, called *lanes*. It resolves
//! the name (`resolver`), races the addresses (`dialer`), verifies the peer's identity (`connection`), and
//! measures round trips (`round_trips`) and packet loss (`stalls`). Callers ask `link` for a lane, and never
//! see an address.

pub(crate) mod codec;
mod messages;
mod addresses;
mod stalls;
mod round_trips;
mod socket;
mod gossip;
mod known_folders;
mod connection;
mod link;
mod resolver;
mod dialer;
mod keeper;
mod links;
mod network;
mod introduction;
mod reports;
mod check_renewals;

pub(crate) use addresses::PeerAddresses;
pub use check_renewals::CheckRenewal;
pub(crate) use check_renewals::CheckRenewals;
pub(crate) use connection::{Local, Target};
pub(crate) use gossip::Gossip;
pub(crate) use introduction::{UNLINKED_LIMIT, introduce, is_wrong_port, unlinked, who_is_at};
pub(crate) use keeper::PROBE_INTERVAL;
pub(crate) use known_folders::KnownFolders;
pub use link::LinkStatus;
pub(crate) use link::{Lane, Link};
pub(crate) use links::Links;
pub(crate) use messages::{Body, HeartbeatAnswer};
pub(crate) use network::{Confirmations, MANY_REQUESTS, PeerNetwork};
pub use reports::PeerReport;
pub(crate) use reports::Reports;
pub(crate) use round_trips::MAX_ALLOWANCE;
pub(crate) use socket::SocketHandle;
