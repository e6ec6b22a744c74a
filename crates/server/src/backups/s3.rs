//! Scheduled backups in a store that speaks the protocol of S3.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStore, ObjectStoreExt, RetryConfig, WriteMultipart};

use super::pieces::Pieces;

/// The size of each part of an upload. A store accepts 10,000 parts, so a backup can have 80 GB.
const PART_BYTES: usize = 8 << 20;
/// How many parts are sent at the same time.
const PARTS_AT_ONCE: usize = 2;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of one request: a part over a slow line.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A request is not tried again after this time. This is shorter than a backup waits for its reader.
const RETRY_TIMEOUT: Duration = Duration::from_secs(100);
const MAX_RETRIES: usize = 4;

/// Where in an object store the backups go, and who stores them.
#[derive(Clone)]
#[non_exhaustive]
pub struct S3Bucket {
    /// The name of the bucket.
    pub name: String,
    /// What the names of the objects begin with, before a slash; may be empty.
    pub prefix: String,
    /// The region, such as `eu-central-1`.
    pub region: String,
    /// The URL of a store other than that of Amazon, such as `https://storage.example:9000`.
    pub endpoint: Option<String>,
    /// The id of the access key.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The token that belongs to a temporary access key.
    pub session_token: Option<String>,
}

impl S3Bucket {
    /// A bucket of Amazon in the region us-east-1.
    pub fn new(name: &str, access_key_id: &str, secret_access_key: &str) -> Self {
        Self {
            name: name.to_owned(),
            prefix: String::new(),
            region: "us-east-1".to_owned(),
            endpoint: None,
            access_key_id: access_key_id.to_owned(),
            secret_access_key: secret_access_key.to_owned(),
            session_token: None,
        }
    }
}

impl fmt::Debug for S3Bucket {
    /// Leaves the keys out.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}/{}", self.name, self.prefix)
    }
}

/// A bucket with a client.
#[derive(Clone, Debug)]
pub(super) struct Store {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
}

impl Store {
    /// Connects to nothing yet.
    pub(super) fn new(bucket: &S3Bucket) -> io::Result<Self> {
        // It fails if the program has chosen a provider already, which is as good.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let is_plain = bucket.endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http://"));
        let options = ClientOptions::new()
            .with_connect_timeout(CONNECT_TIMEOUT)
            .with_timeout(REQUEST_TIMEOUT)
            .with_allow_http(is_plain)
            // Otherwise a machine without certificates could not use a store without TLS either.
            .with_no_system_certificates(is_plain);
        let retry =
            RetryConfig { max_retries: MAX_RETRIES, retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() };
        // With a static key, the client asks no metadata service for another one.
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&bucket.name)
            .with_region(&bucket.region)
            .with_access_key_id(&bucket.access_key_id)
            .with_secret_access_key(&bucket.secret_access_key)
            .with_client_options(options)
            .with_retry(retry)
            // Not every store supports the deletion of several objects at once.
            .with_disable_bulk_delete(true);
        if let Some(endpoint) = &bucket.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        if let Some(token) = &bucket.session_token {
            builder = builder.with_token(token);
        }
        let store = Arc::new(builder.build().map_err(failed)?);
        let prefix = bucket.prefix.split('/').filter(|part| !part.is_empty()).collect();
        Ok(Self { store, prefix })
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.clone().join(name)
    }

    pub(super) async fn names(&self) -> io::Result<Vec<String>> {
        let found = self.store.list_with_delimiter(Some(&self.prefix)).await.map_err(failed)?;
        let name = |object: &object_store::ObjectMeta| object.location.filename().map(str::to_owned);
        Ok(found.objects.iter().filter_map(name).collect())
    }

    /// The object appears when all of it has arrived.
    pub(super) async fn store(
        &self,
        name: &str,
        mut pieces: Pieces,
        check: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let upload = self.store.put_multipart(&self.path(name)).await.map_err(failed)?;
        let mut upload = WriteMultipart::new_with_chunk_size(upload, PART_BYTES);
        let sending = async {
            while let Some(piece) = pieces.next().await {
                check()?;
                upload.wait_for_capacity(PARTS_AT_ONCE).await.map_err(failed)?;
                upload.put(piece?);
            }
            check()
        };
        let sent = sending.await;
        match sent {
            Ok(()) => upload.finish().await.map(drop).map_err(failed),
            Err(error) => {
                // If this fails, the rules of the bucket have to remove the parts.
                let _ = upload.abort().await;
                Err(error)
            }
        }
    }

    pub(super) async fn remove(&self, name: &str) -> io::Result<()> {
        self.store.delete(&self.path(name)).await.map_err(failed)
    }
}

/// The answer of a store may have several lines, but a warning and an entry of the log have one.
fn failed(error: object_store::Error) -> io::Error {
    io::Error::other(format!("the object store failed: {error}").replace(['\r', '\n'], " "))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use bramah_cell::backup::{Backup, BackupHeader};
    use object_store::memory::InMemory;

    use super::*;

    /// The smallest backup: the corpus of the decoder contains it.
    fn backup() -> Backup {
        let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../cell/__fuzz__/backup/corpus/new-cell");
        Backup::read(&*std::fs::read(corpus).expect("it is in the repository")).expect("it is whole")
    }

    #[tokio::test]
    async fn an_object_is_stored_whole_or_not_at_all() {
        let store = Store { store: Arc::new(InMemory::new()), prefix: Path::from("cells/west") };
        let goes_on = || Ok(());
        store.store("a.backup", Pieces::of(backup(), ()), &goes_on).await.expect("it is stored");
        assert_eq!(store.names().await.expect("it is listed"), ["a.backup"]);
        let object = store.store.get(&Path::from("cells/west/a.backup")).await.expect("it has this name");
        let bytes = object.bytes().await.expect("it is read");
        let header: BackupHeader = Backup::verify(&*bytes).expect("it is whole");
        assert_eq!(&header, backup().header());

        let asked = Cell::new(0);
        let stops = || {
            asked.set(asked.get() + 1);
            if asked.get() < 2 { Ok(()) } else { Err(io::Error::other("another leads")) }
        };
        let error = store.store("b.backup", Pieces::of(backup(), ()), &stops).await.expect_err("it stops");
        assert_eq!(error.to_string(), "another leads");
        assert_eq!(store.names().await.expect("it is listed"), ["a.backup"]);
        store.remove("a.backup").await.expect("it is there");
        assert!(store.names().await.expect("it is listed").is_empty());
    }

    #[test]
    fn an_error_has_one_line() {
        let error = failed(object_store::Error::Generic { store: "S3", source: "<?xml?>\n<Error>".into() });
        assert!(error.to_string().ends_with("<?xml?> <Error>"), "{error}");
    }

    #[test]
    fn keys_are_not_shown() {
        let mut bucket = S3Bucket::new("bucket", "id", "secret");
        bucket.prefix = "cells".to_owned();
        assert_eq!(format!("{bucket:?}"), "s3://bucket/cells");
    }
}
