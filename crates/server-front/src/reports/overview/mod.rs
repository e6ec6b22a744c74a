//! The whole cell as one replica sees it: the status of all members, what is wrong, and the last minutes.

mod appendix;
mod round;
mod history;
mod status;
mod callers;

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::Cell;
use bramah_machine::State;
use bramah_wire::v1::StatusReply;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{Instant, MissedTickBehavior, interval};

use self::appendix::Appendix;
pub use self::callers::BusiestCallers;
pub(crate) use self::callers::latest_refusals;
use self::history::History;
pub use self::history::Sample;
use self::round::Round;
pub use self::status::{CellStatus, Member};
use crate::admission::callers::{Callers, PERIOD};
use crate::identity::expiring::ExpiringCredentials;
use crate::reports::rights::Refusals;

/// How often the members are asked.
const INTERVAL: Duration = Duration::from_secs(1);

/// What an overview needs of its own replica.
pub trait Replica: Send + Sync {
    fn cell(&self) -> &Cell;
    fn callers(&self) -> &Callers;
    fn refusals(&self) -> &Refusals;
    fn credentials(&self) -> &ExpiringCredentials;
    fn status(&self) -> BoxFuture<'_, StatusReply>;
    /// Completes when the replica stops serving clients.
    fn stopped(&self) -> BoxFuture<'_, ()>;
}

/// Asks the members at intervals, so that any number of dashboards cost them the same.
pub struct Overview {
    front: Arc<dyn Replica>,
    history: Mutex<History>,
    /// The time of the cell, and since when this replica has known it.
    cell_time: Mutex<(u64, Instant)>,
}

impl Overview {
    pub fn new(front: Arc<impl Replica + 'static>) -> Self {
        Self { front, history: Mutex::default(), cell_time: Mutex::new((0, Instant::now())) }
    }

    /// Asks the other members and answers them, until the replica stops.
    pub async fn record(self: Arc<Self>) {
        let mut requests = self.front.cell().report_requests();
        let answering = async {
            while let Some(answer) = requests.recv().await {
                let mut report = self.front.status().await.encode_to_vec();
                report.extend(Appendix::of(&*self.front).encode_to_vec());
                let _ = answer.send(report.into());
            }
        };
        let asking = async {
            let mut ticks = interval(INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                self.idle_ms();
                let mut round = Round::ask(&*self.front, INTERVAL).await;
                self.front
                    .credentials()
                    .merge(std::mem::take(&mut round.credentials), round.time_ms() / 1_000);
                self.history.lock().push(round);
            }
        };
        let forgetting = async {
            let mut ticks = interval(PERIOD);
            loop {
                ticks.tick().await;
                self.front.callers().begin_period();
            }
        };
        tokio::select! {
            _ = async { tokio::join!(answering, asking, forgetting) } => {}
            () = self.front.stopped() => {}
        }
    }

    pub async fn status(&self) -> CellStatus {
        if let Some(round) = &self.history.lock().newest {
            return CellStatus::of(round);
        }
        CellStatus::of(&Round::ask(&*self.front, INTERVAL).await)
    }

    /// Asks the members now. Returns those that answer, each with its first warning of this topic.
    pub async fn warnings_about(&self, topic: &str) -> Vec<(u64, Option<String>)> {
        let round = Round::ask(&*self.front, INTERVAL).await;
        let of_each = round.statuses().map(|status| {
            (status.replica, status.warnings.iter().find(|it| it.about == topic).map(|it| it.text.clone()))
        });
        of_each.collect()
    }

    /// How long the time of the cell has stood still, to within [`INTERVAL`]. Only log entries advance it, so durations
    /// that are shown to people need this in addition.
    pub fn idle_ms(&self) -> u64 {
        let time_ms = self.front.cell().read(State::time_ms);
        let mut known = self.cell_time.lock();
        if known.0 != time_ms {
            *known = (time_ms, Instant::now());
        }
        known.1.elapsed().as_millis() as u64
    }

    /// The port in `etcd.listen` of a member, which is 0 if it has none. `None` if the member has not told lately.
    pub fn etcd_port_of(&self, replica: u64) -> Option<u16> {
        let history = self.history.lock();
        let status = history.newest.as_ref()?.statuses().find(|status| status.replica == replica)?;
        status.etcd_port.try_into().ok()
    }

    /// The samples after a time of day, the oldest first.
    pub fn samples_after(&self, time_ms: u64) -> Vec<Sample> {
        self.history.lock().samples_after(time_ms)
    }
}
