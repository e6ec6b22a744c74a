//! A process dies while it holds a lock for which another one waits (guarantee L-5).

use std::time::Duration;

use bramah_checkers::check::locks::Delay;
use bramah_client::Route;
use bramah_machine::{Path, SessionId, State};
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::Storm;
use super::application::{Application, OWNER};
use super::observations::LOCK_DELAY_MS;

const LOCK: &str = "/delayed-lock";
/// Short, so that the storm does not wait long for the end of the dead holder's session.
const LEASE: Duration = Duration::from_secs(3);
/// How long a client waits for the lock.
const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(200);
/// How often the state is looked at.
const STEP_MS: u64 = 20;
/// Each step happens within this time: an extended lease and some more time.
const LIMIT_MS: u64 = 90_000;
const NS_PER_MS: u64 = 1_000_000;

impl Storm {
    /// Kills the holder of a lock while another client waits, and records when that one got the lock.
    pub fn kill_lock_holder(&mut self, fault: &'static str) {
        let Ok(path) = Path::parse(LOCK) else { return };
        let holder = self.start_client(None, hold);
        let dead = self.wait_for_state(|state| holder_of(state, &path));
        let waiter = self.start_client(None, hold);
        let waits = self.wait_for_state(|state| state.lock(&path)?.queue().next().map(|(ticket, _)| ticket));
        self.engine.kill(holder);
        self.fired(fault);
        let expired = self.wait_for_state(|state| dead.filter(|dead| state.session(*dead).is_none()));
        let died = self.now_ms() * NS_PER_MS;
        let given = self.wait_for_state(|state| holder_of(state, &path).filter(|now| Some(*now) != dead));
        let next = self.now_ms() * NS_PER_MS;
        self.engine.kill(waiter);
        if waits.is_some() && expired.is_some() && given.is_some() {
            let delay = LOCK_DELAY_MS * NS_PER_MS;
            self.observations.record_delay(Delay { lock: LOCK.into(), died, next, delay });
        } else {
            self.watch.report(format!(
                "{LOCK} did not pass from a dead holder to the client that waits (held by {dead:?}, ticket {waits:?}, expired {expired:?}, given to {given:?})"
            ));
        }
    }

    /// Runs until the leader's state shows something. `None`: it did not within the limit.
    fn wait_for_state<T>(&mut self, shown: impl Fn(&State) -> Option<T>) -> Option<T> {
        let limit = self.now_ms() + LIMIT_MS;
        loop {
            let cell = self.leader().and_then(|leader| self.replicas[leader].cell());
            let found = cell.and_then(|cell| cell.read(&shown));
            if found.is_some() || self.now_ms() >= limit {
                return found;
            }
            self.run_for(STEP_MS);
        }
    }
}

fn holder_of(state: &State, path: &Path) -> Option<SessionId> {
    state.lock(path)?.holders().next().map(|(session, _, _)| session)
}

/// Acquires the lock, and holds it until the process dies.
async fn hold(application: Application) {
    let mut random = StdRng::seed_from_u64(application.seed);
    loop {
        let client = application.settings(OWNER, Route::Any, &mut random).lease(LEASE).connect().await;
        if let Ok(client) = client {
            let request = client.lock(LOCK).within(PATIENCE).lock_delay(Duration::from_millis(LOCK_DELAY_MS));
            if let Ok(held) = request.await {
                let _ = held.lost().await;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}
