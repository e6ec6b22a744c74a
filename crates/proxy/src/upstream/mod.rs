//! The instances: picking one, and connections to it.

pub(crate) mod doubts;
pub(crate) mod connection_load;
pub(crate) mod request_body;
pub(crate) mod http1;
pub(crate) mod http2;
pub(crate) mod response_body;
pub(crate) mod endpoint;
pub(crate) mod active_call;
pub(crate) mod directory;
