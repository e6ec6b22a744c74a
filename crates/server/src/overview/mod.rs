//! The whole cell as one replica sees it: the status of all members, what is wrong, and the last minutes.

mod round;
mod history;
mod status;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use tokio::time::{MissedTickBehavior, interval};

use self::history::History;
pub(crate) use self::history::Sample;
use self::round::Round;
pub(crate) use self::status::{CellStatus, Member};
use crate::front::calls::Front;

/// How often the members are asked.
const INTERVAL: Duration = Duration::from_secs(1);

/// Asks the members at intervals, so that any number of dashboards cost them the same.
pub(crate) struct Overview {
    front: Arc<Front>,
    history: Mutex<History>,
}

impl Overview {
    pub(crate) fn new(front: Arc<Front>) -> Self {
        Self { front, history: Mutex::default() }
    }

    /// Asks the other members and answers them, until the replica stops.
    pub(crate) async fn record(self: Arc<Self>) {
        let mut requests = self.front.cell.report_requests();
        let answering = async {
            while let Some(answer) = requests.recv().await {
                let _ = answer.send(self.front.status().await.encode_to_vec().into());
            }
        };
        let asking = async {
            let mut ticks = interval(INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                let round = Round::ask(&self.front, INTERVAL).await;
                self.history.lock().push(round);
            }
        };
        tokio::select! {
            _ = async { tokio::join!(answering, asking) } => {}
            () = self.front.stopped() => {}
        }
    }

    pub(crate) async fn status(&self) -> CellStatus {
        if let Some(round) = self.history.lock().newest() {
            return CellStatus::of(round);
        }
        CellStatus::of(&Round::ask(&self.front, INTERVAL).await)
    }

    /// The samples after a time of day, the oldest first.
    pub(crate) fn samples_after(&self, time_ms: u64) -> Vec<Sample> {
        self.history.lock().samples_after(time_ms)
    }
}
