//! Checks instances again and again, and writes their health (guarantees ).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bramah_wire::registry::{
    CHECK_HOST, CHECK_PORT, CHECK_TLS, Check, Health, Instance, checks_path, instance_path, is_id,
    vouching_path,
};
use futures_util::future::BoxFuture;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::{Semaphore, watch};
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{info, warn};

use super::follow::Follower;
use super::health::HealthState;
use super::probe::probe;
use super::registered::Registered;
use super::scan::{Scope, list};
use super::snapshot::Snapshot;
use super::watching::ServiceWatch;
use crate::api::client::Client;
use crate::api::files::DirectoryEntry;
use crate::api::lock::Lock;
use crate::error::Error;

/// How many checks a process runs at the same time.
const MOST_PROBES: usize = 64;
/// The pause after an error of the cell.
const PAUSE: Duration = Duration::from_secs(1);
/// How often a checker looks again at what only an operator can change: a quota, or an ACL that hides an instance.
const REVIEW_EVERY: Duration = Duration::from_secs(10);

/// The keys in the metadata of an instance that say why its check fails, and since when, in seconds since 1970.
const FAILURE: &str = "check-failure";
const FAILING_SINCE: &str = "check-failing-since";
const NOTE_CHARS: usize = 100;

/// The health that the checks have found, and what the last one saw.
pub(super) struct Verdict {
    pub(super) health: Health,
    note: String,
}

impl Verdict {
    pub(super) fn apply(&self, instance: &mut Instance) {
        instance.health = self.health;
        instance.metadata.retain(|key, _| key != FAILURE && key != FAILING_SINCE);
        if self.health == Health::Passing {
            return;
        }
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().to_string();
        let note = self.note.chars().filter(|char| !char.is_control()).take(NOTE_CHARS).collect();
        let mut explained = instance.clone();
        explained.metadata.extend([(FAILURE.to_owned(), note), (FAILING_SINCE.to_owned(), since)]);
        // The health must be written even if the metadata has no room.
        if explained.encode().is_ok() {
            *instance = explained;
        }
    }
}

/// Checks an instance for ever. `instance` gives its current description. Calls `report` after each check, so a write that
/// failed can be tried again.
pub(super) async fn run<F: Future<Output = ()>>(
    instance: impl Fn() -> Instance,
    check: &Check,
    permits: &Semaphore,
    mut report: impl FnMut(Verdict) -> F,
) {
    let mut state = HealthState::new(instance().health, check.rise, check.fall);
    let mut ticks = tokio::time::interval_at(first_tick(check), check.interval());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Ok(permit) = permits.acquire().await else { return };
        let instance = instance();
        let observed = probe(&instance, check).await;
        drop(permit);
        if let Some(health) = state.observe(observed.health) {
            info!(authority = %instance.authority(), %health, note = %observed.note, "an instance's health changed");
        }
        report(Verdict { health: state.health(), note: observed.note }).await;
    }
}

/// A random time, so that clients which start together do not check at the same moments.
fn first_tick(check: &Check) -> Instant {
    Instant::now() + check.interval().mul_f64(rand::random::<f64>())
}

/// Checks each service from the time at which it has an instance that needs it.
pub(super) fn check_services(client: &Client) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        let mut follower =
            Follower::begin(ServiceWatch::begin(client.clone(), Scope::All, None).await?).await?;
        let mut tasks = JoinSet::new();
        let mut running = BTreeMap::<Arc<str>, AbortHandle>::new();
        loop {
            let snapshot = follower.snapshot();
            let is_wanted = |service: &str| snapshot.instances(service).any(|one| one.needs_checker());
            running.extract_if(.., |service, _| !is_wanted(service)).for_each(|(_, task)| task.abort());
            for service in snapshot.services.keys().filter(|service| is_wanted(service)) {
                running.entry(service.clone()).or_insert_with(|| {
                    let client = client.clone();
                    let service = service.clone();
                    tasks.spawn(async move { check_one_of_many(&client, &service).await })
                });
            }
            tokio::select! {
                changed = follower.changed() => drop(changed.ok_or(Error::closed(false))?),
                Some(ended) = tasks.join_next() => ended.unwrap_or(Ok(()))?,
            }
        }
    })
}

/// A refusal that concerns one service must not end the checks of the others.
async fn check_one_of_many(client: &Client, service: &Arc<str>) -> Result<(), Error> {
    let mut reported = None;
    loop {
        match check_all(client, service).await {
            Err(error) if is_refusal(&error) => {
                if reported.replace(error.clone()).as_ref() != Some(&error) {
                    warn!(%service, %error, "the service cannot be checked from here");
                }
                tokio::time::sleep(REVIEW_EVERY).await;
            }
            ended => return ended,
        }
    }
}

/// Whether the error lasts until an operator changes a quota, an ACL or a mirror.
fn is_refusal(error: &Error) -> bool {
    matches!(
        error,
        Error::QuotaExceeded { .. } | Error::PermissionDenied { .. } | Error::InvalidArgument { .. }
    )
}

pub(super) fn check_all<'a>(client: &'a Client, service: &'a Arc<str>) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        loop {
            let error = match check_under_lock(client, service).await {
                Ok(()) => continue,
                Err(error) => error,
            };
            if !error.is_retryable()
                && !matches!(error, Error::NodeDeleted { .. } | Error::LockNotHeld { .. })
            {
                return Err(error);
            }
            warn!(%service, %error, "the service cannot be checked from here now; trying again");
            tokio::time::sleep(PAUSE).await;
        }
    })
}

/// The instances whose health the cell refuses to store.
type Unstored = watch::Sender<BTreeSet<Arc<str>>>;

/// Returns when the locks are to be taken again. They tell readers that the health is true, so they are given up while some
/// instance is hidden, or its health cannot be stored. The checks go on without them then, and if there is no room for them.
async fn check_under_lock(client: &Client, service: &Arc<str>) -> Result<(), Error> {
    let turn = lock_if_room(client, checks_path(service)).await?;
    let locks = match turn {
        Ok(turn) => lock_if_room(client, vouching_path(service)).await?.map(|vouching| (vouching, turn)),
        Err(error) => Err(error),
    };
    let watch = ServiceWatch::begin(client.clone(), Scope::Service(service.clone()), None).await?;
    let follower = Follower::begin(watch).await?;
    let (unstored, mut changes) = watch::channel(BTreeSet::new());
    let vouch = async {
        let (vouching, turn) = match locks {
            Ok(locks) => locks,
            Err(error) => {
                warn!(%service, %error, "the service is checked, but counts as unchecked");
                return until_room_for_locks(client, service).await;
            }
        };
        info!(%service, "checking the service");
        tokio::select! {
            reason = turn.lost() => return info!(%service, ?reason, "another client may now check the service"),
            _ = vouching.lost() => return,
            _ = changes.wait_for(|ids| !ids.is_empty()) => {}
            () = until_hidden(client, service, true) => {
                warn!(%service, "this client may not read all instances, so the service counts as unchecked");
            }
        }
        drop((vouching, turn));
        until_hidden(client, service, false).await;
        let _ = changes.wait_for(BTreeSet::is_empty).await;
    };
    tokio::select! {
        () = vouch => Ok(()),
        ended = keep_checking(client, service, follower, &unstored) => ended,
    }
}

async fn lock_if_room(client: &Client, path: String) -> Result<Result<Lock, Error>, Error> {
    match client.lock(path).parents().await {
        Err(error @ Error::QuotaExceeded { .. }) => Ok(Err(error)),
        lock => lock.map(Ok),
    }
}

async fn until_room_for_locks(client: &Client, service: &str) {
    for path in [checks_path(service), vouching_path(service)] {
        while let Err(Error::QuotaExceeded { .. }) = client.open(&*path).write().create().parents().await {
            tokio::time::sleep(REVIEW_EVERY).await;
        }
    }
}

/// Waits until an ACL hides some instance from the client, or none. Hidden nodes cause no events, so this must ask.
async fn until_hidden(client: &Client, service: &Arc<str>, is_any: bool) {
    let is_hidden = |entry: &DirectoryEntry| entry.stat.instance == 0 && is_id(&entry.name);
    let path = Scope::Service(service.clone()).path();
    while !list(client, &path).await.is_ok_and(|(entries, _)| entries.iter().any(is_hidden) == is_any) {
        tokio::time::sleep(REVIEW_EVERY).await;
    }
}

/// The check of an instance, while it runs.
struct RunningCheck {
    instance: Instance,
    /// The health in the registry.
    health: watch::Sender<Health>,
    task: JoinHandle<()>,
}

impl Drop for RunningCheck {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn keep_checking(
    client: &Client,
    service: &Arc<str>,
    mut follower: Follower,
    unstored: &Unstored,
) -> Result<(), Error> {
    let permits = Arc::new(Semaphore::new(MOST_PROBES));
    let mut running: BTreeMap<Arc<str>, RunningCheck> = BTreeMap::new();
    let mut snapshot = Some(follower.snapshot());
    while let Some(now) = snapshot {
        update_checks(client, service, &now, &mut running, &permits, unstored);
        unstored.send_modify(|ids| ids.retain(|id| running.contains_key(id)));
        snapshot = follower.changed().await;
    }
    Err(Error::closed(false))
}

/// Starts and ends checks according to the snapshot.
fn update_checks(
    client: &Client,
    service: &Arc<str>,
    snapshot: &Snapshot,
    running: &mut BTreeMap<Arc<str>, RunningCheck>,
    permits: &Arc<Semaphore>,
    unstored: &Unstored,
) {
    let wanted = |one: &&Arc<Registered>| one.needs_checker();
    running.retain(|id, check| {
        let now = snapshot.get(service, id).filter(wanted);
        let stays =
            now.filter(|now| is_same_check(&now.instance, &check.instance) && !check.task.is_finished());
        if let Some(now) = stays {
            check.health.send_replace(now.instance.health);
        }
        stays.is_some()
    });
    for registered in snapshot.instances(service).filter(wanted) {
        if !running.contains_key(&registered.id) {
            let (health, known) = watch::channel(registered.instance.health);
            let checked =
                check_one(client.clone(), registered.clone(), permits.clone(), known, unstored.clone());
            let instance = registered.instance.clone();
            running.insert(
                registered.id.clone(),
                RunningCheck { instance, health, task: tokio::spawn(checked) },
            );
        }
    }
}

/// Whether both instances are checked in the same way.
pub fn is_same_check(one: &Instance, other: &Instance) -> bool {
    let is_same = |key: &&str| one.metadata.get(*key) == other.metadata.get(*key);
    (one.authority(), &one.check) == (other.authority(), &other.check)
        && [CHECK_PORT, CHECK_TLS, CHECK_HOST].iter().all(is_same)
}

async fn check_one(
    client: Client,
    registered: Arc<Registered>,
    permits: Arc<Semaphore>,
    known: watch::Receiver<Health>,
    unstored: Unstored,
) {
    let (Registered { service, id, instance, .. }, Some(check)) = (&*registered, &registered.instance.check)
    else {
        return;
    };
    let report = async |verdict: Verdict| {
        let health = verdict.health;
        let is_stored = health == *known.borrow();
        let failure = if is_stored { None } else { write(&client, &registered, &verdict).await.err() };
        let is_news = match &failure {
            None => unstored.send_if_modified(|ids| ids.remove(id)),
            Some(error) if is_refusal(error) => unstored.send_if_modified(|ids| ids.insert(id.clone())),
            Some(_) => true,
        };
        if let Some(error) = failure.filter(|_| is_news) {
            warn!(%service, %id, %health, %error, "cannot store an instance's health; trying again");
        }
    };
    run(|| instance.clone(), check, &permits, &report).await;
}

async fn write(client: &Client, registered: &Registered, verdict: &Verdict) -> Result<(), Error> {
    let path = instance_path(&registered.service, &registered.id)?;
    let file = client.get(&*path).await?;
    let mut instance = Instance::decode(&file.contents)?;
    if instance.health == verdict.health || !is_same_check(&instance, &registered.instance) {
        return Ok(());
    }
    verdict.apply(&mut instance);
    // The condition protects a change by an operator at the same moment.
    let store = |contents: Vec<u8>| client.set(&*path, contents).if_generation(file.stat.content_generation);
    match store(instance.encode()?).await {
        Err(Error::QuotaExceeded { .. }) => store(shortest(instance)?).await.map(drop),
        stored => stored.map(drop),
    }
}

/// Encodes an instance without the explanation of its health, and without the fields that have their defaults. This is usually
/// shorter than the file that it replaces, and so fits into a full quota.
fn shortest(mut instance: Instance) -> Result<Vec<u8>, Error> {
    instance.metadata.retain(|key, _| key != FAILURE && key != FAILING_SINCE);
    let encoded = instance.encode()?;
    let mut fields: Value = serde_json::from_slice(&encoded).unwrap_or_default();
    let optional = [("", "weight"), ("", "health")];
    let of_check = ["interval_ms", "timeout_ms", "rise", "fall"].map(|name| ("/check", name));
    for (object, name) in optional.into_iter().chain(of_check) {
        let mut shorter = fields.clone();
        shorter.pointer_mut(object).and_then(Value::as_object_mut).and_then(|object| object.remove(name));
        if Instance::deserialize(&shorter).is_ok_and(|same| same == instance) {
            fields = shorter;
        }
    }
    Ok(fields.to_string().into_bytes())
}
