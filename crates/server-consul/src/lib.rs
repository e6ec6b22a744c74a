//! Consul's API at a replica.
//!
//! # How a call works
//!
//! `door` identifies the caller, and `api` has a handler for each path.
//!
//! - **Keys and sessions** are in a table of the state machine. The `writer` numbers each call, so that it is done once although
//!   it is sent again after an election.
//! - **Services and nodes** are `files` of the registry. Each replica keeps them parsed in a `catalog`. A change is made in a
//!   `draft` of one node, and is written only if its files are still as the catalog had them.
//!   All that follows the catalog, such as DNS and the leader, looks only at what differs from the catalog that it last saw.
//! - **A read** passes the barrier, and takes its data and its index from one state. A `blocking` query then waits in the `hub`,
//!   where equal queries share their answer.
//! - **Checks** are run by the keeper of their node. All replicas together are one node, whose keeper is the `leader`.
//!
//! Nothing of this starts before some replica of the cell has `consul.listen`.
//!
//! **Unstable.** This is a part of `bramah-server`, which exports what programs may use. All else can change in any release.

mod options;
mod failures;
mod files;
mod catalog;
mod draft;
mod hub;
mod writer;
mod heartbeats;
mod service;
mod dns_names;
mod call;
mod blocking;
mod long_lists;
mod shapes;
mod api;
mod bound_sessions;
mod leader;
mod start;
mod door;

pub use api::consul_routes;
pub use bramah_consul::agent_calls::NODE as AGENT_HEADER;
pub use bramah_consul::names::of_service as service_directory;
pub use bramah_consul::probe::IpNet;
pub use bramah_consul::problem::MAY_HAVE_BEEN_DONE;
pub use options::ConsulOptions;
pub use start::ConsulFront;
