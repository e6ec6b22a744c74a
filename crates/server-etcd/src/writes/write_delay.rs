//! Holds back puts that may wait, such as the heartbeats of Kubernetes' nodes, so that they share log entries.
//!
//! Under a light load each write has its own entry, with its own syncs and messages. These cost far more than the write.

use std::time::Duration;

use bramah_machine::keyspace::{Operation, Step};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::options::EtcdOptions;

/// A group with this many writes leaves at once. More would save little, and take memory.
const GROUP_WRITES: usize = 256;

pub(crate) struct WriteDelay {
    prefix: Option<String>,
    delay: Duration,
    group: Mutex<Option<Group>>,
}

/// The writes that wait now, or that waited last. Dropping it releases them.
struct Group {
    until: Instant,
    writes: usize,
    release: watch::Sender<()>,
}

impl WriteDelay {
    pub(crate) fn new(options: &EtcdOptions) -> WriteDelay {
        WriteDelay {
            prefix: options.batch_prefix.clone(),
            delay: options.batch_delay,
            group: Mutex::new(None),
        }
    }

    /// Returns when the operation is to be sent to the cell.
    pub(crate) async fn wait(&self, operation: &Operation) {
        if self.prefix.as_ref().is_some_and(|prefix| only_puts_below(operation, prefix.as_bytes())) {
            let (until, mut release) = self.join_group();
            let _ = Box::pin(timeout_at(until, release.changed())).await;
        }
    }

    fn join_group(&self) -> (Instant, watch::Receiver<()>) {
        let now = Instant::now();
        let mut waiting = self.group.lock();
        let new = || Group { until: now + self.delay, writes: 0, release: watch::Sender::new(()) };
        let mut group = waiting.take().filter(|group| now < group.until).unwrap_or_else(new);
        group.writes += 1;
        let joined = (group.until, group.release.subscribe());
        *waiting = (group.writes < GROUP_WRITES).then_some(group);
        joined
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
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const DELAY: Duration = Duration::from_millis(100);

    fn delay_of(prefix: Option<&str>) -> WriteDelay {
        let batch_prefix = prefix.map(str::to_owned);
        WriteDelay::new(&EtcdOptions { batch_prefix, batch_delay: DELAY, ..EtcdOptions::default() })
    }

    async fn waited(delay: &WriteDelay, operation: &Operation) -> Duration {
        let began = Instant::now();
        delay.wait(operation).await;
        began.elapsed()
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
            assert_eq!(waited(&delay, &operation).await, DELAY * u32::from(waits), "{operation:?}");
            assert_eq!(waited(&delay_of(None), &operation).await, Duration::ZERO);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_leaves_when_its_first_write_has_waited_or_when_it_is_full() {
        let (delay, write) = (delay_of(Some("a")), Operation::Step(put("a")));
        let later = async {
            sleep(DELAY / 4).await;
            waited(&delay, &write).await
        };
        assert_eq!(tokio::join!(waited(&delay, &write), later), (DELAY, DELAY * 3 / 4));
        let crowd = join_all((0..GROUP_WRITES + 2).map(|_| waited(&delay, &write))).await;
        assert_eq!(crowd, [&[Duration::ZERO; GROUP_WRITES][..], &[DELAY; 2]].concat());
    }
}
