//! The commands, in the groups of `bramah --help`. Each has a file or a folder with its name. [`run`] picks the command.

pub mod helpers;
pub mod other_cells;
pub mod secure;
pub mod operate;
pub mod data;
pub mod coordinate;
pub mod run_cell;
pub mod install;
mod old_paths;

#[doc(hidden)]
pub use self::old_paths::*;
pub use crate::run;
