//! What differs between Linux and other systems: how a port is kept for a server that has not started yet.

#[cfg(all(target_os = "linux", not(bramah_portable)))]
mod linux;
#[allow(dead_code, reason = "Linux compiles it too, for its lints and tests")]
mod portable;

#[cfg(all(target_os = "linux", not(bramah_portable)))]
pub(crate) use linux::*;
#[cfg(not(all(target_os = "linux", not(bramah_portable))))]
pub(crate) use portable::*;
