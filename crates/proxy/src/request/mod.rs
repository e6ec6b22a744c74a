//! The way of a request, from the client's connection to its answer: `connection`, `exchange`, `forward`.

pub(crate) mod client;
pub(crate) mod response_body;
pub(crate) mod error_response;
mod routing;
pub(crate) mod forward;
mod fenced;
pub(crate) mod tunnel;
pub(crate) mod exchange;
pub(crate) mod connection;
