//! Reads the instances of services: a listing shows which there are, and then many are read at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bramah_wire::registry::{DRAINED, Instance, Invalid, ROOT, is_id, is_name, service_path};
use futures_util::future::join;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::registered::Registered;
use crate::api::client::Client;
use crate::api::files::DirectoryEntry;
use crate::error::Error;
use crate::node::Kind;

/// How many instances are read at once. The client sends such reads in few messages, and they share the cell's
/// barriers.
const READS_AT_ONCE: usize = 512;
/// How many services are listed at once.
const LISTINGS_AT_ONCE: usize = 16;

/// The name of a service, and the id of an instance.
pub(super) type Key = (Arc<str>, Arc<str>);
/// What is known of each file.
pub(super) type Table = BTreeMap<Key, Entry>;

/// Which services are read or watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Service(Arc<str>),
    All,
}

/// A file in the directory of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The node's instance, the revision that last changed it, and its checksum. A cell that was founded again may repeat
    /// the first two.
    pub(super) version: (u64, u64, u64),
    pub(super) is_drained: bool,
    pub(super) contents: Result<Arc<Registered>, Invalid>,
}

/// All instances, as they were at `revision` or later.
#[derive(Debug)]
pub(super) struct Scanned {
    pub(super) revision: u64,
    pub(super) table: Table,
    pub(super) listings: u64,
    pub(super) reads: u64,
}

impl Scope {
    pub(super) fn holds(&self, service: &str) -> bool {
        match self {
            Self::Service(name) => **name == *service,
            Self::All => true,
        }
    }

    /// The directory that contains these services.
    pub(super) fn path(&self) -> String {
        match self {
            Self::Service(service) => format!("{ROOT}/{service}"),
            Self::All => ROOT.to_owned(),
        }
    }
}

/// The entries of a directory, and the revision that they show. There are none if the directory does not exist.
pub(super) async fn list(client: &Client, path: &str) -> Result<(Vec<DirectoryEntry>, u64), Error> {
    match client.list_at(path).await {
        Err(Error::NotFound { .. } | Error::WrongKind { .. }) => Ok((Vec::new(), 0)),
        listed => listed,
    }
}

/// Reads all instances, except those that are `known` and have not changed.
pub(super) async fn scan(client: &Client, scope: &Scope, known: &Table) -> Result<Scanned, Error> {
    let (services, first) = match scope {
        Scope::Service(service) => (vec![service.clone()], None),
        Scope::All => {
            let (entries, revision) = list(client, ROOT).await?;
            let names = entries.into_iter().filter(|entry| entry.stat.kind == Kind::Directory);
            let names = names.map(|entry| entry.name).filter(|name| is_name(name));
            (names.map(Arc::from).collect(), Some(revision))
        }
    };
    let listings = services.len() as u64 + u64::from(first.is_some());
    let listed: Vec<(Arc<str>, Vec<DirectoryEntry>, u64)> = stream::iter(services)
        .map(|service| async move {
            let (entries, revision) = match list(client, &path_of(&service)).await {
                // A service that this client may not read must not hide the others.
                Err(Error::PermissionDenied { .. }) if first.is_some() => (Vec::new(), u64::MAX),
                listed => listed?,
            };
            Ok::<_, Error>((service, entries, revision))
        })
        .buffer_unordered(LISTINGS_AT_ONCE)
        .try_collect()
        .await?;
    let revision = listed.iter().map(|(.., revision)| *revision).chain(first).min().unwrap_or(0);
    let mut table = Table::new();
    let mut unread = Vec::new();
    for (service, entries, _) in listed {
        let drained: BTreeSet<&str> =
            entries.iter().filter_map(|entry| entry.name.strip_prefix(DRAINED)).collect();
        for entry in entries.iter().filter(|entry| entry.stat.kind == Kind::File && is_id(&entry.name)) {
            let key = (service.clone(), entry.name.as_str().into());
            let is_drained = drained.contains(&*entry.name);
            let version = (entry.stat.instance, entry.stat.modified_revision, entry.stat.checksum);
            match known.get(&key).filter(|known| known.version == version && known.is_drained == is_drained) {
                Some(known) => drop(table.insert(key, known.clone())),
                None => unread.push((key, Some(is_drained))),
            }
        }
    }
    let reads = unread.len() as u64;
    for (key, entry) in read(client, unread).await? {
        if let Some(entry) = entry {
            table.insert(key, entry);
        }
    }
    Ok(Scanned { revision, table, listings, reads })
}

/// Reads these files, many at once, and whether they are drained, unless that is given. None: the file is gone.
pub(super) async fn read(
    client: &Client,
    keys: Vec<(Key, Option<bool>)>,
) -> Result<Vec<(Key, Option<Entry>)>, Error> {
    let reads = stream::iter(keys).map(|(key, is_drained)| async move {
        let entry = read_one(client, &key, is_drained).await?;
        Ok::<_, Error>((key, entry))
    });
    reads.buffer_unordered(READS_AT_ONCE).try_collect().await
}

async fn read_one(
    client: &Client,
    (service, id): &Key,
    is_drained: Option<bool>,
) -> Result<Option<Entry>, Error> {
    let drained = async {
        let Some(known) = is_drained else {
            return match client.stat(format!("{}/{DRAINED}{id}", path_of(service))).await {
                Ok(_) => Ok(true),
                Err(Error::NotFound { .. } | Error::WrongKind { .. } | Error::PermissionDenied { .. }) => {
                    Ok(false)
                }
                Err(error) => Err(error),
            };
        };
        Ok(known)
    };
    let (file, is_drained) =
        join(async { client.get(format!("{}/{id}", path_of(service))).await }, drained).await;
    let is_drained = is_drained?;
    let file = match file {
        Ok(file) => file,
        // Only files are instances.
        Err(Error::NotFound { .. } | Error::WrongKind { .. }) => return Ok(None),
        // A file that this client may not read must not hide the others.
        Err(error @ Error::PermissionDenied { .. }) => {
            let invalid = Invalid { what: "the file".into(), problem: error.to_string() };
            return Ok(Some(Entry { version: (0, 0, 0), is_drained, contents: Err(invalid) }));
        }
        Err(error) => return Err(error),
    };
    let version = (file.stat.instance, file.stat.modified_revision, file.stat.checksum);
    let contents = Instance::decode(&file.contents).map(|instance| {
        Arc::new(Registered {
            service: service.clone(),
            id: id.clone(),
            instance: Instance { weight: if is_drained { 0 } else { instance.weight }, ..instance },
            drained: is_drained,
            revision: file.stat.modified_revision,
            generation: file.stat.content_generation,
            permanent: !file.stat.ephemeral,
        })
    });
    Ok(Some(Entry { version, is_drained, contents }))
}

fn path_of(service: &str) -> String {
    service_path(service).unwrap_or_else(|_| ROOT.to_owned())
}
