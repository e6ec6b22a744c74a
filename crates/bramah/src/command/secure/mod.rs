//! The commands that secure a cell.

pub mod cert;
pub mod token;
pub mod acl;
