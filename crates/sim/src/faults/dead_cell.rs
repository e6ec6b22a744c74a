//! One of several cells fails as a whole. Only a storm with this fault has several cells.

use rand::RngExt;

use super::Fault;
use crate::storm::{DEAD_CELL, Storm};

pub(super) struct DeadCell;

impl Fault for DeadCell {
    fn name(&self) -> &'static str {
        DEAD_CELL
    }

    fn why(&self) -> &'static str {
        "cells share nothing, so the others must serve, and their mirrors must catch up afterwards"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let cell = storm.any_cell();
        let lasts_ms = storm.random().random_range(200..5_000);
        Some(storm.fail_cell(cell, lasts_ms))
    }
}
