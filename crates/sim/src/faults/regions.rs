//! One of two regions is switched, restarted, lost, restored or rolled back. Brief faults strike while the operator deals with that.

use super::{Fault, clock_jump, crash, partition, reset_connections};
use crate::storm::{Incident, Storm};

pub(super) fn all() -> Vec<Box<dyn Fault>> {
    let incidents = [
        Incident::Switch,
        Incident::RestartedSource,
        Incident::LostSource,
        Incident::RestoredSource,
        Incident::RestoredStandby,
        Incident::RolledBackSource,
        Incident::RolledBackStandby,
        Incident::RolledBackSwitch,
    ];
    incidents.into_iter().map(|incident| Box::new(incident) as _).collect()
}

pub(super) fn brief() -> Vec<Box<dyn Fault>> {
    vec![
        Box::new(clock_jump::ClockJump),
        Box::new(crash::Crash),
        Box::new(partition::Partition),
        Box::new(reset_connections::ResetConnections),
    ]
}

impl Fault for Incident {
    fn name(&self) -> &'static str {
        match self {
            Incident::Switch => "planned switch",
            Incident::RestartedSource => "restarted source",
            Incident::LostSource => "lost region",
            Incident::RestoredSource => "restored source",
            Incident::RestoredStandby => "restored standby",
            Incident::RolledBackSource => "rolled-back source",
            Incident::RolledBackStandby => "rolled-back standby",
            Incident::RolledBackSwitch => "rolled-back switch",
        }
    }

    fn why(&self) -> &'static str {
        match self {
            Incident::Switch => {
                "no write may be lost, and no lock may have holders in both cells (guarantee I-5)"
            }
            Incident::RestartedSource => "a standby that is gone must not stop its source (guarantee M-4)",
            Incident::LostSource => {
                "clients bring the numbers and the locks of the source to its mirror (guarantee I-4)"
            }
            Incident::RestoredSource => "the mirror has the only copy of the latest writes (guarantee I-3)",
            Incident::RestoredStandby => {
                "its mirrors would undo the restore, or it would take writes again (guarantee I-3)"
            }
            Incident::RolledBackSource => "only the timeline shows that the mirror has more (guarantee I-3)",
            Incident::RolledBackSwitch => {
                "only the other cell knows that it has the data now (guarantee M-3)"
            }
            Incident::RolledBackStandby => {
                "the mirror must catch up from a position that it had already passed"
            }
        }
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        Some(storm.suffer(self.name(), *self))
    }
}
