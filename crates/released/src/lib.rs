//! Programs that were written against a release, and must keep compiling. They are never run, and never changed.
//!
//! If this crate does not compile, a change breaks users. `docs/adding.md` shows how to make it without a break.

#![allow(dead_code, reason = "the programs are only compiled")]
#![allow(deprecated, reason = "a release may use names that have a replacement now")]

mod r35e534df;
mod r39d52ebc;
mod rbbd31d00;
mod r78e84bae;
mod r68e6f148;
