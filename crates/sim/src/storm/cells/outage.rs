//! The failure of a whole cell, and the check that it stops no other.

use std::time::Duration;

use bramah_checkers::history::Outcome;
use bramah_client::Route;
use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::mount_clients::{COUNTERS, Caller, counter};
use super::{CELLS, DEAD_CELL};
use crate::engine::now_ms;
use crate::storm::Storm;
use crate::storm::application::Application;
use crate::storm::timeline::Kind;

/// How long a call to a healthy cell may take, including a new session between continents.
const CALL_LIMIT_MS: u64 = 3_000;
/// The minimum duration of the outage. By default it outlasts the lease and the grace period of a session.
const SHORTEST_MS: u64 = 12_000;

impl Storm {
    /// The name of a random cell.
    pub fn any_cell(&mut self) -> &'static str {
        self.cells[self.random.random_range(0..self.cells.len())]
    }

    /// Kills all replicas of a cell, cuts their power, or cuts them off, for some time. Returns a description.
    pub fn fail_cell(&mut self, cell: &str, lasts_ms: u64) -> String {
        let replicas: Vec<usize> = self.replicas_of(cell).map(|it| it.number as usize - 1).collect();
        let (end, what): (fn(&mut Storm, usize), _) = match self.random.random_range(0..3) {
            0 => (Storm::kill, "is killed"),
            1 => (Storm::cut_power, "loses power"),
            _ => {
                let inside: Vec<_> = replicas.iter().map(|replica| self.host_of(*replica)).collect();
                let outside = self.hosts().into_iter().filter(|host| !inside.contains(host));
                let links = outside
                    .flat_map(|one| inside.iter().flat_map(move |other| [(one, *other), (*other, one)]));
                self.block(DEAD_CELL, links.collect(), lasts_ms);
                return format!("{cell} is cut off for {lasts_ms} ms");
            }
        };
        for replica in replicas {
            end(self, replica);
            self.restart_later(replica, lasts_ms);
        }
        self.fired(DEAD_CELL);
        format!("{cell} {what} for {lasts_ms} ms")
    }

    /// Fails one cell while all else is healthy. Two clients call all cells at once: one that has its sessions already
    /// and whose own cell may be the dead one, and one that begins during the outage.
    pub(super) fn try_outage(&mut self) {
        let dead = CELLS[(self.plan.seed % CELLS.len() as u64) as usize];
        let lasts_ms = (self.plan.seconds * 2_000).max(SHORTEST_MS);
        let mut cells = CELLS;
        cells.sort_by_key(|cell| *cell != dead);
        let owners = self.owners();
        let paths = cells.map(|cell| {
            let is_there = |path: &String| owners.get(path).is_some_and(|(cells, _)| cells.contains(&cell));
            (0..COUNTERS).map(|number| counter(0, number)).find(is_there)
        });
        let [Some(first), Some(second), Some(third)] = paths else {
            return self.watch.report(format!("not all of {cells:?} have a counter: {paths:?}"));
        };
        let paths = [first, second, third];
        let own = self.any_cell();
        let from_ms = self.now_ms() + CALL_LIMIT_MS;
        let hosts = [(own, 0), (cells[1], CALL_LIMIT_MS + 100)].map(|(cell, delay_ms)| {
            self.start_in(cell, |application| call_all(application, paths.clone(), delay_ms, from_ms)).0
        });
        self.run_for(CALL_LIMIT_MS);
        let what = self.fail_cell(dead, lasts_ms);
        self.timeline.note(None, Kind::Fault, &what);
        self.run_for(lasts_ms - CALL_LIMIT_MS);
        let living = self.mirrors.iter().filter(|mirror| mirror.source != dead && mirror.target != dead);
        self.expect_current(living.cloned().collect(), CALL_LIMIT_MS, &format!("while {what}"));
        hosts.into_iter().for_each(|host| self.engine.kill(host));
        self.heal();
    }
}

/// Increments each counter for ever. The first is in the dead cell, and the others must answer from `from_ms` on.
async fn call_all(application: Application, paths: [String; 3], delay_ms: u64, from_ms: u64) {
    sleep(Duration::from_millis(delay_ms)).await;
    let application = &application;
    let limit = Duration::from_millis(CALL_LIMIT_MS);
    let mut random = StdRng::seed_from_u64(application.seed);
    let Ok(client) = &tokio::time::timeout(limit, application.connect(Route::Any, &mut random)).await else {
        return application.watch.report("a dead cell keeps a client from connecting to another".to_owned());
    };
    let callers = paths.iter().zip(0..).map(|(path, number)| async move {
        let caller = Caller::new(application, client, number);
        loop {
            // The call to the dead cell is first, so that it can get in the way.
            sleep(Duration::from_millis(if number == 0 { 100 } else { 500 })).await;
            if number == 0 || now_ms() < from_ms {
                caller.add(path).await;
                continue;
            }
            let outcome = tokio::time::timeout(limit, caller.add(path)).await;
            if !matches!(outcome, Ok(Outcome::Answered(_))) {
                return application
                    .watch
                    .report(format!("a dead cell stops the calls to {path} in another: {outcome:?}"));
            }
        }
    });
    join_all(callers).await;
}
