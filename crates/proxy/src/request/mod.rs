//! The way of a request, from the client's connection to its answer: `connection`, `exchange`, `forward`.

pub(crate) mod client;
mod gzip;
pub(crate) mod response_body;
pub(crate) mod error_response;
mod caller;
mod affinity;
mod routing;
mod compression;
pub(crate) mod forward;
mod admission;
mod websocket;
mod copy;
pub(crate) mod tunnel;
pub(crate) mod tcp;
pub(crate) mod exchange;
pub(crate) mod connection;
