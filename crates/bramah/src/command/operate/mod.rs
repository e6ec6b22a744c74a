//! The commands that operate a cell.

pub mod backup;
pub mod du;
pub mod quota;
pub mod session;
pub mod status;
pub mod ready;
pub mod top;
pub mod member;
