//! Temporary clients that each acquire one lock and never release it. The storm sees how long they trust it.

use std::sync::Arc;
use std::time::Duration;

use bramah_client::{Client, LockStatus, Route};
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::Storm;
use super::application::{Application, OWNER};
use crate::engine::{HostId, now_ms};

/// The lease of a client with default settings.
pub(super) const DEFAULT_LEASE_MS: u64 = 12_000;
/// How often a holder checks whether it still holds the lock.
const LOOK: Duration = Duration::from_millis(20);
const RETRY: Duration = Duration::from_millis(200);

/// How a client reaches the cell.
#[derive(Clone, Copy, Debug)]
pub(super) enum Way {
    Direct { route: Route, lease_ms: u64 },
    Proxy,
}

impl Way {
    pub(super) const LEADER: Self = Self::Direct { route: Route::Leader, lease_ms: DEFAULT_LEASE_MS };
    pub(super) const ANY: Self = Self::Direct { route: Route::Any, lease_ms: DEFAULT_LEASE_MS };

    pub(super) async fn connect(self, application: &Application) -> Client {
        let mut random = StdRng::seed_from_u64(application.seed);
        let Self::Direct { route, lease_ms } = self else {
            return application.connect_by_proxy(&mut random).await;
        };
        loop {
            let settings = application.settings(OWNER, route, &mut random);
            match settings.lease(Duration::from_millis(lease_ms)).connect().await {
                Ok(client) => return client,
                Err(_) => sleep(RETRY).await,
            }
        }
    }
}

/// What a client has seen of its lock, in simulated milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tenure {
    /// The session in which it acquired the lock.
    pub(super) session: u64,
    pub(super) acquired_ms: Option<u64>,
    /// When it last trusted the lock.
    pub(super) trusted_ms: u64,
    /// When it first did not.
    pub(super) doubted_ms: Option<u64>,
    pub(super) lost_ms: Option<u64>,
}

/// The process of such a client.
#[derive(Clone)]
pub(super) struct Holder {
    pub(super) host: HostId,
    tenure: Arc<Mutex<Tenure>>,
}

impl Holder {
    pub(super) fn tenure(&self) -> Tenure {
        *self.tenure.lock()
    }

    pub(super) fn has_acquired(&self) -> bool {
        self.tenure().acquired_ms.is_some()
    }
}

impl Storm {
    pub(super) fn start_holder(&mut self, lock: &str, way: Way, lock_delay_ms: u64) -> Holder {
        self.start_holder_with(lock, way, lock_delay_ms, |_, _| async {})
    }

    /// The same with `work`, which begins when the client has the lock, and continues when it has lost it.
    pub(super) fn start_holder_with<W>(
        &mut self,
        lock: &str,
        way: Way,
        lock_delay_ms: u64,
        work: impl FnOnce(Client, String) -> W + Send + 'static,
    ) -> Holder
    where
        W: Future<Output = ()> + Send + 'static,
    {
        let lock = lock.to_owned();
        let tenure = Arc::<Mutex<Tenure>>::default();
        let seen = Arc::clone(&tenure);
        let host = self.start_client(None, move |application| async move {
            let client = way.connect(&application).await;
            tokio::spawn(application.note_promises(client.clone()));
            let held = loop {
                match client.lock(&*lock).lock_delay(Duration::from_millis(lock_delay_ms)).await {
                    Ok(held) => break held,
                    Err(_) => sleep(RETRY).await,
                }
            };
            let session = held.handle().session();
            let acquired_ms = Some(now_ms());
            *seen.lock() = Tenure { session, acquired_ms, ..Tenure::default() };
            tokio::spawn(work(client, lock));
            loop {
                seen.lock().note(&held.status());
                sleep(LOOK).await;
            }
        });
        Holder { host, tenure }
    }
}

impl Tenure {
    fn note(&mut self, status: &LockStatus) {
        match status {
            LockStatus::Held => return self.trusted_ms = now_ms(),
            LockStatus::Lost(_) => self.lost_ms = self.lost_ms.or(Some(now_ms())),
            _ => {}
        }
        self.doubted_ms = self.doubted_ms.or(Some(now_ms()));
    }
}
