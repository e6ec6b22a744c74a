//! Backups in a store that speaks the protocol of S3.

mod errors;
mod credentials;
mod transport;
mod bucket;

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bramah_cell::backup::Backup;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::Checksum;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, WriteMultipart};
use tokio::sync::mpsc;

pub use self::bucket::S3Bucket;
use bramah_server_front::admission::Revocable;
use bramah_server_front::backups::Pieces;

use self::errors::{demands_checksum, failed};

/// The size of each part of a transfer. A store accepts 10,000 parts, so a backup can have 80 GB.
const PART_BYTES: usize = 8 << 20;
/// How many parts are under way at the same time.
const PARTS_AT_ONCE: usize = 2;

/// A bucket with a client.
#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    store: Arc<dyn ObjectStore>,
    /// Some stores refuse checksums, so this client is used only once the store has demanded them.
    with_checksums: Arc<dyn ObjectStore>,
    needs_checksums: Arc<AtomicBool>,
    prefix: Path,
}

impl Bucket {
    /// Connects to nothing yet.
    pub(crate) fn new(bucket: &S3Bucket) -> io::Result<Self> {
        // It fails if the program has chosen a provider already, which is as good.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let builder = bucket.builder()?;
        let parts: Vec<&str> = bucket.prefix.split('/').filter(|part| !part.is_empty()).collect();
        Ok(Self {
            store: Arc::new(builder.clone().build().map_err(failed)?),
            with_checksums: Arc::new(
                builder.with_checksum_algorithm(Checksum::SHA256).build().map_err(failed)?,
            ),
            needs_checksums: Arc::default(),
            prefix: Path::parse(parts.join("/")).map_err(io::Error::other)?,
        })
    }

    fn path(&self, name: &str) -> io::Result<Path> {
        Path::parse(format!("{}/{name}", self.prefix)).map_err(io::Error::other)
    }

    pub(crate) async fn names(&self) -> io::Result<Vec<String>> {
        let found = self.store.list_with_delimiter(Some(&self.prefix)).await.map_err(failed)?;
        Ok(found.objects.iter().filter_map(name_of).collect())
    }

    /// The names in a folder that sort after `after`.
    pub(crate) async fn names_within(&self, folder: &str, after: &str) -> io::Result<Vec<String>> {
        let found =
            self.store.list_with_offset(Some(&self.path(folder)?), &self.path(&format!("{folder}/{after}"))?);
        found
            .try_filter_map(|object| std::future::ready(Ok(name_of(&object))))
            .try_collect()
            .await
            .map_err(failed)
    }

    /// Repeats an upload with checksums if the store demands them.
    async fn upload<F: Future<Output = io::Result<()>>>(
        &self,
        upload: impl Fn(Arc<dyn ObjectStore>) -> F,
    ) -> io::Result<()> {
        if !self.needs_checksums.load(Ordering::Relaxed) {
            match upload(Arc::clone(&self.store)).await {
                Err(error) if demands_checksum(&error) => self.needs_checksums.store(true, Ordering::Relaxed),
                done => return done,
            }
        }
        upload(Arc::clone(&self.with_checksums)).await
    }

    /// The object appears when all of it has arrived.
    pub(crate) async fn store(&self, name: &str, backup: Backup) -> io::Result<()> {
        let path = &self.path(name)?;
        let permit = backup.permit();
        let backup = &Revocable::new(backup, permit);
        self.upload(|store| async move {
            upload_parts(store, path, backup.with(|backup| Pieces::of(backup.clone(), ()))?).await
        })
        .await
    }

    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        let path = &self.path(name)?;
        let bytes = &bytes;
        self.upload(
            |store| async move { store.put(path, bytes.clone().into()).await.map(drop).map_err(failed) },
        )
        .await
    }

    /// The first bytes of an object.
    pub(crate) async fn get(&self, name: &str, most: u64) -> io::Result<Bytes> {
        let mut pieces = self.store.get(&self.path(name)?).await.map_err(failed)?.into_stream();
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < most
            && let Some(piece) = pieces.next().await
        {
            bytes.extend_from_slice(&piece.map_err(failed)?);
        }
        Ok(bytes.into())
    }

    /// Fetches a backup in parts, so that each request is short. Some stores do not answer requests for parts correctly,
    /// and send it in one.
    pub(crate) async fn read(&self, name: &str) -> io::Result<Backup> {
        let path = &self.path(name)?;
        let length = self.store.head(path).await.map_err(failed)?.size;
        let (sender, parts) = mpsc::channel(1);
        let decoding =
            tokio::task::spawn_blocking(move || Backup::read(PartReader { parts, part: Bytes::new() }));
        let fetch = |from: u64| self.store.get_range(path, from..length.min(from + PART_BYTES as u64));
        let mut fetched = match length > PART_BYTES as u64 && self.store.get_range(path, 0..1).await.is_ok() {
            true => stream::iter((0..length).step_by(PART_BYTES)).map(fetch).buffered(PARTS_AT_ONCE).boxed(),
            false => self.store.get(path).await.map_err(failed)?.into_stream(),
        };
        while let Some(part) = fetched.next().await {
            // The decoder has found an error.
            if sender.send(part.map_err(failed)?).await.is_err() {
                break;
            }
        }
        drop(sender);
        decoding.await.map_err(io::Error::other)?.map_err(io::Error::other)
    }

    pub(crate) async fn remove(&self, name: &str) -> io::Result<()> {
        self.store.delete(&self.path(name)?).await.map_err(failed)
    }
}

fn name_of(object: &ObjectMeta) -> Option<String> {
    object.location.filename().map(str::to_owned)
}

async fn upload_parts(store: Arc<dyn ObjectStore>, path: &Path, mut pieces: Pieces) -> io::Result<()> {
    let upload = store.put_multipart(path).await.map_err(failed)?;
    let mut upload = WriteMultipart::new_with_chunk_size(upload, PART_BYTES);
    let sending = async {
        while let Some(piece) = pieces.next().await {
            upload.wait_for_capacity(PARTS_AT_ONCE).await.map_err(failed)?;
            upload.put(piece?);
        }
        Ok(())
    };
    match sending.await {
        Ok(()) => upload.finish().await.map(drop).map_err(failed),
        Err(error) => {
            // If this fails, the rules of the bucket have to remove the parts.
            let _ = upload.abort().await;
            Err(error)
        }
    }
}

/// Reads the parts of an object on a thread for blocking work.
struct PartReader {
    parts: mpsc::Receiver<Bytes>,
    part: Bytes,
}

impl Read for PartReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty() {
            let Some(part) = self.parts.blocking_recv() else { break };
            self.part = part;
        }
        let bytes = self.part.split_to(buffer.len().min(self.part.len()));
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    /// The smallest backup: the corpus of the decoder contains it.
    fn backup() -> Backup {
        let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../cell/__fuzz__/backup/corpus/new-cell");
        Backup::read(&*std::fs::read(corpus).expect("it is in the repository")).expect("it is whole")
    }

    fn in_memory(prefix: &str) -> Bucket {
        let mut settings = S3Bucket::new("bucket", "id", "secret");
        settings.prefix = prefix.to_owned();
        settings.endpoint = Some("http://127.0.0.1:9".to_owned());
        Bucket { store: Arc::new(InMemory::new()), ..Bucket::new(&settings).expect("good settings") }
    }

    #[tokio::test]
    async fn an_object_is_stored_whole_or_not_at_all() {
        let bucket = in_memory("zürich//~ops/");
        bucket.store("a.backup", backup()).await.expect("it is stored");
        bucket.store.head(&Path::parse("zürich/~ops/a.backup").unwrap()).await.expect("it has this name");
        assert_eq!(bucket.read("a.backup").await.expect("it is whole").header(), backup().header());

        let (store, path) = (Arc::clone(&bucket.store), bucket.path("b.backup").expect("a name"));
        let error = upload_parts(store, &path, Pieces::broken_off()).await.expect_err("it stops");
        assert_eq!(error.to_string(), "damaged");
        assert_eq!(bucket.names().await.expect("it is listed"), ["a.backup"]);
        bucket.remove("a.backup").await.expect("it is there");
        assert!(bucket.names().await.expect("it is listed").is_empty());
    }

    #[tokio::test]
    async fn a_store_that_demands_checksums_gets_them_from_then_on() {
        let bucket = in_memory("");
        let refused = parking_lot::Mutex::new(0);
        let upload = |store: Arc<dyn ObjectStore>| {
            let has_checksum = Arc::ptr_eq(&store, &bucket.with_checksums);
            *refused.lock() += u32::from(!has_checksum);
            std::future::ready(if has_checksum {
                Ok(())
            } else {
                Err(io::Error::other("Content-MD5 is required"))
            })
        };
        bucket.upload(upload).await.expect("it is repeated");
        bucket.upload(upload).await.expect("it has a checksum");
        assert_eq!(*refused.lock(), 1);
    }
}
