//! Whether an entry may take so long that readers must not wait for it.

use super::keyspace_calls;
use crate::encoding::batch::{Batch, LogEntry};
use crate::op::Op;
use crate::state::State;

impl State {
    /// Whether applying this entry may take long, because it deletes or compares many keys.
    pub fn may_take_long(&self, batch: &Batch) -> bool {
        batch.requests.iter().any(|request| request.op().facts().takes_long)
            || self.keyspace.may_take_long(keyspace_calls(&batch.requests), batch.time_ms.max(self.time_ms))
    }

    /// Whether applying an entry may take long, counting its tagged commands too.
    #[doc(hidden)]
    pub fn entry_may_take_long(&self, entry: &LogEntry) -> bool {
        let of_consul = entry.tagged.iter().filter_map(|(_, op)| match op {
            Op::Consul(call) => Some(&call.operation),
            _ => None,
        });
        self.consul_may_take_long(of_consul, entry.batch.time_ms)
            || entry.tagged.iter().any(|(_, op)| op.facts().takes_long)
            || self.may_take_long(&entry.batch)
    }
}
