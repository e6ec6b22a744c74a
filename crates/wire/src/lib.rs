//! The protocols between a client and a cell, and between the replicas of a cell.
//!
//! [`v1`] contains the messages and services generated from `proto/`. [`transport`] makes connections, so
//! that a simulated network can replace TCP, [`pool`] shares them, and `tls` encrypts them. [`limits`]
//! contains the limits for both sides. `registry` describes an instance of a service, as it is stored in the
//! cell. [`trace_context`] is a call's trace context. [`diagnosis`] diagnoses a cell's problems from the
//! status of its replicas.

mod platform;
pub mod limits;
#[cfg(feature = "registry")]
pub mod registry;
pub mod trace_context;
pub mod transport;
pub mod pool;
#[cfg(feature = "tls")]
pub mod tls;
mod codec;

/// Version 1 of the protocol: messages, clients and servers generated from `proto/bramah/v1`.
///
/// The `.proto` files are the documentation; `examples/generate.rs` generates the code.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod v1 {
    include!("generated/bramah.v1.rs");
}

/// Auditing permissions, generated from `proto/bramah/access/v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod access {
    include!("generated/bramah.access.v1.rs");
}

/// The protocol for backups, generated from `proto/bramah/backup/v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod backup {
    include!("generated/bramah.backup.v1.rs");
}

/// The protocol that reports the current leader, generated from `proto/bramah/leader/v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod leader {
    include!("generated/bramah.leader.v1.rs");
}

/// Batched KeepAlives, generated from `proto/bramah/leases/v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod leases {
    include!("generated/bramah.leases.v1.rs");
}

/// Showing and ending the sessions of other clients, generated from `proto/bramah/sessions/v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod sessions {
    include!("generated/bramah.sessions.v1.rs");
}

/// Mirrors of other cells, generated from `proto/bramah/mirrors/v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod mirrors {
    include!("generated/bramah.mirrors.v1.rs");
}

/// The gRPC health protocol, for health checks of instances and replicas.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod grpc_health {
    include!("generated/grpc.health.v1.rs");
}

pub mod election;
pub mod sequencer;
pub mod diagnosis;
#[cfg(feature = "probes")]
mod probes;
#[doc(hidden)]
pub mod internal;
