//! An object store in memory that is slow, fails, and loses answers. All replicas share it.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bramah_server::BackupStore;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// One request in this many fails, before or after it has had its effect.
const FAILS_ONE_IN: u32 = 8;

#[derive(Clone, Debug)]
pub(super) struct MemoryStore(Arc<Mutex<Contents>>);

#[derive(Debug)]
struct Contents {
    objects: BTreeMap<String, Bytes>,
    /// `None` once the store works without delay.
    faults: Option<StdRng>,
}

impl MemoryStore {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Contents {
            objects: BTreeMap::new(),
            faults: Some(StdRng::seed_from_u64(seed)),
        })))
    }

    pub(super) fn heal(&self) {
        self.0.lock().faults = None;
    }

    /// What the store holds now, in a store that needs no runtime.
    pub(super) fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(Contents { objects: self.0.lock().objects.clone(), faults: None })))
    }

    fn request<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut BTreeMap<String, Bytes>) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'static, io::Result<T>> {
        let contents = Arc::clone(&self.0);
        let draw = |random: &mut StdRng| {
            let delay = Duration::from_millis(random.random_range(1..400));
            (delay, random.random_ratio(1, FAILS_ONE_IN), random.random_bool(0.5))
        };
        let faults = contents.lock().faults.as_mut().map(draw);
        async move {
            let Some((delay, fails, has_effect)) = faults else { return work(&mut contents.lock().objects) };
            tokio::time::sleep(delay).await;
            let done = (!fails || has_effect).then(|| work(&mut contents.lock().objects));
            tokio::time::sleep(delay).await;
            done.filter(|_| !fails).unwrap_or_else(|| Err(io::Error::other("the store has failed")))
        }
        .boxed()
    }
}

impl BackupStore for MemoryStore {
    fn names(&self, folder: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        let folder = folder.to_owned();
        self.request(move |objects| {
            let parts = objects.keys().map(|name| name.split_once('/').unwrap_or(("", name)));
            Ok(parts.filter(|(within, _)| *within == folder).map(|(_, name)| name.to_owned()).collect())
        })
    }

    fn put(&self, name: &str, bytes: Bytes) -> BoxFuture<'static, io::Result<()>> {
        let name = name.to_owned();
        self.request(move |objects| {
            objects.insert(name, bytes);
            Ok(())
        })
    }

    fn get(&self, name: &str) -> BoxFuture<'static, io::Result<Bytes>> {
        let name = name.to_owned();
        self.request(move |objects| objects.get(&name).cloned().ok_or_else(|| io::ErrorKind::NotFound.into()))
    }

    fn remove(&self, name: &str) -> BoxFuture<'static, io::Result<()>> {
        let name = name.to_owned();
        self.request(move |objects| {
            objects.remove(&name).map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
        })
    }
}
