//! Orders the certificates of a table's hosts (guarantee F-9). The proxies of each authority wait for one lock, and its
//! holder orders.

// Each module uses only modules above it.
mod schedule;
mod authority;
mod trouble;
mod steps;
#[cfg(test)]
mod released;

use std::collections::{BTreeSet, HashSet};
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bramah_client::Client;
use bramah_routes::Table;
use bramah_routes::internal::{Record, name_in, secure_hosts};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep};

pub use self::authority::Acme;
pub(crate) use self::authority::{Authority, LETS_ENCRYPT};
use self::steps::{Orderer, file_of_lock};
use self::trouble::Trouble;
use crate::certificates::Issuer;
use crate::routing::catalog::Catalog;
use crate::store::Store;
use crate::time::clock::time_of_day;

/// How often the records are checked for what is due.
const TICK: Duration = Duration::from_millis(500);
/// A new holder waits this long, so that the proxies can first bring back what a restored cell has lost.
const OFFERS_WITHIN: Duration = Duration::from_secs(3);
const CONCURRENT_STEPS: usize = 4;
/// An order is looked at again after a tenth of its age, or after so many seconds.
const LONGEST_POLL_PAUSE: u64 = 30;
const RETRY_AFTER: Duration = Duration::from_secs(5);

const TIDY_EVERY: Duration = Duration::from_secs(30);

type Catalogs = watch::Receiver<Arc<Catalog>>;

/// The hosts of a table for which an authority can issue a certificate after a challenge over HTTP.
fn hosts(table: &Table) -> BTreeSet<String> {
    let is_public = |host: &&String| {
        host.contains('.')
            && !host.contains(['*', '_', '['])
            && !host.ends_with(".localhost")
            && host.parse::<Ipv4Addr>().is_err()
    };
    table
        .routes()
        .iter()
        .filter(|route| !route.skips_acme)
        .flat_map(|route| &route.hosts)
        .filter(is_public)
        .cloned()
        .collect()
}

/// The hosts that clients reach over HTTPS, but for which no certificate is ordered, given, or the default.
fn forgotten_hosts(table: &Table, ordered: &BTreeSet<String>, store: &Store) -> Vec<String> {
    if store.certificates.first_file().is_some() {
        return Vec::new();
    }
    let others = secure_hosts(table).into_iter().filter(|host| !ordered.contains(*host));
    others
        .filter(|host| store.certificates.choose(host, time_of_day()).is_none())
        .map(str::to_owned)
        .collect()
}

/// Runs as long as the proxy does.
pub(crate) async fn run(client: &Client, store: &Store, authority: &Authority, mut catalogs: Catalogs) {
    let _ = catalogs.wait_for(|catalog| !catalog.table.routes().is_empty()).await;
    let counting = async {
        let mut told = Vec::new();
        loop {
            let table = Arc::clone(&catalogs.borrow().table);
            let now = time_of_day();
            let is_missing = |host: &&String| {
                store
                    .certificates
                    .choose(host, now)
                    .is_none_or(|it| it.facts.not_after <= now || it.issuer < Issuer::Own)
            };
            let ordered = hosts(&table);
            let forgotten = forgotten_hosts(&table, &ordered, store);
            store
                .missing
                .store((ordered.iter().filter(is_missing).count() + forgotten.len()) as u64, Relaxed);
            if std::mem::replace(&mut told, forgotten) != told && !told.is_empty() {
                tracing::warn!(
                    hosts = told.join(", "),
                    "HTTPS fails for hosts that get no certificate; store one with `bramah route cert put`, or set allow_http"
                );
            }
            sleep(TICK * 2).await;
        }
    };
    let contending = async {
        let mut told = String::new();
        loop {
            let Err(trouble) = lead(client, store, authority, &catalogs).await else { continue };
            store.has_foreign_account.store(matches!(trouble, Trouble::ForeignKey), Relaxed);
            if std::mem::replace(&mut told, trouble.to_string()) != told {
                tracing::warn!(error = told, "this proxy cannot order certificates; trying again");
            }
            sleep(RETRY_AFTER).await;
        }
    };
    tokio::select! { () = counting => {}, () = contending => {} }
}

/// Waits for the lock, and orders until it is lost.
async fn lead(
    client: &Client,
    store: &Store,
    authority: &Authority,
    catalogs: &Catalogs,
) -> Result<(), Trouble> {
    let lock = client.lock(store.path(&file_of_lock(&authority.settings.directory))).parents().await?;
    let orderer = Orderer { client, store, authority, lock: lock.sequencer(), account: Default::default() };
    tokio::select! {
        _ = lock.lost() => Ok(()),
        Err(trouble) = order(&orderer, catalogs) => Err(trouble),
        Err(error) = tidy(&orderer) => Err(error.into()),
    }
}

async fn tidy(orderer: &Orderer<'_>) -> Result<Infallible, bramah_client::Error> {
    loop {
        orderer.forget_abandoned().await?;
        sleep(TIDY_EVERY).await;
    }
}

async fn order(orderer: &Orderer<'_>, catalogs: &Catalogs) -> Result<Infallible, Trouble> {
    // With another key, this proxy would replace what all the others use.
    if orderer.store.has_foreign_certificate.load(Relaxed) {
        return Err(Trouble::ForeignKey);
    }
    // This also tells the authority's time. If it fails, each host that is due records why.
    if let (Err(trouble @ (Trouble::Cell(_) | Trouble::ForeignKey)), ()) =
        tokio::join!(orderer.account(), sleep(OFFERS_WITHIN))
    {
        return Err(trouble);
    }
    orderer.store.has_foreign_account.store(false, Relaxed);
    tracing::info!("this proxy orders the certificates");
    let turns = Semaphore::new(CONCURRENT_STEPS);
    let mut steps = FuturesUnordered::new();
    let mut busy = HashSet::new();
    let mut next_tick = Instant::now();
    let none = Record::default();
    loop {
        tokio::select! {
            Some(done) = steps.next() => {
                let done: Result<String, Trouble> = done;
                busy.remove(&done?);
                continue;
            }
            () = tokio::time::sleep_until(next_tick) => next_tick = Instant::now() + TICK,
        }
        let listed = hosts(&Arc::clone(&catalogs.borrow().table));
        let records = orderer.store.records.load_full();
        let others = records.iter().filter(|(name, it)| {
            !listed.contains(name_in(name)) && (it.renewal.is_some() || it.certificate.is_none())
        });
        for host in listed.iter().map(String::as_str).chain(others.map(|(name, _)| name_in(name))) {
            let record = records.get(&orderer.file_of(host)).map_or(&none, |it| &**it);
            let is_listed = listed.contains(host);
            if orderer.due(host, record, is_listed).is_some() && busy.insert(host.to_owned()) {
                let age = record
                    .order
                    .as_ref()
                    .map_or(0, |it| orderer.authority.now().saturating_sub(it.placed_at));
                steps.push(step(
                    orderer,
                    &turns,
                    host.to_owned(),
                    is_listed,
                    (age / 10).min(LONGEST_POLL_PAUSE),
                ));
            }
        }
    }
}

async fn step(
    orderer: &Orderer<'_>,
    turns: &Semaphore,
    host: String,
    is_listed: bool,
    pause: u64,
) -> Result<String, Trouble> {
    let turn = turns.acquire().await;
    orderer.step(&host, is_listed).await?;
    drop(turn);
    sleep(Duration::from_secs(pause)).await;
    Ok(host)
}
