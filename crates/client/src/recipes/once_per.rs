//! A job that runs at most once in each period, on whichever machine comes first (guarantee L-14).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::api::admin::LockParty;
use crate::api::client::Client;
use crate::api::lock::{Lock, LockRequest};
use crate::api::locking::LockMode;
use crate::api::txn::{Guard, TxnOp};
use crate::error::Error;

/// A start that lies further in the future is reported, because it would silently keep the job from running.
const MAX_SKEW_MS: u128 = 3_600_000;
const MAX_RESULT_CHARS: usize = 1_000;

/// What [`LockRequest::turn_in`] has found.
#[derive(Debug)]
#[non_exhaustive]
#[must_use = "dropping it releases the lock"]
pub enum JobTurn {
    /// The caller runs the job, under this lock.
    Run(Box<Lock>),
    /// Another client has started the job in this period, or is about to.
    Taken,
    /// The job is due, but this holder has had its lock since an earlier period.
    Blocked(LockParty),
}

impl LockRequest {
    /// Acquires the lock if its job has not started in the present period, and records the start in the lock's file. Returns
    /// `None` if it has, or if an earlier run still holds the lock, which is logged. A job that fails is not repeated within
    /// its period. Call [`Lock::record_result`] at its end.
    ///
    /// Periods are counted from 1970 in UTC, by the clock of this machine.
    ///
    /// # Errors
    /// The errors of [`Client::lock`] and [`Client::get`]. [`Error::LockHeld`] if the lock is withheld.
    /// [`Error::InvalidArgument`] for a shared or ephemeral lock, a period below 1 ms, a file with other contents, or a start
    /// that lies over an hour in the future.
    pub async fn once_per(self, period: Duration) -> Result<Option<Lock>, Error> {
        let job = self.path.clone();
        match self.turn_in(period).await? {
            JobTurn::Run(lock) => return Ok(Some(*lock)),
            JobTurn::Taken => {}
            JobTurn::Blocked(holder) => {
                tracing::warn!(
                    job,
                    holder = holder.client,
                    "a job is due, but an earlier run still holds its lock"
                );
            }
        }
        Ok(None)
    }

    /// Works like [`LockRequest::once_per`], but says why the job does not run.
    ///
    /// # Errors
    /// The errors of [`LockRequest::once_per`].
    pub async fn turn_in(self, period: Duration) -> Result<JobTurn, Error> {
        if period.as_millis() == 0 || self.ephemeral || self.mode == LockMode::Shared {
            let message = "a job that runs once in a period needs an exclusive, permanent lock, and a period of at least 1 ms";
            return Err(Error::InvalidArgument { message: message.to_owned() });
        }
        let now_ms = time_of_day_ms();
        let client = self.client.clone();
        let path = self.path.clone();
        // A client that is late must not hold the lock, because one of the next period would take it for a run.
        if !is_due(&client, &path, period, now_ms).await? {
            return Ok(JobTurn::Taken);
        }
        let lock = match self.at_once().await {
            Err(held @ Error::LockHeld { .. }) => {
                let page = client.lock_page().below(&*path).limit(1).await?;
                if !page.withheld.iter().all(|it| it.keys) {
                    return Err(held);
                }
                // A later holder is a rival of this period, which is about to record its start.
                let age_of_period = time_of_day_ms().saturating_sub(now_ms - now_ms % period.as_millis());
                let mut holders = page.locks.into_iter().flat_map(|lock| lock.holders);
                return Ok(match holders.find(|holder| u128::from(holder.for_ms) > age_of_period) {
                    Some(holder) if is_due(&client, &path, period, now_ms).await? => JobTurn::Blocked(holder),
                    _ => JobTurn::Taken,
                });
            }
            lock => lock?,
        };
        if !is_due(&client, &path, period, now_ms).await? {
            return lock.release().await.map(|()| JobTurn::Taken);
        }
        let start = TxnOp::set(path, format!("started {now_ms}\n"));
        let recorded = client.txn().when([Guard::held(lock.sequencer())]).then([start]).commit().await?;
        if !recorded.held {
            return Ok(JobTurn::Taken);
        }
        lock.record(Ok(format!(
            "started: {}\nhost: {}\nprocess: {}\n",
            utc_now(),
            host_name(),
            std::process::id()
        )))
        .await;
        Ok(JobTurn::Run(Box::new(lock)))
    }
}

impl Lock {
    /// Adds the end of a [periodic job](LockRequest::once_per) to the file `PATH.last-run`, with a result such as `ok`. That
    /// file is only for people, so a failure is only logged.
    pub async fn record_result(&self, result: &str) {
        let result: String = result.replace(char::is_control, " ").chars().take(MAX_RESULT_CHARS).collect();
        let begun = self.handle.client().get(self.record_path()).await;
        let ended = |begun: &[u8]| {
            format!("{}ended: {}\nresult: {result}\n", String::from_utf8_lossy(begun), utc_now())
        };
        self.record(begun.map(|file| ended(&file.contents))).await;
    }

    fn record_path(&self) -> String {
        format!("{}.last-run", self.sequencer().path)
    }

    async fn record(&self, text: Result<String, Error>) {
        let txn = self.handle.client().txn().when([Guard::held(self.sequencer())]);
        let writing = async { txn.then([TxnOp::set(self.record_path(), text?)]).commit().await };
        if let Err(error) = writing.await {
            tracing::warn!(%error, file = self.record_path(), "cannot record the run of a job");
        }
    }
}

fn time_of_day_ms() -> u128 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()
}

fn utc_now() -> humantime::Rfc3339Timestamp {
    humantime::format_rfc3339_seconds(SystemTime::now().max(UNIX_EPOCH))
}

#[cfg(unix)]
fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(not(unix))]
fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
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
