//! All replicas of a cell fail during its move from etcd. Only a storm with this fault has such a move.

use rand::RngExt;

use super::Fault;
use crate::storm::{LIVE_MOVE, Storm};

pub(super) struct LiveMove;

impl Fault for LiveMove {
    fn name(&self) -> &'static str {
        LIVE_MOVE
    }

    fn why(&self) -> &'static str {
        "at no moment may both etcd and the cell accept writes (guarantee V-6)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let lasts_ms = storm.random().random_range(200..3_000);
        Some(storm.fail_moving_cell(lasts_ms))
    }
}
