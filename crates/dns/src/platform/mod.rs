//! What differs between Linux and other systems: how many datagrams one system call transfers.

#[cfg(all(target_os = "linux", not(bramah_portable)))]
mod linux;
#[allow(dead_code, reason = "Linux compiles it too, for its lints and tests")]
mod portable;

#[cfg(all(target_os = "linux", not(bramah_portable)))]
pub(crate) use linux::*;
#[cfg(not(all(target_os = "linux", not(bramah_portable))))]
pub(crate) use portable::*;

/// The length of a datagram, and its sender or receiver.
pub(crate) type Datagram = (usize, std::net::SocketAddr);
