//! HTTP on the port for clients, next to gRPC: the API, the dashboard, metrics and health (docs/http.md).
//!
//! `router` takes a request through the checks to its handler. `api` has the handlers of the API, and the table of
//! its routes, from which `openapi` writes the description.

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

pub(crate) use context::{Context, HttpOptions};
pub(crate) use problem::no_memory;
pub(crate) use response::Response;
pub(crate) use router::{Router, is_grpc};
