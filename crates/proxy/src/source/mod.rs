//! Where a proxy gets its routes and instances from.

// Each module uses only modules above it.
mod known;
mod wanted;
mod state;
mod leaders;
mod following;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bramah_client::ClientBuilder;
use bramah_client::discovery::Snapshot;
use bramah_routes::{Backend, Table};
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use self::following::{Following, Progress};
use self::known::{Compiler, Known};
pub use self::leaders::StrictLeader;
use self::state::Saved;
pub use self::wanted::{SourceError, SourceOptions, Wanted};
use crate::acme::{Authority, LETS_ENCRYPT};
use crate::registry::{self, ResolvedNames};
use crate::routing::catalog::{Catalog, Condition};
use crate::store::Store;
use crate::upstream::directory::{Listed, Upstreams};

/// How long a source with a saved state waits for the cell before it starts from that.
const CELL_FIRST: Duration = Duration::from_secs(1);

/// The routes and instances for a [`Proxy`](crate::Proxy). Dropping a source of a cell ends its updates.
#[derive(Debug)]
pub struct Source {
    catalogs: watch::Receiver<Arc<Catalog>>,
    condition: Arc<Condition>,
    has_table: bool,
    store: Option<Arc<Store>>,
    known: watch::Receiver<Arc<Known>>,
    progress: watch::Receiver<Progress>,
    task: Option<AbortOnDropHandle<()>>,
}

impl Source {
    /// Sends all requests to the instances in the latest list.
    pub fn of_lists(mut lists: watch::Receiver<Arc<Upstreams>>) -> Source {
        let backend = Backend::Address(String::new());
        let table = Arc::new(Table::single(backend.clone()));
        let catalog = move |upstreams: &Arc<Upstreams>| {
            let listed = Arc::new(Listed { upstreams: Arc::clone(upstreams), term: None });
            Arc::new(Catalog { table: Arc::clone(&table), lists: [(backend.clone(), listed)].into() })
        };
        let (sender, catalogs) = watch::channel(catalog(&lists.borrow_and_update()));
        tokio::spawn(async move {
            while let Ok(()) =
                tokio::select! { changed = lists.changed() => changed, () = sender.closed() => return }
            {
                sender.send_replace(catalog(&lists.borrow_and_update()));
            }
        });
        let known = watch::channel(Arc::default()).1;
        let progress = watch::channel(Progress::default()).1;
        Source {
            catalogs,
            condition: Arc::default(),
            has_table: false,
            store: None,
            known,
            progress,
            task: None,
        }
    }

    /// Follows a cell. This returns once the routes and instances are known, from the cell or from the state folder. Without a saved
    /// state, it waits for the cell for as long as that takes.
    ///
    /// # Errors
    ///
    /// If nothing was saved, and the cell refuses the client or has no valid table.
    pub async fn of_cell(
        builder: ClientBuilder,
        wanted: Wanted,
        options: SourceOptions,
    ) -> Result<Source, SourceError> {
        Self::follow_cell(builder, wanted, options).await
    }

    /// Boxed, so that only this crate compiles it.
    fn follow_cell(
        builder: ClientBuilder,
        wanted: Wanted,
        options: SourceOptions,
    ) -> BoxFuture<'static, Result<Source, SourceError>> {
        Box::pin(async move {
            let (store, authority) = certificates(&wanted, &options).await?;
            let SourceOptions { state, strict, all_services, .. } = options;
            let state_file = state.as_ref().map(|folder| folder.join(wanted.file_name()));
            let file = state_file.clone();
            let asked = wanted.clone();
            let loading =
                tokio::task::spawn_blocking(move || file.map(|file| load(&file, &asked, strict)).transpose());
            let unusable = |error: std::io::Error| SourceError::State {
                path: state.unwrap_or_default(),
                problem: error.to_string(),
            };
            let saved = loading.await.map_err(std::io::Error::from).flatten().map_err(unusable)?.flatten();
            let has_saved = saved.is_some();
            let saves = state_file.is_some();
            let (first, cell, age) = saved.unwrap_or_default();
            let (knowledge, known) = watch::channel(Arc::new(first));
            let (compiled, catalogs) = watch::channel(Arc::default());
            tokio::spawn(registry::follow(
                known.clone(),
                Compiler::default(),
                ResolvedNames::new(),
                registry::look_up,
                compiled,
            ));
            let (progress, told) = watch::channel(Progress::default());
            progress.send_modify(|progress| progress.cell = cell);
            let condition = Arc::<Condition>::default();
            let has_table = matches!(wanted, Wanted::Routes(_));
            let following = Following {
                builder,
                wanted,
                is_strict: strict,
                all_services,
                state_file,
                store: store.clone(),
                authority,
                catalogs: catalogs.clone(),
                knowledge: Arc::new(knowledge),
                confirmations: Default::default(),
                condition: Arc::clone(&condition),
                progress,
            };
            let task = Some(AbortOnDropHandle::new(tokio::spawn(following.run(age))));
            let mut source = Source { catalogs, condition, has_table, store, known, progress: told, task };
            let answered = async {
                source.progress.wait_for(|it| it.is_live || it.refusal.is_some()).await.ok()?.refusal.clone()
            };
            if has_saved {
                if tokio::time::timeout(CELL_FIRST, answered).await.is_err() {
                    tracing::warn!(
                        age_seconds = age.as_secs(),
                        "the cell has not answered yet, so the proxy starts from its state folder"
                    );
                }
            } else if let Some(refusal) = answered.await {
                source.close().await;
                return Err(refusal);
            }
            // The task that makes the catalogs lives as long as the source.
            let _ = source.catalogs.wait_for(|catalog| !catalog.table.routes().is_empty()).await;
            // It would take over from a proxy that works, and fail every handshake.
            if source.store.as_ref().is_some_and(|store| store.has_wrong_key()) {
                source.close().await;
                let problem = "the certificates of this table were encrypted with another key file; give that of its other proxies";
                return Err(SourceError::Certificates(problem.into()));
            }
            if saves && !has_saved {
                // A proxy that has said that it runs must be able to start again.
                let _ = tokio::time::timeout(CELL_FIRST, source.progress.wait_for(|it| it.has_saved)).await;
            }
            Ok(source)
        })
    }

    pub(crate) fn catalogs(&self) -> watch::Receiver<Arc<Catalog>> {
        self.catalogs.clone()
    }

    pub(crate) fn condition(&self) -> Arc<Condition> {
        Arc::clone(&self.condition)
    }

    pub(crate) fn store(&self) -> Option<Arc<Store>> {
        self.store.clone()
    }

    pub(crate) fn has_table(&self) -> bool {
        self.has_table
    }

    /// The name of the cell, or empty.
    pub fn cell(&self) -> String {
        self.progress.borrow().cell.clone()
    }

    /// The number of routes, if there is a table.
    pub fn routes(&self) -> Option<usize> {
        self.has_table.then(|| self.catalogs.borrow().table.routes().len())
    }

    /// The number of instances that are not being drained, in all backends.
    pub fn instances(&self) -> usize {
        let catalog = Arc::clone(&self.catalogs.borrow());
        catalog
            .lists
            .values()
            .flat_map(|listed| &listed.upstreams.instances)
            .filter(|it| it.instance.weight > 0)
            .count()
    }

    /// For how long the cell has not confirmed the routes and instances.
    pub fn stale_seconds(&self) -> u64 {
        self.condition.stale_seconds()
    }

    /// A channel with the registry, as far as the source follows it.
    pub fn snapshots(&self) -> watch::Receiver<Arc<Snapshot>> {
        let mut known = self.known.clone();
        let (sender, snapshots) =
            watch::channel(known.borrow_and_update().snapshot.clone().unwrap_or_default());
        tokio::spawn(async move {
            while known.changed().await.is_ok() {
                if sender.send(known.borrow_and_update().snapshot.clone().unwrap_or_default()).is_err() {
                    return;
                }
            }
        });
        snapshots
    }

    /// Stops following the cell, and ends the session there.
    pub async fn close(mut self) {
        self.task = None;
        let client = self.progress.borrow().client.clone();
        if let Some(client) =
            client.filter(|client| client.session().is_some_and(|session| session.connected))
        {
            client.close().await;
        }
    }
}

async fn certificates(
    wanted: &Wanted,
    options: &SourceOptions,
) -> Result<(Option<Arc<Store>>, Option<Authority>), SourceError> {
    let (table, key, state, acme) = match (wanted.clone(), options.clone()) {
        (Wanted::Routes(table), SourceOptions { store_key: Some(key), state, acme, .. }) => {
            (table, key, state, acme)
        }
        (_, SourceOptions { store_key: None, acme: None, .. }) => return Ok((None, None)),
        _ => {
            return Err(SourceError::Certificates(
                "certificates in the cell need a route table and a key".into(),
            ));
        }
    };
    let opening = tokio::task::spawn_blocking(move || {
        let preferred = acme.as_ref().map_or(LETS_ENCRYPT, |acme| &acme.directory).to_owned();
        let authority = acme.map(Authority::new).transpose().map_err(|error| error.to_string())?;
        Ok((Some(Arc::new(Store::open(&table, &preferred, key, state.as_deref()))), authority))
    });
    opening.await.map_err(|error| error.to_string()).flatten().map_err(SourceError::Certificates)
}

/// What was saved, the name of its cell, and its age. A damaged file is only reported, because the cell has everything.
fn load(file: &Path, wanted: &Wanted, is_strict: bool) -> std::io::Result<Option<(Known, String, Duration)>> {
    file.parent().map(std::fs::create_dir_all).transpose()?;
    let restore = |(saved, age): (Saved, Duration)| {
        let parsed = || Table::parse(saved.table.as_deref().unwrap_or_default()).map(Arc::new);
        let table = wanted.fixed_table().map_or_else(parsed, Ok).map_err(std::io::Error::other)?;
        let cell = saved.cell.clone();
        Ok((Known { table: Some(table), ..saved.into_known(!is_strict) }, cell, age))
    };
    Ok(Saved::read(file).and_then(|saved| saved.map(restore).transpose()).unwrap_or_else(|error| {
        tracing::warn!(file = %file.display(), %error, "ignoring the saved state");
        None
    }))
}
