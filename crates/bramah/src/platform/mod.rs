//! What differs between Linux and other systems, mostly in the supervision of a command. docs/platforms.md says where the
//! portable version is weaker.

pub(crate) mod children;
#[cfg(all(target_os = "linux", not(bramah_portable)))]
mod linux;
#[allow(dead_code, unused_imports, reason = "Linux compiles it too, for its lints and tests")]
mod portable;

#[cfg(all(target_os = "linux", not(bramah_portable)))]
pub(crate) use linux::*;
#[cfg(not(all(target_os = "linux", not(bramah_portable))))]
pub(crate) use portable::*;
