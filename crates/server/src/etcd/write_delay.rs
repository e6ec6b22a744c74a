//! Holds back puts that may wait, such as the heartbeats of Kubernetes' nodes, so that they share log entries.
//!
//! Under a light load each write has its own entry, with its own syncs and messages. These cost far more than the write.

use std::time::Duration;

use bramah_machine::keyspace::{Operation, Step};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::etcd_options::EtcdOptions;

/// How many writes wait together. Further ones go at once, because so many share entries anyway.
const GROUP_WRITES: usize = 256;

pub(super) struct WriteDelay {
    prefix: Option<String>,
    delay: Duration,
    group: Mutex<Group>,
}

/// The writes that wait now, or that waited last.
struct Group {
    until: Instant,
    writes: usize,
}

impl WriteDelay {
    pub(super) fn new(options: &EtcdOptions) -> WriteDelay {
        let group = Mutex::new(Group { until: Instant::now(), writes: 0 });
        WriteDelay { prefix: options.batch_prefix.clone(), delay: options.batch_delay, group }
    }

    /// Until when an operation has to wait before it is sent to the cell.
    pub(super) fn admit(&self, operation: &Operation) -> Option<Instant> {
        if !only_puts_below(operation, self.prefix.as_ref()?.as_bytes()) {
            return None;
        }
        let (now, mut group) = (Instant::now(), self.group.lock());
        if group.until <= now {
            *group = Group { until: now + self.delay, writes: 0 };
        }
        group.writes += 1;
        (group.writes <= GROUP_WRITES).then_some(group.until)
    }
}

/// Whether the operation may put keys with this prefix, and changes nothing else.
fn only_puts_below(operation: &Operation, prefix: &[u8]) -> bool {
    let is_put_below = |step: &Step| matches!(step, Step::Put(put) if put.key.starts_with(prefix));
    match operation {
        Operation::Step(step) => is_put_below(step),
        Operation::Txn(txn) => {
            let changes_nothing = |step: &&Step| matches!(step, Step::Read(_) | Step::Nested(_));
            let mut changes = txn.steps().filter(|step| !changes_nothing(step)).peekable();
            changes.peek().is_some() && changes.all(is_put_below)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use bramah_machine::keyspace::{Branches, Delete, KeyRange, Put, Query, Txn};
    use tokio::time::advance;

    use super::*;

    const DELAY: Duration = Duration::from_millis(100);

    fn delay_of(prefix: Option<&str>) -> WriteDelay {
        let batch_prefix = prefix.map(str::to_owned);
        WriteDelay::new(&EtcdOptions { batch_prefix, batch_delay: DELAY, ..EtcdOptions::default() })
    }

    fn put(key: &'static str) -> Step {
        Step::Put(Put { key: key.into(), ..Put::default() })
    }

    fn txn(then: Vec<Step>, otherwise: Vec<Step>) -> Operation {
        Operation::Txn(Txn(vec![Branches { compares: Vec::new(), then, otherwise }]))
    }

    #[tokio::test(start_paused = true)]
    async fn only_puts_below_the_prefix_wait() {
        let (delay, read) = (delay_of(Some("/a/")), || Step::Read(Query::default()));
        let deletion = Step::Delete(Delete { range: KeyRange::prefix("/a/".into()), ..Delete::default() });
        let nested = |key| {
            let branches = |step| Branches { then: vec![step], ..Branches::default() };
            Operation::Txn(Txn(vec![branches(Step::Nested(1)), branches(put(key))]))
        };
        for (operation, waits) in [
            (Operation::Step(put("/a/1")), true),
            (txn(vec![put("/a/1"), put("/a/2")], vec![read()]), true),
            (nested("/a/1"), true),
            (nested("/b"), false),
            (Operation::Step(put("/a")), false),
            (Operation::Step(deletion.clone()), false),
            (txn(vec![put("/a/1")], vec![put("/b")]), false),
            (txn(vec![put("/a/1"), deletion], Vec::new()), false),
            (txn(vec![read()], Vec::new()), false),
            (Operation::Renew(1), false),
        ] {
            assert_eq!(delay.admit(&operation).is_some(), waits, "{operation:?}");
            assert_eq!(delay_of(None).admit(&operation), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_leaves_when_its_first_write_has_waited_and_has_a_limit() {
        let (delay, write, began) = (delay_of(Some("a")), Operation::Step(put("a")), Instant::now());
        assert_eq!(delay.admit(&write), Some(began + DELAY));
        advance(DELAY / 2).await;
        (1..GROUP_WRITES).for_each(|_| assert_eq!(delay.admit(&write), Some(began + DELAY)));
        assert_eq!(delay.admit(&write), None);
        advance(DELAY / 2).await;
        assert_eq!(delay.admit(&write), Some(began + 2 * DELAY));
    }
}
