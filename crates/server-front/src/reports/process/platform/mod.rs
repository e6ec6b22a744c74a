//! What differs between Linux and other systems: how a process learns what it uses, and what it may use.

#[cfg(all(target_os = "linux", not(bramah_portable)))]
mod linux;
#[allow(dead_code, unreachable_pub, reason = "Linux compiles it too, for its lints and tests")]
mod portable;

#[cfg(all(target_os = "linux", not(bramah_portable)))]
pub use linux::*;
#[cfg(not(all(target_os = "linux", not(bramah_portable))))]
pub use portable::*;
