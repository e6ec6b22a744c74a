//! The certificates that the proxies of a table share through the cell (guarantee F-9).

// Each module uses only modules above it.
mod sealing;
mod shelf;

use std::collections::HashMap;
use std::convert::Infallible;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use bramah_client::{Client, Error, Guard, Sequencer, TxnOp};
use bramah_routes::internal::{Record, certificates_of, is_record, name_in};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

pub use self::sealing::{StoreKey, opens, seal_files};
pub(crate) use self::sealing::{chain_of, stored};
use self::shelf::{Records, Shelf};
use crate::certificates::Certificates;
use crate::time::clock::time_of_day;

/// A client gets no events for what it may not read.
const READ_EVERY: Duration = Duration::from_secs(30);
/// Many changes are read together.
const LEAST_PAUSE: Duration = Duration::from_millis(100);
const CONCURRENT_READS: usize = 32;
/// Anybody can ask for a challenge, so the cell is asked only this often, and nobody waits for longer than the limit.
const ASK_EVERY: Duration = Duration::from_millis(10);
const ASK_LIMIT: Duration = Duration::from_secs(2);

/// A record, with the generation of its file if that exists.
#[derive(Debug, Default)]
pub(crate) struct Filed {
    pub(crate) record: Record,
    generation: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) directory: String,
    pub(crate) key: StoreKey,
    pub(crate) certificates: Arc<Certificates>,
    /// What the cell had when it was last read.
    pub(crate) records: ArcSwap<Records>,
    /// Something there was sealed with another key.
    pub(crate) has_foreign_certificate: AtomicBool,
    pub(crate) has_foreign_account: AtomicBool,
    pub(crate) is_state_failing: AtomicBool,
    /// The hosts that need a certificate, and have no valid one.
    pub(crate) missing: AtomicU64,
    shelf: Mutex<Shelf>,
    /// The revision at which each record was written.
    revisions: Mutex<HashMap<String, u64>>,
    client: OnceLock<Client>,
    ask_at: Mutex<Instant>,
}

impl Store {
    /// It begins with what the state folder has. Blocks.
    pub(crate) fn open(table: &str, authority: &str, key: StoreKey, state: Option<&Path>) -> Store {
        let (shelf, foreign) = Shelf::load(
            state.map(|folder| folder.join(format!("certificates-{table}.json"))),
            authority,
            &key,
            time_of_day(),
        );
        let certificates = Arc::<Certificates>::default();
        certificates.stored.store(Arc::new(shelf.by_name()));
        Store {
            directory: certificates_of(table),
            key,
            certificates,
            records: ArcSwap::default(),
            has_foreign_certificate: AtomicBool::new(!foreign.is_empty()),
            has_foreign_account: AtomicBool::default(),
            is_state_failing: AtomicBool::default(),
            missing: AtomicU64::default(),
            shelf: Mutex::new(shelf),
            revisions: Mutex::default(),
            client: OnceLock::new(),
            ask_at: Mutex::new(Instant::now()),
        }
    }

    /// Whether there are certificates, and the key opens none of them.
    pub(crate) fn has_wrong_key(&self) -> bool {
        self.has_foreign_certificate.load(Relaxed) && self.shelf.lock().records().is_empty()
    }

    pub(crate) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory)
    }

    /// A file that is no record counts as an empty one.
    pub(crate) async fn get(&self, client: &Client, name: &str) -> Result<Filed, Error> {
        let file = match client.get(self.path(name)).await {
            Err(Error::NotFound { .. }) => return Ok(Filed::default()),
            file => file?,
        };
        let record = Record::decode(&file.contents).unwrap_or_else(|error| {
            tracing::warn!(file = self.path(name), %error, "ignoring a file that has no certificate");
            Record::default()
        });
        Ok(Filed { record, generation: Some(file.stat.content_generation) })
    }

    /// Writes a record unless somebody else has, or the lock is lost. Returns whether it did.
    pub(crate) async fn put(
        &self,
        client: &Client,
        name: &str,
        filed: &Filed,
        lock: Option<&Sequencer>,
    ) -> Result<bool, Error> {
        let write = TxnOp::set_with_parents(self.path(name), filed.record.encode());
        Ok(client.txn().when(self.guards(name, filed, lock)).then([write]).commit().await?.held)
    }

    /// The same for a deletion.
    pub(crate) async fn delete(
        &self,
        client: &Client,
        name: &str,
        filed: &Filed,
        lock: &Sequencer,
    ) -> Result<bool, Error> {
        Ok(client
            .txn()
            .when(self.guards(name, filed, Some(lock)))
            .then([TxnOp::delete(self.path(name))])
            .commit()
            .await?
            .held)
    }

    fn guards(&self, name: &str, filed: &Filed, lock: Option<&Sequencer>) -> Vec<Guard> {
        let unchanged = filed
            .generation
            .map_or_else(|| Guard::absent(self.path(name)), |it| Guard::generation(self.path(name), it));
        [unchanged].into_iter().chain(lock.map(Guard::held)).collect()
    }

    pub(crate) async fn follow(self: &Arc<Self>, client: &Client) -> Result<Infallible, Error> {
        let mut watch = client.watch(&*self.directory).subtree().await?;
        loop {
            self.read(client).await?;
            timeout(READ_EVERY, watch.next()).await.ok().transpose()?;
            sleep(LEAST_PAUSE).await;
            while watch.next().now_or_never().transpose()?.is_some() {}
        }
    }

    /// Puts the cell's certificates into use, and gives it those that it has lost.
    pub(crate) async fn read(self: &Arc<Self>, client: &Client) -> Result<(), Error> {
        self.client.get_or_init(|| client.clone());
        let listed = match client.list(&*self.directory).await {
            Err(Error::NotFound { .. }) => Vec::new(),
            listed => listed?,
        };
        let files = listed.into_iter().filter(|it| is_record(&it.name));
        let revisions: HashMap<_, _> = files.map(|it| (it.name, it.stat.modified_revision)).collect();
        let before = self.revisions.lock().clone();
        let mut records = Records::clone(&self.records.load());
        records.retain(|name, _| revisions.contains_key(name));
        let changed = Vec::from_iter(
            revisions.keys().filter(|name| before.get(*name) != revisions.get(*name)).cloned(),
        );
        let read = |name: String| async move {
            self.get(client, &name).await.map(|filed| (name, Arc::new(filed.record)))
        };
        records.extend(
            stream::iter(changed)
                .map(read)
                .buffer_unordered(CONCURRENT_READS)
                .try_collect::<Vec<_>>()
                .await?,
        );
        self.records.store(Arc::new(records));
        *self.revisions.lock() = revisions;
        let store = Arc::clone(self);
        for (name, own) in tokio::task::spawn_blocking(move || store.shelve()).await.unwrap_or_default() {
            if let Err(error) = self.bring_back(client, &name, &own).await {
                tracing::warn!(%error, name, "the cell has lost a certificate, and this proxy cannot bring it back");
                break;
            }
        }
        Ok(())
    }

    /// Returns the certificates that the cell lacks. Blocks.
    fn shelve(&self) -> Records {
        let mut shelf = self.shelf.lock();
        let records = self.records.load_full();
        let foreign = shelf.take(&records, &self.key, time_of_day());
        self.certificates.stored.store(Arc::new(shelf.by_name()));
        if let (false, Some(name)) =
            (self.has_foreign_certificate.swap(!foreign.is_empty(), Relaxed), foreign.first())
        {
            tracing::error!(
                name,
                "a certificate in the cell was encrypted with another key; give all proxies the same --acme-key-file"
            );
        }
        let saved = shelf.save();
        if let (false, Err(error)) = (self.is_state_failing.swap(saved.is_err(), Relaxed), saved) {
            tracing::warn!(%error, "cannot write the state folder, so a start without the cell would lack certificates");
        }
        let mut own = shelf.records();
        own.retain(|name, own| records.get(name).is_none_or(|it| it.stored_at < own.stored_at));
        own
    }

    async fn bring_back(&self, client: &Client, name: &str, own: &Record) -> Result<(), Error> {
        let filed = self.get(client, name).await?;
        if filed.record.stored_at < own.stored_at
            && self.put(client, name, &Filed { record: own.clone(), ..filed }, None).await?
        {
            tracing::info!(name, "brought back a certificate that the cell had lost");
        }
        Ok(())
    }

    /// The answer to a challenge for a host. The watch may lag behind the authority, so an unknown token is looked up in the cell.
    pub(crate) async fn answer(&self, host: &str, token: &str) -> Option<String> {
        let answer = |record: &Record| {
            Some(record.order.as_ref()?.challenge.as_ref().filter(|it| it.token == token)?.answer.clone())
        };
        let records = self.records.load_full();
        // An order is stored one step before its challenge, so its file is known.
        let further = records
            .range(format!(".{host}@")..)
            .map(|(file, _)| file.as_str())
            .take_while(|file| name_in(file) == host);
        let files = Vec::from_iter(further.chain([host]));
        if let Some(known) = files.iter().find_map(|file| answer(records.get(*file)?)) {
            return Some(known);
        }
        let turn = {
            let mut ask_at = self.ask_at.lock();
            let turn = Some(Instant::now().max(*ask_at)).filter(|turn| *turn < Instant::now() + ASK_LIMIT)?;
            *ask_at = turn + ASK_EVERY;
            turn
        };
        tokio::time::sleep_until(turn).await;
        for file in files {
            if let Some(found) =
                answer(&timeout(ASK_LIMIT, self.get(self.client.get()?, file)).await.ok()?.ok()?.record)
            {
                return Some(found);
            }
        }
        None
    }
}
