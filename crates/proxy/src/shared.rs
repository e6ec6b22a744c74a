//! What all workers of a proxy share, and the limits on how much they carry at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bramah_balance::RandomSource;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::access_log::AccessLog;
use crate::metrics::Counts;
use crate::options::{Listener, Options};
use crate::passwords::Passwords;
use crate::settings::Settings;
use crate::stage::Stage;
use crate::store::Store;
use crate::time::clock::Clock;
use crate::tls::{Tls, TlsError};

/// What all workers share, except for the list of instances, which `upstream::directory` keeps.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) clock: Clock,
    pub(crate) options: Options,
    pub(crate) access_log: Option<AccessLog>,
    pub(crate) random: RandomSource,
    /// Connections of clients now.
    pub(crate) connections: AtomicUsize,
    /// Requests now.
    pub(crate) requests: AtomicUsize,
    /// The counters of each worker.
    pub(crate) counts: Box<[Counts]>,
    pub(crate) tls: Arc<Tls>,
    pub(crate) store: Option<Arc<Store>>,
    pub(crate) passwords: Passwords,
    /// The port to which plain HTTP is redirected.
    pub(crate) https_port: Option<u16>,
    pub(crate) stage: watch::Sender<Stage>,
    /// Cancelled when WebSockets and event streams are to end.
    pub(crate) streams_end: CancellationToken,
}

impl Shared {
    pub(crate) fn new(
        settings: Settings,
        options: Options,
        access_log: Option<AccessLog>,
        store: Option<Arc<Store>>,
    ) -> Result<Self, TlsError> {
        let tls = Arc::new(Tls::new(&settings, &options, store.as_deref())?);
        let secure = options.listeners.iter().find(|it| matches!(it, Listener::Tls(_)));
        let https_port = secure.filter(|_| !options.allow_http).map(|it| it.address().port());
        Ok(Shared {
            clock: Clock::start(),
            options,
            access_log,
            random: RandomSource::seeded(settings.seed),
            connections: AtomicUsize::new(0),
            requests: AtomicUsize::new(0),
            counts: (0..settings.workers).map(|_| Counts::default()).collect(),
            tls,
            store,
            passwords: Passwords::default(),
            https_port,
            stage: watch::Sender::new(Stage::Serving),
            streams_end: CancellationToken::new(),
            settings,
        })
    }

    pub(crate) fn stage(&self) -> Stage {
        *self.stage.borrow()
    }
}

/// One connection or request among those that the proxy carries at once. Dropping the permit makes room for another.
#[derive(Debug)]
pub(crate) struct Permit {
    shared: Arc<Shared>,
    of: fn(&Shared) -> &AtomicUsize,
}

impl Permit {
    /// `None` if there are `most` already.
    pub(crate) fn take(shared: &Arc<Shared>, of: fn(&Shared) -> &AtomicUsize, most: usize) -> Option<Self> {
        if of(shared).fetch_add(1, Relaxed) >= most {
            of(shared).fetch_sub(1, Relaxed);
            return None;
        }
        Some(Permit { shared: Arc::clone(shared), of })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        (self.of)(&self.shared).fetch_sub(1, Relaxed);
    }
}
