//! Checks the sessions of live and of dead clients while a lasting fault is active (guarantees S-10, S-11).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bramah_client::Route;
use bramah_machine::SessionId;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::Storm;
use super::holders::{DEFAULT_LEASE_MS, Holder, Way};
use super::observations::LOCK_DELAY_MS;

/// What is left of a lease of 12 s if the KeepAlive after 4 s succeeds at the first try.
const LEAST_LEASE: Duration = Duration::from_millis(5_500);
/// How long the client that is to die has for opening its session.
const LIFE_MS: u64 = 1_000;
/// When its session must have ended: after its lease of 12 s, and the time for which the leader did not lead.
const END_MS: u64 = 20_000;
/// The lock whose holders die.
const INHERITED_LOCK: &str = "/inherited-lock";
/// For how many leases elections can keep a silent session.
pub(super) const MOST_LEASES: u64 = 3;
/// Beyond the guarantee: the leader checks leases twice a second, and a deposed one seems to lead for a moment.
const SLACK_MS: u64 = 2_000;
/// How often the storm looks for a leader and for the next holder.
const STEP_MS: u64 = 100;
/// One live holder is cut off for less than half of its lease, once in each period.
const SILENCE_MS: u64 = 4_500;
const SILENCE_PERIOD_MS: u64 = 13_000;

/// Holders of one lock, each of which dies as soon as it has the lock.
struct Succession {
    fault: &'static str,
    lease_ms: u64,
    next: Holder,
    /// For how long the cell has had a leader since the last holder died. `None` before the first one.
    led_ms: Option<u64>,
}

impl Storm {
    /// Until the fault ends, this replica must renew the lease of its client in time.
    pub fn expect_renewals(&mut self, replica: usize, during: &'static str) {
        let host = self.start_client(Some(replica), move |application| async move {
            let mut random = StdRng::seed_from_u64(application.seed);
            let client = application.connect(Route::Fixed(0), &mut random).await;
            // An idle session would end by itself.
            let _watch = client.watch("/leases").await;
            let lease_left = || client.session().map(|info| info.lease_left).unwrap_or_default();
            while lease_left() >= LEAST_LEASE {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            let at = replica + 1;
            let left = lease_left();
            application
                .watch
                .report(format!("a client at replica {at} has {left:?} of its lease left while {during}"));
        });
        self.later(self.time_left_ms(), move |storm| storm.engine.kill(host));
    }

    /// A client opens a session at this replica and dies. The session must end in time, unless there is an election.
    pub fn expect_dead_session_to_end(&mut self, replica: usize, during: &'static str) {
        if self.time_left_ms() < LIFE_MS + END_MS {
            return;
        }
        let session = Arc::new(OnceLock::new());
        let reign = self.reign();
        let opened = Arc::clone(&session);
        let host = self.start_client(Some(replica), move |application| async move {
            let client = application.connect(Route::Any, &mut StdRng::seed_from_u64(application.seed)).await;
            opened.get_or_init(|| client.session().map(|info| SessionId(info.session)));
            std::future::pending().await
        });
        self.later(LIFE_MS, move |storm| storm.engine.kill(host));
        self.later(LIFE_MS + END_MS, move |storm| {
            let leader = storm.newest_leader().and_then(|leader| storm.replicas[leader].cell());
            if let (Some(Some(id)), Some(leader)) = (session.get(), leader)
                && storm.reign() == reign
                && leader.view().session(*id).is_some()
            {
                storm
                    .watch
                    .report(format!("session {id} exists {END_MS} ms after its client died, while {during}"));
            }
        });
    }

    /// Until the fault ends, live clients must keep their locks: at the leader, at any replica, behind a proxy, and one
    /// that is cut off now and then. Only this one may doubt its lock.
    pub fn expect_locks_to_stay(&mut self, during: &'static str) {
        for (number, (way, is_cut_off)) in
            [(Way::LEADER, false), (Way::ANY, false), (Way::Proxy, false), (Way::ANY, true)]
                .into_iter()
                .enumerate()
        {
            let holder = self.start_holder(&format!("/kept-lock-{number}"), way, 0);
            let periods = if is_cut_off { self.time_left_ms().div_ceil(SILENCE_PERIOD_MS) } else { 0 };
            for period in 0..periods.saturating_sub(1) {
                let links = self.links_to_replicas(holder.host, true);
                self.later(period * SILENCE_PERIOD_MS + SILENCE_PERIOD_MS / 4, move |storm| {
                    storm.block("partition", links, SILENCE_MS);
                });
            }
            self.later(self.time_left_ms(), move |storm| {
                storm.engine.kill(holder.host);
                let tenure = holder.tenure();
                let failure = if is_cut_off { tenure.lost_ms } else { tenure.doubted_ms };
                if !holder.has_acquired() || failure.is_some() {
                    storm.watch.report(format!(
                        "a live client ({way:?}) did not keep its lock while {during}: {tenure:?}"
                    ));
                }
            });
        }
    }

    /// Until the fault ends, each holder of a lock dies. The next one must get the lock within three leases and the
    /// lock-delay, counting only the time in which the cell has a leader. The fault fires when one has.
    pub fn expect_locks_to_pass_on(&mut self, fault: &'static str, lease_ms: u64) {
        let next = self.start_heir(lease_ms);
        self.follow_succession(Succession { fault, lease_ms, next, led_ms: None });
    }

    /// The default lease, or a shorter one if a dead holder could keep its lock for most of the present fault.
    pub fn lease_to_outlast_ms(&self) -> u64 {
        DEFAULT_LEASE_MS.min(self.time_left_ms() / 7)
    }

    fn start_heir(&mut self, lease_ms: u64) -> Holder {
        self.start_holder(INHERITED_LOCK, Way::Direct { route: Route::Any, lease_ms }, LOCK_DELAY_MS)
    }

    fn follow_succession(&mut self, mut succession: Succession) {
        let Succession { fault, lease_ms, .. } = succession;
        if succession.next.has_acquired() {
            self.fired_if(fault, succession.led_ms.is_some());
            self.engine.kill(succession.next.host);
            (succession.next, succession.led_ms) = (self.start_heir(lease_ms), Some(0));
        } else if let Some(led_ms) =
            succession.led_ms.as_mut().filter(|_| self.has_followed_leader() && !self.has_longer_leases())
        {
            *led_ms += STEP_MS;
        }
        let limit_ms = MOST_LEASES * lease_ms + LOCK_DELAY_MS + SLACK_MS;
        if succession.led_ms > Some(limit_ms) {
            self.watch.report(format!(
                "a dead holder with a lease of {lease_ms} ms still has its lock after {limit_ms} ms with a leader ({fault})"
            ));
        } else if self.time_left_ms() > STEP_MS {
            return self.later(STEP_MS, move |storm| storm.follow_succession(succession));
        }
        self.engine.kill(succession.next.host);
    }

    /// Whether a replica leads, and a majority of the voters know that.
    fn has_followed_leader(&self) -> bool {
        let Some(leader) = self.newest_leader() else { return false };
        let voters = self.voter_indexes();
        let named = voters
            .iter()
            .filter_map(|voter| Some(self.replicas[*voter].cell()?.leadership().borrow().leader.as_ref()?.0));
        named.filter(|id| *id == self.replicas[leader].number).count() > voters.len() / 2
    }
}
