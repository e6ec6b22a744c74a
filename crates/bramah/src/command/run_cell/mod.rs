//! The commands that run a cell. `demo` and `bench` are modules of the crate root, because they use the others.

pub mod server;
pub mod dev;
pub mod check;
pub mod init;
