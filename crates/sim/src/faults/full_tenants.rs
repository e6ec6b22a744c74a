//! Tenants of etcd's and Consul's keys write more than their quotas allow.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

pub(super) struct FullTenants;

impl Fault for FullTenants {
    fn name(&self) -> &'static str {
        "full tenants"
    }

    fn why(&self) -> &'static str {
        "each replica counts a prefix by itself, also after a snapshot, and all must refuse the same writes"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let lasts = storm.random().random_range(4_000..10_000);
        storm.run_tenants(self.name(), lasts);
        Some(format!("tenants write at their quotas for {lasts} ms"))
    }
}
