//! Reads a subtree: listings show which nodes there are, and then the client reads the contents that it does not know
//! yet.

use std::pin::pin;
use std::sync::Arc;

use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};

use super::tree::{CachedNode, Tree, hidden};
use crate::api::client::Client;
use crate::api::files::DirectoryEntry;
use crate::error::Error;
use crate::node::{Kind, Stat};

/// How many directories are listed at the same time.
const LISTINGS_AT_ONCE: usize = 16;
/// How many nodes are read at the same time. The client sends such reads in few messages. Each node can have 256 KiB.
const READS_AT_ONCE: usize = 64;
/// How often a node may change its kind while it is being read.
const KINDS: usize = 8;

/// The largest size of the copy.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) nodes: usize,
    pub(super) bytes: u64,
}

impl Limits {
    pub(super) fn check(self, root: &str, nodes: u64, bytes: u64) -> Result<(), Error> {
        let most_nodes = self.nodes as u64;
        let most_bytes = self.bytes;
        if nodes <= most_nodes && bytes <= most_bytes {
            return Ok(());
        }
        let message = format!(
            "{root} has at least {nodes} nodes with {bytes} bytes, but its copy is limited to {most_nodes} \
             nodes with {most_bytes} bytes: raise the limits, or copy less"
        );
        Err(Error::TooLarge { message })
    }
}

/// Reads the whole subtree, except for contents that are `known` and have not changed.
pub(super) async fn read_all(
    client: &Client,
    root: &Arc<str>,
    limits: Limits,
    known: &Tree,
) -> Result<Tree, Error> {
    let mut listed = Listed { limits, root, nodes: 0, bytes: 0, same: Vec::new(), unread: Vec::new() };
    let stat = match client.stat(&**root).await {
        Err(Error::NotFound { .. }) => return Ok(Tree::default()),
        stat => stat?,
    };
    let mut level = vec![(root.clone(), stat.clone())];
    listed.take(root.clone(), stat, known)?;
    while !level.is_empty() {
        let directories = level.drain(..).filter(|(_, stat)| stat.kind == Kind::Directory);
        let listings = stream::iter(directories.collect::<Vec<_>>()).map(|(path, stat)| async move {
            // Before the listing, because that could be too large.
            limits.check(root, stat.children, 0)?;
            Ok::<_, Error>((list(client, &path).await?, path))
        });
        let listings: Vec<_> = listings.buffer_unordered(LISTINGS_AT_ONCE).try_collect().await?;
        for (entries, directory) in listings {
            let Some(entries) = entries else {
                // The client may be allowed to read nodes below the directory. Events have reported them.
                for node in known.below(&directory) {
                    listed.take_unlisted(node)?;
                }
                continue;
            };
            let parent = if *directory == *"/" { "" } else { &*directory };
            for DirectoryEntry { name, stat } in entries {
                let path: Arc<str> = format!("{parent}/{name}").into();
                level.push((path.clone(), stat.clone()));
                listed.take(path, stat, known)?;
            }
        }
    }
    let read = read(client, root, limits, listed.unread).await?;
    Ok(Tree::of(listed.same.into_iter().chain(read.into_iter().filter_map(|(_, node)| node).map(Arc::new))))
}

/// What the listings have shown so far.
struct Listed<'a> {
    limits: Limits,
    root: &'a str,
    nodes: u64,
    bytes: u64,
    same: Vec<Arc<CachedNode>>,
    unread: Vec<(Arc<str>, Kind)>,
}

impl Listed<'_> {
    fn take(&mut self, path: Arc<str>, stat: Stat, known: &Tree) -> Result<(), Error> {
        self.count(path.len() as u64 + if stat.kind == Kind::File { stat.length } else { 0 })?;
        let known = known.get(&path).filter(|known| {
            // A cell that was founded again uses the same numbers for other contents.
            let version =
                |it: &Stat| (it.kind, it.instance, it.content_generation, it.created_revision, it.checksum);
            !stat.is_hidden() && version(&known.stat) == version(&stat)
        });
        match (known, stat.kind) {
            (Some(known), _) if known.stat == stat => self.same.push(known.clone()),
            (Some(known), _) => {
                let seen = known.seen.max(stat.modified_revision);
                self.same.push(Arc::new(CachedNode { stat, seen, ..(**known).clone() }));
            }
            (None, _) if stat.is_hidden() => self.same.push(Arc::new(hidden(path, stat.kind))),
            (None, Kind::File | Kind::Counter) => self.unread.push((path, stat.kind)),
            (None, _) => self.same.push(Arc::new(CachedNode::new(path, stat))),
        }
        Ok(())
    }

    fn take_unlisted(&mut self, node: &CachedNode) -> Result<(), Error> {
        self.count(node.bytes())?;
        self.unread.push((node.path.clone(), node.stat.kind));
        Ok(())
    }

    fn count(&mut self, bytes: u64) -> Result<(), Error> {
        self.nodes += 1;
        self.bytes += bytes;
        self.limits.check(self.root, self.nodes, self.bytes)
    }
}

/// None: the directory is gone, is no directory any more, or the client may not read it.
async fn list(client: &Client, path: &str) -> Result<Option<Vec<DirectoryEntry>>, Error> {
    match client.list_at(path).await {
        Ok((entries, _)) => Ok(Some(entries)),
        Err(Error::NotFound { .. } | Error::WrongKind { .. } | Error::PermissionDenied { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// A node that was read. None: it is gone.
type Read = (Arc<str>, Option<CachedNode>);

/// Reads these nodes, many at the same time.
pub(super) async fn read(
    client: &Client,
    root: &str,
    limits: Limits,
    nodes: Vec<(Arc<str>, Kind)>,
) -> Result<Vec<Read>, Error> {
    let reads = stream::iter(nodes).map(|(path, kind)| async move {
        let node = read_one(client, &path, kind).await?;
        Ok::<_, Error>((path, node))
    });
    gather(reads.buffer_unordered(READS_AT_ONCE), root, limits).await
}

/// Stops as soon as the nodes are more than the copy can contain, however many have changed at once.
async fn gather<S>(reads: S, root: &str, limits: Limits) -> Result<Vec<Read>, Error>
where
    S: Stream<Item = Result<Read, Error>>,
{
    let mut reads = pin!(reads);
    let mut all = Vec::new();
    let mut nodes = 0;
    let mut bytes = 0;
    while let Some(read) = reads.try_next().await? {
        if let (_, Some(node)) = &read {
            (nodes, bytes) = (nodes + 1, bytes + node.bytes());
            limits.check(root, nodes, bytes)?;
        }
        all.push(read);
    }
    Ok(all)
}

async fn read_one(client: &Client, path: &Arc<str>, mut kind: Kind) -> Result<Option<CachedNode>, Error> {
    let mut kinds = 0;
    loop {
        let read = match kind {
            Kind::File => client.get(&**path).await.map(|file| CachedNode {
                contents: file.contents,
                ..CachedNode::new(path.clone(), file.stat)
            }),
            Kind::Counter => counter(client, path).await,
            _ => client.stat(&**path).await.map(|stat| CachedNode::new(path.clone(), stat)),
        };
        kinds += 1;
        match read {
            // The node has contents or a value, which `stat` does not return.
            Ok(node) if kinds < KINDS && node.stat.kind != kind && node.stat.kind != Kind::Directory => {
                kind = node.stat.kind;
            }
            Ok(node) => return Ok(Some(node)),
            Err(Error::WrongKind { .. }) if kinds < KINDS => kind = Kind::Unknown,
            Err(Error::NotFound { .. }) => return Ok(None),
            Err(Error::PermissionDenied { .. }) => return Ok(Some(hidden(path.clone(), kind))),
            Err(error) => return Err(error),
        }
    }
}

/// Reads the value last, so that it is not older than the metadata.
async fn counter(client: &Client, path: &Arc<str>) -> Result<CachedNode, Error> {
    let stat = client.stat(&**path).await?;
    let get = v1::GetCounter { path: path.to_string() };
    let Outcome::Counter(v1::CounterValue { value, .. }) = client.call(Operation::GetCounter(get)).await?
    else {
        return Err(Error::unexpected("get a counter"));
    };
    // A change between the two reads is known only in part. So `seen` stays at the revision of the first one.
    Ok(CachedNode { value: Some(value), ..CachedNode::new(path.clone(), stat) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If the changed nodes are more than the copy can contain, the rest is not read.
    #[tokio::test]
    async fn no_more_is_read_than_there_is_place_for() {
        let mut asked = 0;
        let reads = stream::iter(0..100).map(|number| {
            asked += 1;
            let path: Arc<str> = format!("/c/{number:02}").into();
            let node = CachedNode { contents: vec![7_u8; 95].into(), ..hidden(path.clone(), Kind::File) };
            Ok((path, Some(node)))
        });
        let read = gather(reads, "/c", Limits { nodes: 100, bytes: 1_000 }).await;
        assert!(matches!(read, Err(Error::TooLarge { .. })), "{read:?}");
        assert_eq!(asked, 11);
    }
}
