//! What a storm needs to know of a fault. The faults themselves are in `crate::faults`.

use super::Storm;

/// A fault.
pub trait Fault: Sync {
    /// The name for tables and the command line.
    fn name(&self) -> &'static str;

    /// Why a cell must survive it.
    fn why(&self) -> &'static str;

    /// Begins the fault, and arranges for its end (`Storm::later`). Returns a description of what it did;
    /// `None`: nothing. The storm itself ends a lasting fault.
    fn strike(&self, storm: &mut Storm) -> Option<String>;

    /// Whether nothing may come on top of this lasting fault, because it demands more of the cell than service.
    fn strikes_alone(&self) -> bool {
        false
    }
}
