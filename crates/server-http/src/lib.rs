//! HTTP on the port for clients, next to gRPC: the API, the dashboard, metrics and health (docs/http.md).
//!
//! `api` has the handlers of the API, and the table of its routes, from which `openapi` writes the description.
//!
//! # How an HTTP request works
//!
//! `router` finds the route, identifies the caller, throttles a client that exceeds its rate,
//! and restricts cross-origin requests. The handler builds the operation that a gRPC client would send, and
//! `server-front/calls/mod.rs` executes it. Both protocols therefore have the same permissions, errors, metrics
//! and audit log. Unary calls that arrive together are submitted as one batch (`server-front/calls/batcher.rs`).
//! For locks, the replica takes the steps of the client library (`api/handles.rs`).
//!
//! The dashboard uses only this API. For its overview, each replica asks the others for their status once a
//! second, over the peer port (`server-front/reports/overview`).
//!
//! **Unstable.** This is a part of `bramah-server`, which exports what programs may use. All else can change in any release.

mod response;
mod problem;
mod headers;
mod body;
mod pacing;
mod browser;
mod metrics;
mod health;
mod assets;
mod dashboard;
mod etcd_gateway;
mod context;
mod fencing;
mod call;
mod route;
mod redirect;
mod api;
mod openapi;
mod router;

pub use context::{Context, HttpOptions};
pub use router::Router;
