//! An instance that registered itself, and stays registered over all sessions (guarantees ).

use std::sync::Arc;

use bramah_wire::registry::{Check, Health, Instance};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::checker;
use crate::api::client::Client;
use crate::ephemeral_file::{DesiredFile, FileStatus, OnConflict, Reconciler};
use crate::error::Error;

type DesiredInstance = DesiredFile<Instance>;

/// The state of a registration, as far as its client knows.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum RegistrationState {
    /// The instance is registered, with its current description.
    Registered {
        /// The session to which the registration belongs.
        session: u64,
    },
    /// The session expired, or the client cannot reach the cell. The instance may be missing, or have a stale
    /// description. The client retries until it succeeds.
    Away {
        /// The last error.
        error: Error,
    },
    /// Somebody deregistered the instance. The client does not register it again.
    Removed,
    /// Another process has since registered with the same ID.
    Replaced,
    /// The cell refused the registration, and a retry would not help.
    Refused {
        /// Why the cell refuses it.
        error: Error,
    },
    /// This process has deregistered the instance.
    Deregistered,
}

impl RegistrationState {
    /// Whether this state is final. The client then does nothing more for the registration.
    #[must_use]
    pub fn is_final(&self) -> bool {
        !matches!(self, Self::Registered { .. } | Self::Away { .. })
    }
}

/// The registration of an instance, created by [`Registry::register`](super::Registry::register). Dropping it
/// deregisters the instance in the background.
#[derive(Debug)]
#[must_use = "dropping it deregisters the instance at once"]
pub struct Registration {
    client: Client,
    path: Arc<str>,
    desired: watch::Sender<DesiredInstance>,
    state: watch::Receiver<RegistrationState>,
    task: Option<JoinHandle<()>>,
    checks: Mutex<Option<JoinHandle<()>>>,
}

impl From<FileStatus> for RegistrationState {
    fn from(status: FileStatus) -> Self {
        match status {
            FileStatus::Present { session } => Self::Registered { session },
            FileStatus::Away { error } => Self::Away { error },
            FileStatus::Removed => Self::Removed,
            FileStatus::Replaced { .. } => Self::Replaced,
            FileStatus::Refused { error } => Self::Refused { error },
            FileStatus::Ended => Self::Deregistered,
        }
    }
}

fn desired(instance: Instance) -> Result<DesiredInstance, Error> {
    let contents = instance.encode()?.into();
    Ok(DesiredFile {
        must_replace: instance.health == Health::Critical,
        value: instance,
        contents,
        ended: false,
    })
}

impl Registration {
    pub(super) fn begin(
        client: Client,
        path: String,
        instance: Instance,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let path: Arc<str> = path.into();
            let (desired, receiver) = watch::channel(desired(instance)?);
            let (task, state) =
                Reconciler::begin(client.clone(), path.clone(), OnConflict::Yield, receiver).await?;
            let task = Some(client.runtime().spawn(task));
            Ok(Self { client, path, desired, state, task, checks: Mutex::default() })
        })
    }

    /// The current state.
    #[must_use]
    pub fn state(&self) -> RegistrationState {
        self.state.borrow().clone()
    }

    /// A channel with the current state.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<RegistrationState> {
        self.state.clone()
    }

    /// The path of the instance's file.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The instance's desired description.
    #[must_use]
    pub fn instance(&self) -> Instance {
        self.desired.borrow().value.clone()
    }

    /// Changes the description. The client writes it as soon as it reaches the cell.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the new description is not valid.
    pub fn update(&self, change: impl FnOnce(&mut Instance)) -> Result<(), Error> {
        update(&self.desired, change)
    }

    /// Sets the health. This writes nothing if the instance already has it.
    pub fn set_health(&self, health: Health) {
        set_health(&self.desired, health);
    }

    /// Checks the instance from this process for as long as it is registered, and stores each health change
    /// (guarantee R-3).
    pub fn run_checks(&self, check: Check) {
        let desired = self.desired.clone();
        let mut state = self.states();
        let running = self.client.runtime().spawn(async move {
            let instance = || desired.borrow().value.clone();
            let report = |verdict: checker::Verdict| {
                if verdict.health != instance().health {
                    drop(update(&desired, |instance| verdict.apply(instance)));
                }
                std::future::ready(())
            };
            let permits = Semaphore::new(1);
            tokio::select! {
                () = checker::run(instance, &check, &permits, report) => {}
                _ = state.wait_for(RegistrationState::is_final) => {}
            }
        });
        if let Some(before) = self.checks.lock().replace(running) {
            before.abort();
        }
    }

    /// Deregisters the instance, and waits up to the client's deadline for that to finish. This never fails.
    /// If there is no response, the client deregisters the instance in the background, or the registration
    /// ends with the session.
    pub async fn deregister(mut self) {
        self.end();
        let deadline = self.client.deadline();
        if let Some(task) = self.task.take() {
            let _ = self.client.runtime().run(async { timeout(deadline, task).await }).await;
        }
    }

    fn end(&self) {
        if let Some(checks) = self.checks.lock().take() {
            checks.abort();
        }
        self.desired.send_modify(|desired| desired.ended = true);
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.end();
    }
}

fn update(desired: &watch::Sender<DesiredInstance>, change: impl FnOnce(&mut Instance)) -> Result<(), Error> {
    let mut result = Ok(());
    desired.send_if_modified(|current| {
        let mut instance = current.value.clone();
        change(&mut instance);
        match self::desired(instance) {
            Ok(new) if new.contents != current.contents => {
                *current = DesiredFile { ended: current.ended, ..new };
                true
            }
            Ok(_) => false,
            Err(error) => {
                result = Err(error);
                false
            }
        }
    });
    result
}

fn set_health(desired: &watch::Sender<DesiredInstance>, health: Health) {
    // This cannot fail: a valid instance is valid with any health.
    let _ = update(desired, |instance| instance.health = health);
}
