//! A client that outlives the state of its cell. It keeps three copies of some files, and has ephemeral files.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bramah_client::{Client, Error, File, GapReason, WatchEvent};
use bramah_machine::{Path, State};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::engine::HostId;
use crate::storm::Storm;
use crate::storm::application::Application;
use crate::storm::holders::Way;

const DIRECTORY: &str = "/settings";
const FILES: u64 = 6;
/// How often it looks at its caches, or repeats a call.
const PAUSE: Duration = Duration::from_millis(250);

/// Contents by path.
type Files = BTreeMap<String, Bytes>;

/// The paths of the files that it copies.
pub(super) fn paths() -> impl Iterator<Item = String> {
    (0..FILES).map(|number| format!("{DIRECTORY}/file-{number}"))
}

/// What the process shares with the storm.
#[derive(Default)]
struct Shared {
    gaps: Vec<GapReason>,
    /// Read after each event or gap of a watch.
    watched: Option<Files>,
    tree: Option<Files>,
    cached: Option<Files>,
    /// The storm raises it to have one ephemeral file changed and another one replaced.
    edition: u64,
}

/// The process of such a client.
#[derive(Clone)]
pub(in crate::storm) struct Subscriber {
    pub(super) host: HostId,
    pub(super) way: Way,
    incarnation: u32,
    shared: Arc<Mutex<Shared>>,
}

impl Storm {
    pub(super) fn start_subscriber(&mut self, way: Way) -> Subscriber {
        let shared = Arc::<Mutex<Shared>>::default();
        let host = self.start_client(None, |application| main(application, way, Arc::clone(&shared)));
        Subscriber { host, way, incarnation: self.incarnations, shared }
    }
}

impl Subscriber {
    /// The gaps that its watch has reported since they were last forgotten.
    pub(super) fn gaps(&self) -> Vec<GapReason> {
        self.shared.lock().gaps.clone()
    }

    pub(super) fn forget_gaps(&self) {
        self.shared.lock().gaps.clear();
    }

    pub(super) fn change_ephemeral_files(&self) {
        self.shared.lock().edition += 1;
    }

    /// Describes a difference between what it believes and this state, if there is one.
    pub(super) fn difference(&self, state: &State) -> Option<String> {
        let contents = |path: &str| Some(state.get_contents(&Path::parse(path).ok()?).ok()?.contents);
        let files: Files = paths().filter_map(|path| Some((path.clone(), contents(&path)?))).collect();
        let shared = self.shared.lock();
        let copies = [("watch", &shared.watched), ("tree cache", &shared.tree), ("cache", &shared.cached)];
        if let Some((kind, copy)) = copies.into_iter().find(|(_, copy)| copy.as_ref() != Some(&files)) {
            return Some(format!("its {kind} shows {copy:?} instead of {files:?}"));
        }
        let paths = ephemeral_paths(self.incarnation, shared.edition);
        let edition = shared.edition.to_string();
        let wrong = paths.into_iter().find(|path| contents(path).is_none_or(|found| found != edition))?;
        Some(format!(
            "its ephemeral file {wrong} has the contents {:?} instead of {edition}",
            contents(&wrong)
        ))
    }
}

/// One file for all editions, and one for this edition alone.
fn ephemeral_paths(incarnation: u32, edition: u64) -> [String; 2] {
    [format!("/present/{incarnation}"), format!("/present/{incarnation}-{edition}")]
}

async fn main(application: Application, way: Way, shared: Arc<Mutex<Shared>>) {
    let client = way.connect(&application).await;
    tokio::join!(
        async {
            let error = follow_watch(&client, &shared).await;
            application.watch.report(format!("the watch of a client ({way:?}) has ended: {error}"));
        },
        follow_caches(&client, &shared),
        keep_ephemeral_files(&client, application.incarnation, &shared)
    );
}

async fn follow_watch(client: &Client, shared: &Mutex<Shared>) -> Error {
    let mut watch = persist(|| client.watch(DIRECTORY).subtree().into_future()).await;
    let mut files = Files::new();
    let mut stale = paths().collect::<Vec<_>>();
    loop {
        for path in stale {
            match persist(|| async { contents(client.get(&*path).await) }).await {
                Some(contents) => files.insert(path, contents),
                None => files.remove(&path),
            };
        }
        shared.lock().watched = Some(files.clone());
        stale = match watch.next().await {
            Ok(WatchEvent::Happened(event)) => paths().filter(|path| *path == event.path).collect(),
            Ok(WatchEvent::Gap { .. }) => {
                shared.lock().gaps.extend(watch.gap_reason());
                paths().collect()
            }
            Ok(_) => Vec::new(),
            Err(error) => return error,
        };
    }
}

async fn follow_caches(client: &Client, shared: &Mutex<Shared>) {
    let tree = persist(|| client.tree_cache(DIRECTORY).into_future()).await;
    let cache = persist(|| client.cache(DIRECTORY)).await;
    loop {
        let mut cached = Files::new();
        for path in paths() {
            let found =
                persist(|| async { contents(cache.get(&path).await.map(Arc::unwrap_or_clone)) }).await;
            cached.extend(found.map(|contents| (path, contents)));
        }
        let nodes = tree.tree();
        let copied = paths().filter_map(|path| Some((path.clone(), nodes.get(&path)?.contents.clone())));
        shared.lock().tree = Some(copied.collect());
        shared.lock().cached = Some(cached);
        sleep(PAUSE).await;
    }
}

async fn keep_ephemeral_files(client: &Client, incarnation: u32, shared: &Mutex<Shared>) {
    let [path, _] = ephemeral_paths(incarnation, 0);
    let lasting = persist(|| client.ephemeral_node(&*path, "")).await;
    loop {
        let edition = shared.lock().edition;
        let [_, path] = ephemeral_paths(incarnation, edition);
        lasting.set_contents(edition.to_string());
        let _passing = persist(|| client.ephemeral_node(&*path, edition.to_string())).await;
        while shared.lock().edition == edition {
            sleep(PAUSE).await;
        }
    }
}

fn contents(read: Result<File, Error>) -> Result<Option<Bytes>, Error> {
    match read {
        Err(Error::NotFound { .. }) => Ok(None),
        read => read.map(|file| Some(file.contents)),
    }
}

/// Repeats a call until it succeeds. The storm notices a client that never gets on.
async fn persist<T, F: Future<Output = Result<T, Error>>>(call: impl Fn() -> F) -> T {
    loop {
        match call().await {
            Ok(answer) => return answer,
            Err(error) => tracing::debug!(%error, "a subscriber repeats a call"),
        }
        sleep(PAUSE).await;
    }
}
