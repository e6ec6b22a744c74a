//! The files of locks are deleted under their holders. No lock may have two holders then (guarantee L-8).

use std::sync::Arc;
use std::time::Duration;

use bramah_client::Error;
use parking_lot::Mutex;

use super::holders::Way;
use super::leases::MOST_LEASES;
use super::{CONVERGENCE_LIMIT_MS, LONGEST_LEASE_MS, Storm};
use crate::engine::now_ms;

const RETRY: Duration = Duration::from_millis(200);

/// The holders, and whether each is cut off.
const HOLDERS: [(Way, bool); 3] = [(Way::ANY, false), (Way::Proxy, false), (Way::ANY, true)];

impl Storm {
    /// A connected holder must be replaced at once, and one that is cut off only when it no longer trusts its lock.
    pub fn delete_locks_of_holders(&mut self) {
        if !self.is_upgraded() {
            return;
        }
        let locks = [0, 1, 2].map(|number| format!("/deleted-lock-{number}"));
        let holders: Vec<_> =
            (0..HOLDERS.len()).map(|at| self.start_holder(&locks[at], HOLDERS[at].0, 0)).collect();
        self.wait_until(CONVERGENCE_LIMIT_MS, |_| holders.iter().all(|holder| holder.has_acquired()));
        let successors = locks.each_ref().map(|lock| self.start_holder(lock, Way::ANY, 0));
        for (holder, (_, is_cut_off)) in holders.iter().zip(HOLDERS) {
            self.cut_off(holder.host, is_cut_off);
        }
        let reigns = self.watch.reigns();
        let deleted_ms = Arc::new(Mutex::new(0));
        let done_ms = Arc::clone(&deleted_ms);
        let deleter = self.start_client(None, |application| async move {
            let client = Way::ANY.connect(&application).await;
            for lock in locks {
                while !matches!(client.delete(&*lock).await, Ok(_) | Err(Error::NotFound { .. })) {
                    tokio::time::sleep(RETRY).await;
                }
            }
            *done_ms.lock() = now_ms();
        });
        self.wait_until(MOST_LEASES * LONGEST_LEASE_MS, |_| successors.iter().all(|it| it.has_acquired()));
        // A holder that lasts too long shows only after its successor has begun.
        self.run_for(self.prompt_ms());
        // The successor must also open the new file.
        let due_ms = (self.watch.reigns() == reigns).then(|| *deleted_ms.lock() + 2 * self.prompt_ms());
        for ((holder, successor), (way, is_cut_off)) in holders.iter().zip(&successors).zip(HOLDERS) {
            let old = holder.tenure();
            let new = successor.tenure();
            let allowed = old.trusted_ms..=due_ms.filter(|_| !is_cut_off).unwrap_or(u64::MAX);
            if !new.acquired_ms.is_some_and(|acquired_ms| allowed.contains(&acquired_ms)) {
                self.watch.report(format!(
                    "the lock of a holder ({way:?}, cut off: {is_cut_off}) was deleted, and did not pass on in {allowed:?} ms: {old:?} and {new:?}"
                ));
            }
            self.engine.kill(holder.host);
            self.engine.kill(successor.host);
        }
        self.engine.kill(deleter);
        self.heal();
    }
}
