//! The data folders of all replicas are damaged at once.

use super::Fault;
use crate::storm::Storm;

pub(super) struct DamageEverywhere;

impl Fault for DamageEverywhere {
    fn name(&self) -> &'static str {
        "damage everywhere"
    }

    fn why(&self) -> &'static str {
        "the replicas repair each other if every entry has one good copy, and otherwise stop and say so (guarantees G-4, G-17)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        storm
            .afterwards(self.name(), Storm::damage_everywhere)
            .then(|| "it happens when all other faults are over".to_owned())
    }
}
