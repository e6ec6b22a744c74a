//! The task that follows a cell for a proxy. It never gives up, and what it knew last stays in use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bramah_client::discovery::{Follower, Registry};
use bramah_client::{Client, ClientBuilder, Error, MirrorState, Mirrored, SessionState};
use bramah_routes::{Backend, DIRECTORY, Table, from_stored};
use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::known::{CONFIRM_EVERY, Confirmations, Knowledge, Known, learn};
use super::leaders::Leaders;
use super::state::{self, Saved};
use super::wanted::{SourceError, Wanted};
use crate::acme::{self, Authority};
use crate::leadership::term::uptime;
use crate::routing::catalog::{Catalog, Condition};
use crate::store::Store;

const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How often the age is updated, and changes are saved.
const TICK: Duration = Duration::from_millis(250);
/// How often an unchanged state file is marked as current.
const TOUCH_EVERY: Duration = Duration::from_secs(5);

/// For the same reason as [`CONFIRM_EVERY`].
const LIST_REGISTRY_EVERY: Duration = Duration::from_secs(30);
const CHECK_MIRRORS_EVERY: Duration = Duration::from_secs(5);
/// For how many services without instances the cause is looked for.
const MAX_EXPLAINED: usize = 100;

/// How far the task has come.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    pub(super) cell: String,
    pub(super) client: Option<Client>,
    follower: Option<Follower>,
    /// All that is known comes from the cell, and not from the state folder.
    pub(super) is_live: bool,
    /// The last error that another attempt would get too.
    pub(super) refusal: Option<SourceError>,
    /// It has written the state file, or tried to.
    pub(super) has_saved: bool,
    is_registry_unread: bool,
    /// The age of the oldest mirror that has a part of what is known, and does not follow its source.
    mirror_age: Duration,
}

pub(super) struct Following {
    pub(super) builder: ClientBuilder,
    pub(super) wanted: Wanted,
    pub(super) is_strict: bool,
    pub(super) all_services: bool,
    pub(super) state_file: Option<PathBuf>,
    pub(super) store: Option<Arc<Store>>,
    pub(super) authority: Option<Authority>,
    pub(super) catalogs: watch::Receiver<Arc<Catalog>>,
    pub(super) knowledge: Knowledge,
    pub(super) confirmations: Confirmations,
    pub(super) condition: Arc<Condition>,
    pub(super) progress: watch::Sender<Progress>,
}

impl Following {
    /// `age` is that of what is known at first.
    pub(super) async fn run(self, age: Duration) {
        tokio::join!(self.follow(), self.keep_state(age));
    }

    async fn follow(&self) {
        let client = self.persist(|| self.builder.clone().connect()).await;
        self.progress.send_modify(|progress| {
            (progress.cell, progress.client) =
                (client.session().map(|it| it.cell).unwrap_or_default(), Some(client.clone()));
        });
        let registry = client.registry();
        let first = self.persist(|| self.read_registry(&registry)).await;
        // Before the table, so that the proxy starts with its certificates.
        if let Some(store) = &self.store {
            self.persist(|| store.read(&client)).await;
        }
        tokio::join!(
            self.follow_certificates(&client),
            self.follow_registry(&registry, first),
            self.follow_table(client.clone()),
            self.check_mirrors(&client)
        );
    }

    async fn follow_certificates(&self, client: &Client) {
        let Some(store) = &self.store else { return };
        let ordering = async {
            if let Some(authority) = &self.authority {
                let _ = self.progress.subscribe().wait_for(|it| it.is_live).await;
                Box::pin(acme::run(client, store, authority, self.catalogs.clone())).await;
            }
        };
        let following = async {
            loop {
                let Err(error) = store.follow(client).await;
                self.report(error).await;
            }
        };
        tokio::join!(ordering, following);
    }

    /// A new follower, whose snapshot is in use. `None` if the proxy needs no services.
    async fn read_registry(&self, registry: &Registry) -> Result<Option<Follower>, Error> {
        let follower = match &self.wanted {
            Wanted::Leader(_) if !self.all_services => None,
            Wanted::Service(chosen) if !self.all_services => Some(registry.follow(&chosen.service).await?),
            _ => Some(registry.follow_all().await?),
        };
        self.progress.send_modify(|progress| progress.follower.clone_from(&follower));
        learn(&self.knowledge, |known| known.snapshot = follower.as_ref().map(Follower::snapshot));
        Ok(follower)
    }

    async fn follow_registry(&self, registry: &Registry, first: Option<Follower>) {
        let Some(mut follower) = first else { return };
        let relisted = follower.clone();
        let checking_rights = async {
            let _ = self.knowledge.subscribe().wait_for(|known| known.table.is_some()).await;
            loop {
                let denied = self.denied_service(registry).await;
                if let Some(error) = &denied {
                    tracing::warn!(%error, "a route has no instances, because the proxy may not read its service");
                }
                self.progress.send_modify(|progress| progress.is_registry_unread = denied.is_some());
                sleep(LIST_REGISTRY_EVERY).await;
                relisted.relist();
            }
        };
        let following = async {
            while let Some(snapshot) = follower.changed().await {
                learn(&self.knowledge, |known| known.snapshot = Some(snapshot));
            }
        };
        tokio::select! { () = checking_rights => {}, () = following => {} }
    }

    /// A follower of all services leaves out those that it may not read.
    async fn denied_service(&self, registry: &Registry) -> Option<Error> {
        let known = Arc::clone(&self.knowledge.borrow());
        let table = known.table.as_ref()?;
        let snapshot = known.snapshot.as_ref()?;
        let missing: BTreeSet<&String> = table
            .backends()
            .filter_map(
                |backend| if let Backend::Service { service, .. } = backend { Some(service) } else { None },
            )
            .filter(|service| !snapshot.services.contains_key(service.as_str()))
            .collect();
        for service in missing.into_iter().take(MAX_EXPLAINED) {
            if let Err(error @ Error::PermissionDenied { .. }) = registry.lookup(service).await {
                return Some(error);
            }
        }
        None
    }

    /// A mirror answers even if it is out of date.
    async fn check_mirrors(&self, client: &Client) {
        let mut told = BTreeSet::new();
        loop {
            let mut paths = self.confirmations.paths();
            let known = Arc::clone(&self.knowledge.borrow());
            let backends = || known.table.iter().flat_map(|table| table.backends());
            paths.extend(backends().filter_map(|it| {
                if let Backend::Service { service, .. } = it {
                    Some(format!("/services/{service}"))
                } else {
                    None
                }
            }));
            let mirrors = client.mirrors().await.unwrap_or_default();
            let around = |path: &str| {
                mirrors.iter().find(|it| matches!(&it.target, Mirrored::Tree(top) if std::path::Path::new(path).starts_with(top)))
            };
            let behind =
                paths.iter().filter_map(|path| around(path)).filter(|it| it.state != MirrorState::Following);
            let age = Duration::from_millis(behind.map(|it| it.age_ms).max().unwrap_or(0));
            self.progress.send_modify(|progress| progress.mirror_age = age);
            for backend in backends() {
                if let Backend::Leader(path) = backend
                    && let Some(mirror) = around(path)
                    && told.insert(path.clone())
                {
                    tracing::warn!(
                        election = path,
                        "a mirror has no locks, and so no leader; name the election in its source, below /ls/{}",
                        mirror.cell
                    );
                }
            }
            sleep(CHECK_MIRRORS_EVERY).await;
        }
    }

    /// Repeats a call until it succeeds.
    async fn persist<T, F: Future<Output = Result<T, Error>>>(&self, call: impl Fn() -> F) -> T {
        loop {
            match call().await {
                Ok(done) => return done,
                Err(error) => self.report(error).await,
            }
        }
    }

    async fn report(&self, error: Error) {
        if !error.is_retryable() {
            self.progress.send_modify(|progress| progress.refusal = Some(SourceError::Cell(error.clone())));
        }
        if error.is_retryable() || self.knowledge.borrow().table.is_some() {
            tracing::warn!(%error, "cannot follow the cell; trying again");
        }
        sleep(RETRY_AFTER).await;
    }

    async fn follow_table(&self, client: Client) {
        let knowledge = Arc::clone(&self.knowledge);
        let tasks = BTreeMap::new();
        let mut leaders = Leaders {
            client: client.clone(),
            knowledge,
            is_strict: self.is_strict,
            clock: uptime,
            confirmations: self.confirmations.clone(),
            tasks,
        };
        // The elections of a saved table are followed even if the cell has no valid one.
        let Known { table, text, .. } = Known::clone(&self.knowledge.borrow());
        if let Some(table) = table.or(self.wanted.fixed_table()) {
            leaders.adopt(table, text).await;
        }
        let Wanted::Routes(name) = &self.wanted else {
            self.progress.send_modify(|progress| progress.is_live = true);
            return std::future::pending().await;
        };
        loop {
            let Err(error) = self.watch_table(&client, name, &mut leaders).await;
            self.report(error).await;
        }
    }

    async fn watch_table(
        &self,
        client: &Client,
        name: &str,
        leaders: &mut Leaders,
    ) -> Result<std::convert::Infallible, Error> {
        let path = format!("{DIRECTORY}/{name}");
        let mut watch = client.watch(&*path).await?;
        loop {
            let file = client.get(&*path).await;
            let revision = file.as_ref().ok().map(|file| file.stat.modified_revision);
            let read = match file {
                Ok(file) => parse(file.contents).await,
                Err(Error::NotFound { .. }) => {
                    Err("it does not exist; create it with `bramah route apply`".to_owned())
                }
                Err(error) => return Err(error),
            };
            self.confirmations.note(&path);
            self.condition.is_table_invalid.store(read.is_err(), Relaxed);
            let refusal = match read {
                Ok((table, text)) => {
                    tracing::info!(table = name, routes = table.routes().len(), "using a route table");
                    leaders.adopt(table, Some(text)).await;
                    None
                }
                Err(problem) => Some(SourceError::Table { name: name.to_owned(), problem }),
            };
            if let Some(error) = refusal.as_ref().filter(|_| self.knowledge.borrow().table.is_some()) {
                tracing::warn!(%error, "keeping the previous routes");
            }
            self.progress.send_modify(|it| (it.is_live, it.refusal) = (true, refusal));
            while timeout(CONFIRM_EVERY, watch.next()).await.ok().transpose()?.is_none() {
                match client.stat(&*path).await {
                    Ok(stat) if Some(stat.modified_revision) == revision => {}
                    Err(Error::NotFound { .. }) if revision.is_none() => {}
                    _ => break,
                }
                self.confirmations.note(&path);
            }
            while watch.next().now_or_never().transpose()?.is_some() {}
        }
    }

    /// Keeps the age and the state file up to date.
    async fn keep_state(&self, age: Duration) {
        let mut confirmed = (Instant::now(), age);
        let mut touched = Instant::now();
        let mut saved = Arc::<Known>::default();
        loop {
            let progress = self.progress.borrow().clone();
            let known = Arc::clone(&self.knowledge.borrow());
            let session = progress.client.as_ref().and_then(Client::session);
            let is_current = session.is_some_and(|it| it.connected && it.state == SessionState::Healthy)
                && progress.is_live
                && !progress.is_registry_unread
                && progress.follower.as_ref().is_none_or(|follower| follower.trouble().is_none());
            if is_current {
                confirmed = (Instant::now(), Duration::ZERO);
            }
            let of_parts = self.confirmations.overdue().unwrap_or_default().max(progress.mirror_age);
            self.condition
                .stale_seconds
                .store((confirmed.0.elapsed() + confirmed.1).max(of_parts).as_secs(), Relaxed);
            let has_changed = !Arc::ptr_eq(&known, &saved);
            let is_due = is_current
                && known.table.is_some()
                && (has_changed || of_parts.is_zero() && touched.elapsed() >= TOUCH_EVERY);
            let began = Instant::now();
            if let Some(path) = self.state_file.clone().filter(|_| is_due) {
                let contents = has_changed.then(|| Arc::clone(&known));
                let writing = spawn_blocking(move || match contents {
                    Some(known) => Saved::of(progress.cell, &known).write(&path),
                    None => state::touch(&path),
                });
                let failure = writing.await.map_err(std::io::Error::from).flatten().err();
                self.progress.send_modify(|progress| progress.has_saved = true);
                let was_failing = self.condition.is_state_failing.swap(failure.is_some(), Relaxed);
                if let Some(error) = failure.as_ref().filter(|_| !was_failing) {
                    tracing::warn!(%error, "cannot write the state folder, so a start without the cell would use old routes");
                }
                (saved, touched) = (if failure.is_none() { known } else { Arc::default() }, Instant::now());
            }
            // A large registry that changes all the time must not keep a core busy.
            sleep(TICK.max(began.elapsed() * 10)).await;
        }
    }
}

async fn parse(contents: bytes::Bytes) -> Result<(Arc<Table>, Arc<str>), String> {
    let parsing = spawn_blocking(move || {
        from_stored(&contents).and_then(|text| Ok((Table::parse(&text)?.into(), text.into())))
    });
    parsing.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}
