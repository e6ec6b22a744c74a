//! What a storm needs to know of a fault. The faults themselves are in `crate::faults`.

use super::Storm;

/// A fault.
pub trait Fault: Sync {
    /// The name for tables and the command line.
    fn name(&self) -> &'static str;

    /// Why a cell must survive it.
    fn why(&self) -> &'static str;

    /// Begins the fault, and arranges for its end (`Storm::later`). Returns a description of what it did;
    /// `None`: nothing.
    fn strike(&self, storm: &mut Storm) -> Option<String>;
}
