//! The cell begins with one replica and grows. Its former voters then lose their folders, and return with `--join`.

use super::Fault;
use crate::storm::{GROWN_CELL, Storm};

pub(super) struct GrownCell;

impl Fault for GrownCell {
    fn name(&self) -> &'static str {
        GROWN_CELL
    }

    fn why(&self) -> &'static str {
        "an emptied replica neither stands nor votes while it has only entries that still name it as a voter (guarantee G-4)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let learner = storm.learner_to_empty()?;
        storm.rejoin(learner).then(|| format!("replica {} has returned with an empty folder", learner + 1))
    }
}
