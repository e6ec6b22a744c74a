//! A job that runs at most once in each period, on whichever machine comes first (guarantee L-14).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::api::client::Client;
use crate::api::lock::{Lock, LockRequest};
use crate::api::locking::LockMode;
use crate::api::txn::{Guard, TxnOp};
use crate::error::Error;

/// A start that lies further in the future is reported, because it would silently keep the job from running.
const MAX_SKEW_MS: u128 = 3_600_000;

impl LockRequest {
    /// Acquires the lock if its job has not started in the present period, and records the start in the lock's file. Returns
    /// `None` if it has, or if an earlier run still holds the lock. A job that fails is not repeated within its period.
    ///
    /// Periods are counted from 1970 in UTC, by the clock of this machine.
    ///
    /// # Errors
    /// The errors of [`Client::lock`] and [`Client::get`]. [`Error::LockHeld`] if the lock is withheld.
    /// [`Error::InvalidArgument`] for a shared or ephemeral lock, a period below 1 ms, a file with other contents, or a start
    /// that lies over an hour in the future.
    pub async fn once_per(self, period: Duration) -> Result<Option<Lock>, Error> {
        if period.as_millis() == 0 || self.ephemeral || self.mode == LockMode::Shared {
            let message = "a job that runs once in a period needs an exclusive, permanent lock, and a period of at least 1 ms";
            return Err(Error::InvalidArgument { message: message.to_owned() });
        }
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let (client, path) = (self.client.clone(), self.path.clone());
        // A client that is late must not hold the lock, because one of the next period would take it for a run.
        if !is_due(&client, &path, period, now_ms).await? {
            return Ok(None);
        }
        let lock = match self.at_once().await {
            Err(held @ Error::LockHeld { .. }) => {
                let withheld = client.lock_page().below(&*path).limit(1).await?.withheld;
                return if withheld.iter().all(|it| it.keys) { Ok(None) } else { Err(held) };
            }
            lock => lock?,
        };
        if !is_due(&client, &path, period, now_ms).await? {
            return lock.release().await.map(|()| None);
        }
        let start = TxnOp::set(path, format!("started {now_ms}\n"));
        let recorded = client.txn().when([Guard::held(lock.sequencer())]).then([start]).commit().await?;
        Ok(recorded.held.then_some(lock))
    }
}

async fn is_due(client: &Client, path: &str, period: Duration, now_ms: u128) -> Result<bool, Error> {
    let contents = match client.get(path).await {
        Err(Error::NotFound { .. }) => return Ok(true),
        file => file?.contents,
    };
    let text = String::from_utf8_lossy(&contents);
    let message = match text.trim().strip_prefix("started ").and_then(|number| number.parse::<u128>().ok()) {
        None if text.trim().is_empty() => return Ok(true),
        None => format!("{path} contains something other than the start of a job: use another name"),
        Some(started_ms) if started_ms > now_ms + MAX_SKEW_MS => format!(
            "the job {path} last started {} s in the future: correct the clock that is wrong, and empty the file",
            (started_ms - now_ms) / 1_000
        ),
        Some(started_ms) => return Ok(started_ms / period.as_millis() < now_ms / period.as_millis()),
    };
    Err(Error::InvalidArgument { message })
}
