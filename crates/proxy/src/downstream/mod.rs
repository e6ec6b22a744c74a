//! A client's connection: its bytes, and what the tasks that use it know about it.

pub(crate) mod proxy_protocol;
pub(crate) mod interim;
pub(crate) mod connection_state;
pub(crate) mod client_stream;
