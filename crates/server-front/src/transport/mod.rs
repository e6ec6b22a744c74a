//! What ports and protocols know of each other and of a connection. Nothing here accepts connections; `server-port` does.

pub mod encryption;
pub mod expected_cell;
pub mod connection;
pub mod protocol;
