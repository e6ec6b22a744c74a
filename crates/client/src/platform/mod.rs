//! What differs between Linux and other systems: a clock that counts a suspension, and how TCP notices a silent peer.

#[cfg(all(any(target_os = "linux", target_os = "android"), not(bramah_portable)))]
mod linux;
#[allow(dead_code, unreachable_pub, reason = "Linux compiles it too, for its lints and tests")]
mod portable;

#[cfg(all(any(target_os = "linux", target_os = "android"), not(bramah_portable)))]
pub use linux::*;
#[cfg(not(all(any(target_os = "linux", target_os = "android"), not(bramah_portable))))]
pub use portable::*;
