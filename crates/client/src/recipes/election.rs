//! Elections: one client leads at a time, and all can find out which one (the primary election of Chubby §4.1).

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bramah_wire::election::{encode, parse};
use bytes::Bytes;
use futures_util::future::join;
use tokio::time::sleep;

use crate::api::client::{Client, OUTAGE_PAUSE};
use crate::api::lock::Lock;
use crate::api::locking::LockStatus;
use crate::api::sequencer::Sequencer;
use crate::api::txn::{Guard, TxnOp};
use crate::api::watch::Watch;
use crate::error::Error;
use crate::session::lock_state::LostReason;
use crate::session::watch_events::EventKind;

/// The longest time between two campaigns that the cell refuses.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// An election on a lock file, created by [`Client::election`].
///
/// * The election has at most one leader at a time. Candidates become leader in the order in which they began
///   to campaign. When the leader changes, only the next candidate is woken.
/// * Each leadership has a term, which is the lock generation. It is greater than all earlier terms of the
///   same file, and from cell version 6 on also than those of a deleted one. Sequencers are always ordered.
/// * A client may not know yet that it has lost the leadership. Pass [`Leadership::sequencer`] to the
///   services that act for the leader, or make writes conditional on it.
/// * The first line of the file contains the term. The leader's value follows.
#[derive(Clone, Debug)]
pub struct Election {
    client: Client,
    path: String,
    lock_delay: Duration,
}

/// The current leader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Elected {
    /// Its term.
    pub term: u64,
    /// The value that it has published.
    pub value: Bytes,
    /// Its session.
    pub session: u64,
    /// The sequencer of its leadership. In any cell version, it also orders leaders across a deletion of the file.
    pub sequencer: Sequencer,
}

impl Client {
    /// An election on the lock file at `path`. The first candidate creates the file.
    pub fn election(&self, path: impl Into<String>) -> Election {
        Election { client: self.clone(), path: path.into(), lock_delay: Duration::ZERO }
    }
}

impl Election {
    /// Sets the lock-delay: how long the election stays without a leader after the leader's session expires.
    /// Default: zero; at most 60 s.
    #[must_use]
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.lock_delay = delay;
        self
    }

    /// Waits until this client is the leader, without a timeout, and publishes `value`. If you drop the
    /// future, the client withdraws from the election.
    ///
    /// # Errors
    /// The errors of [`Client::lock`]; [`Error::LockNotHeld`] if the leadership was lost before `value` was
    /// published.
    pub async fn campaign(&self, value: impl Into<Bytes>) -> Result<Leadership, Error> {
        self.stand(value.into(), || ()).await
    }

    async fn stand(&self, value: Bytes, admitted: impl FnOnce()) -> Result<Leadership, Error> {
        let request = self.client.lock(&*self.path).lock_delay(self.lock_delay).parents();
        let leadership = Leadership { client: self.client.clone(), lock: request.acquire(admitted).await? };
        self.client.despite_outages(|| leadership.proclaim(value.clone())).await?;
        Ok(leadership)
    }

    /// Runs `work` whenever this client leads, and passes it the sequencer. As soon as the leadership is lost or in
    /// jeopardy, this drops the work's future and campaigns again, through any outage. When the work completes, this
    /// resigns and returns its result. Dropping the future stops the work, and then resigns in the background.
    ///
    /// Once the cell has admitted this candidate, a refused token or a withdrawn right counts as an outage, and is logged.
    ///
    /// Tasks that the work has spawned are not stopped.
    ///
    /// # Errors
    /// Those errors of [`Election::campaign`] that another attempt would get too, such as [`Error::Closed`], or
    /// [`Error::PermissionDenied`] at the start.
    pub async fn run<F: Future>(
        &self,
        value: impl Into<Bytes>,
        mut work: impl FnMut(Sequencer) -> F,
    ) -> Result<F::Output, Error> {
        let value = value.into();
        let mut was_admitted = false;
        let mut pause = OUTAGE_PAUSE;
        loop {
            let is_gap = |error: &Error| {
                matches!(error, Error::Unauthenticated { .. } | Error::PermissionDenied { .. })
            };
            match self.stand(value.clone(), || was_admitted = true).await {
                Ok(leadership) => {
                    pause = OUTAGE_PAUSE;
                    let sequencer = leadership.sequencer().clone();
                    if let Some(done) = leadership.while_held(async { work(sequencer).await }).await {
                        // If this fails, the leadership has ended, or ends in the background.
                        let _ = leadership.resign().await;
                        return Ok(done);
                    }
                }
                Err(Error::LockNotHeld { .. } | Error::NodeDeleted { .. }) => {}
                Err(error) if error.is_retryable() => tracing::warn!(%error, "campaigning again"),
                Err(error) if was_admitted && is_gap(&error) => {
                    tracing::warn!(%error, "campaigning again, until the cell accepts this client");
                    pause = (2 * pause).min(LONGEST_PAUSE);
                }
                Err(error) => return Err(error),
            }
            self.client.runtime().run(async move { sleep(pause).await }).await;
        }
    }

    /// The current leader; `None` if there is no leader, or it has not published a value yet.
    ///
    /// # Errors
    /// The errors of [`Client::get`].
    pub async fn leader(&self) -> Result<Option<Elected>, Error> {
        // In either order, equal terms show that the leader has held the lock, with its value written, during this call.
        let file = self.client.get(&*self.path);
        let locks = self.client.lock_page().below(&*self.path).limit(1);
        let (file, locks) = join(file.into_future(), locks.into_future()).await;
        let file = match file {
            Err(Error::NotFound { .. }) => return Ok(None),
            file => file?,
        };
        let Some((term, value)) = parse(&file.contents) else { return Ok(None) };
        let path = self.client.canonical(&self.path);
        let lock = locks?.locks.into_iter().find(|lock| lock.path == path && lock.generation == term);
        let has_moved = lock.as_ref().is_some_and(|lock| lock.has_moved);
        let holder = lock.and_then(|lock| lock.holders.into_iter().next());
        let Some(holder) = holder else { return Ok(None) };
        let owner = self.client.known_session_for(&self.path);
        let path = owner.lock_name(&path, self.client.sequencers_name_cell(&owner, has_moved));
        let sequencer = Sequencer { path, instance: file.stat.instance, generation: term, shared: false };
        Ok(Some(Elected { term, value, session: holder.session, sequencer }))
    }

    /// Reports the current leader, and then each change.
    ///
    /// # Errors
    /// The errors of [`Client::watch`].
    pub async fn observe(&self) -> Result<Observer, Error> {
        use EventKind::{ContentsModified, Created, Deleted, LockLost, LockReleased};
        let kinds = [Created, ContentsModified, Deleted, LockReleased, LockLost];
        let watch = self.client.watch(&*self.path).kinds(kinds).await?;
        Ok(Observer { election: self.clone(), watch, last_told: None, must_check: true })
    }
}

/// Reports the leader, created by [`Election::observe`].
#[derive(Debug)]
pub struct Observer {
    election: Election,
    watch: Watch,
    last_told: Option<Option<Elected>>,
    /// An event has come since the leader was read last.
    must_check: bool,
}

impl Observer {
    /// The first call returns the current leader immediately. Later calls wait until the leader has changed.
    /// Between two calls the leader may change several times. All calls wait through outages. Cancel-safe.
    ///
    /// # Errors
    /// The errors of [`Election::leader`] and [`Watch::next`].
    pub async fn next(&mut self) -> Result<Option<Elected>, Error> {
        loop {
            if !self.must_check {
                self.watch.next().await?;
                self.must_check = true;
            }
            let leader = self.election.client.despite_outages(|| self.election.leader()).await?;
            self.must_check = false;
            if self.last_told.as_ref() != Some(&leader) {
                self.last_told = Some(leader.clone());
                return Ok(leader);
            }
        }
    }
}

/// The leadership of an election. Dropping it resigns in the background.
#[derive(Debug)]
#[must_use = "dropping it resigns at once"]
pub struct Leadership {
    client: Client,
    lock: Lock,
}

impl Leadership {
    /// `None` if the work was stopped, because the leadership could not be trusted any more.
    async fn while_held<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let mut untrusted = pin!(self.lock.handle().untrusted());
        poll_fn(|context| {
            // After a pause of the process, the work may be woken before the timer.
            if untrusted.as_mut().poll(context).is_ready() || !self.lock.is_held() {
                return Poll::Ready(None);
            }
            work.as_mut().poll(context).map(Some)
        })
        .await
    }

    /// The term, which is greater than all earlier terms of the election's file.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.lock.sequencer().generation
    }

    /// The fencing token that proves the leadership to other services.
    #[must_use]
    pub fn sequencer(&self) -> &Sequencer {
        self.lock.sequencer()
    }

    /// The status of the leadership, as far as the client knows.
    #[must_use]
    pub fn status(&self) -> LockStatus {
        self.lock.status()
    }

    /// Waits until the leadership is lost, and returns the reason.
    pub async fn lost(&self) -> LostReason {
        self.lock.lost().await
    }

    /// Publishes a new value, if this client is still the leader.
    ///
    /// # Errors
    /// [`Error::LockNotHeld`] if this client is no longer the leader.
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<(), Error> {
        let sequencer = self.lock.sequencer();
        let contents = encode(self.term(), &value.into());
        let set = TxnOp::set(&*sequencer.path, contents);
        let done = self.client.txn().when([Guard::held(sequencer)]).then([set]).commit().await?;
        match done.held {
            true => Ok(()),
            false => {
                Err(Error::LockNotHeld { message: format!("{sequencer} no longer leads: campaign again") })
            }
        }
    }

    /// Resigns. The next candidate becomes the leader.
    ///
    /// # Errors
    /// The errors of [`Lock::release`], if the leadership was already lost.
    pub async fn resign(self) -> Result<(), Error> {
        self.lock.release().await
    }
}
