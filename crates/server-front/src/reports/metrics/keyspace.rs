//! The figures of the keyspace, for the status, the metrics and the dashboard.

use bramah_machine::State;
use bramah_wire::v1;

/// This counts users and roles: give it a view, and not the state that is locked.
pub fn keyspace_status(state: &State) -> v1::KeyspaceStatus {
    let keyspace = state.keyspace();
    let store = keyspace.store();
    let auth = keyspace.auth();
    v1::KeyspaceStatus {
        revision: store.revision().unsigned_abs(),
        compacted: store.compacted().try_into().unwrap_or(0),
        keys: store.key_count(),
        bytes: keyspace.bytes(),
        history_bytes: store.history_bytes(),
        quota_bytes: state.keyspace_quota(),
        leases: keyspace.leases().count(),
        users: auth.users().count() as u64,
        roles: auth.roles().count() as u64,
        auth_enabled: auth.is_enabled(),
        importing: keyspace.is_importing(),
    }
}
