//! Clients of Consul's API, which run in each application of some storms. The replicas of other storms lack that port.

mod client;
mod keys;
mod queries;
mod heartbeats;
mod hosts;

use std::sync::Arc;

use bramah_checkers::check::consul;
use rand::RngExt;
use tokio::sync::oneshot;

use super::application::Application;
use super::{CONVERGENCE_LIMIT_MS, Storm};
use client::Client;
pub(super) use client::Ledger;
use keys::Ending;
use queries::SUBJECTS;

/// The fault that brings these clients.
pub(crate) const CONSUL_CLIENTS: &str = "consul clients";

/// How long a replica is asked for stale answers after its start.
const STALE_READS_MS: u64 = 2_000;
/// How long the fault waits for a swap.
const SWAP_LIMIT_MS: u64 = 1_000;

impl Storm {
    pub(super) fn uses_consul(&self) -> bool {
        self.plan.leader_crashes == 0 && self.plan.faults.iter().any(|name| name == CONSUL_CLIENTS)
    }

    /// Adds the clients to the process of an application.
    pub(super) fn start_consul_clients(&mut self, application: Application) {
        let host = self.applications[application.number as usize];
        let mut client = Client::new(application, Arc::clone(&self.consul));
        self.engine.also(host, client.fork().swap());
        self.engine
            .also(host, client.fork().contend("busy", &[Ending::Release, Ending::Release, Ending::Destroy]));
        self.engine.also(host, client.fork().contend("abandoned", &[Ending::Expire]));
        for subject in SUBJECTS {
            self.engine.also(host, client.fork().change_and_wait(subject));
        }
        self.engine.also(host, client.fork().host());
        self.engine.also(host, client.beat());
    }

    /// Asks a replica that has just been started for stale answers, which must not be older than that start.
    pub(super) fn read_stale_from(&mut self, replica: usize) {
        let address = self.replicas[replica].member().1.client_address;
        self.consul.lock().starts.insert(address, self.now_ms() * 1_000_000);
        if self.has_consul_clients() {
            let ledger = Arc::clone(&self.consul);
            let host = self.start_client(Some(replica), |it| Client::new(it, ledger).read_items("&stale"));
            self.later(STALE_READS_MS, move |storm| storm.engine.kill(host));
        }
    }

    /// Returns the replica that was killed.
    pub(crate) fn kill_leader_during_swap(&mut self) -> Option<usize> {
        let swaps = self.consul.lock().records.swaps.len();
        (0..SWAP_LIMIT_MS).find(|_| {
            self.run_for(1);
            self.consul.lock().records.swaps.len() > swaps
        })?;
        // The write reaches the followers with its fifth packet, and is answered with its seventh.
        let (shortest, longest) = self.network().usual().delay_ms;
        let after_ms = self.random.random_range(4..=7) * (shortest + longest) / 2;
        self.run_for(after_ms);
        let leader = self.leader()?;
        let away_ms = self.time_away();
        self.kill(leader);
        self.restart_later(leader, away_ms);
        Some(leader)
    }

    /// Checks all answers, when the applications have been stopped and the cell has recovered.
    pub(super) fn end_consul_clients(&mut self) {
        self.wait_until(CONVERGENCE_LIMIT_MS, |storm| !storm.has_consul_clients());
        if self.has_newest_version() {
            self.run_consul_client("end its sessions and fail its checks", Client::wait_for_expiries);
            self.run_consul_client("show what the hosts have registered", Client::wait_for_hosts);
            self.run_consul_client("answer at the end", |client| client.read_items(""));
        }
        self.check_consul();
    }

    /// Adds items that a backup lacks, and reads their indexes.
    pub(super) fn raise_consul_indexes(&mut self) {
        self.run_consul_client("serve before a restore", |mut client| async move {
            for subject in SUBJECTS {
                let item = client.new_item(subject);
                while client.add(&item).await.is_none() && client.goes_on().await {}
            }
            client.read_items("").await;
        });
    }

    /// The restore has lost these items, but their indexes must rise.
    pub(super) fn check_restored_consul_indexes(&mut self) {
        self.consul.lock().records.items.values_mut().for_each(|item| item.added = None);
        self.run_consul_client("answer after a restore", |client| client.read_items(""));
        self.check_consul();
    }

    fn has_consul_clients(&self) -> bool {
        Arc::strong_count(&self.consul) > 1
    }

    fn run_consul_client<W>(&mut self, what: &str, work: impl FnOnce(Client) -> W)
    where
        W: Future<Output = ()> + Send + 'static,
    {
        let ledger = Arc::clone(&self.consul);
        let (done, is_done) = oneshot::channel();
        let addresses = self.members().map(|replica| replica.member().1.client_address).collect();
        let host = self.start_client(None, |application| {
            let work = work(Client::new(Application { addresses, ..application }, ledger));
            async move {
                work.await;
                let _ = done.send(());
            }
        });
        if !self.wait_until(CONVERGENCE_LIMIT_MS, |_| !is_done.is_empty()) {
            self.watch.report(format!("Consul's API did not {what} within {CONVERGENCE_LIMIT_MS} ms"));
        }
        self.engine.kill(host);
    }

    /// Checks and forgets the records. Their numbers appear among those of the faults.
    fn check_consul(&mut self) {
        let mut ledger = self.consul.lock();
        for report in consul::check(&std::mem::take(&mut ledger.records)) {
            *ledger.checked.entry(report.what).or_default() += report.checked;
            report.anomalies.into_iter().for_each(|anomaly| self.watch.report(anomaly));
        }
        self.fired.extend(ledger.checked.iter().filter(|(_, count)| **count > 0));
    }
}
