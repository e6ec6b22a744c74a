//! Checks the sessions of live and of dead clients while a lasting fault is active (guarantees S-10, S-11).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bramah_client::Route;
use bramah_machine::SessionId;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::Storm;

/// What is left of a lease of 12 s if the KeepAlive after 4 s succeeds at the first try.
const LEAST_LEASE: Duration = Duration::from_millis(5_500);
/// How long the client that is to die has for opening its session.
const LIFE_MS: u64 = 1_000;
/// When its session must have ended: after its lease of 12 s, and the time for which the leader did not lead.
const END_MS: u64 = 20_000;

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
            let (at, left) = (replica + 1, lease_left());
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
        let (session, reign) = (Arc::new(OnceLock::new()), self.reign());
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
}
