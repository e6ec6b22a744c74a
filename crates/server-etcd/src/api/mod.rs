//! etcd's services, as methods of a `Handler`. They do not know whether a call came by gRPC or through the gateway.

pub(crate) mod kv;
pub(crate) mod watches;
pub(crate) mod leases;
pub(crate) mod elections;
pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod snapshot;
pub(crate) mod maintenance;
