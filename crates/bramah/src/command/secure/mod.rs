//! The commands that secure a cell.

pub mod token;
pub mod cert;
pub mod acl;
