//! The commands that work with etcd and with other cells.

pub mod etcd;
pub mod mirror;
pub mod cell;
pub mod mount;
