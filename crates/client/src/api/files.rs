//! Files and directories.

use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use bytes::Bytes;
use serde::Serialize;

use super::client::Client;
use super::request::{Request, Target};
use crate::error::Error;
use crate::node::Stat;

/// How often a listing begins again because the cell no longer keeps its revision.
const LISTINGS: u32 = 3;

/// A file with its contents.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct File {
    /// The contents.
    pub contents: Bytes,
    /// The metadata, at the same revision.
    pub stat: Stat,
}

/// The result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Written {
    /// The new content generation of the node.
    pub generation: u64,
    /// The cell revision of the change.
    pub revision: u64,
    /// Whether the write created the node.
    pub created: bool,
}

/// The result of a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Deleted {
    /// The cell revision of the change.
    pub revision: u64,
}

/// A child of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct DirectoryEntry {
    /// The name, without the path of the directory.
    pub name: String,
    /// The metadata of the child.
    pub stat: Stat,
}

/// One page of a directory listing, ordered by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct DirectoryPage {
    /// The children in this page.
    pub entries: Vec<DirectoryEntry>,
    /// Whether the directory has more children after these.
    pub more: bool,
    /// The revision at which this page was read. Request the next page at the same revision, within 30 s. It is 0 for a
    /// directory that is spread over several cells, whose pages always show the current state.
    pub revision: u64,
}

/// Options for [`Client::set_with`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SetOptions {
    /// The content generation that the file must have. 0 means that the node must not exist.
    pub if_generation: Option<u64>,
    /// Whether to create missing ancestors.
    pub parents: bool,
}

impl Request<'_, Written> {
    /// Writes only if the file has this content generation. Otherwise the call fails with
    /// [`Error::GenerationMismatch`], which contains the current generation. `None` means no condition.
    pub fn if_generation(self, generation: impl Into<Option<u64>>) -> Self {
        self.refine(|operation| {
            if let Operation::SetContents(set) = operation {
                set.if_generation = generation.into();
            }
        })
    }

    /// Writes only if the node does not exist. Otherwise the call fails with [`Error::GenerationMismatch`].
    pub fn if_absent(self) -> Self {
        // No existing node has generation 0.
        self.if_generation(0)
    }

    /// Also creates missing ancestors. This has no effect on a write through a handle, whose node already
    /// exists.
    pub fn parents(self) -> Self {
        self.refine(|operation| {
            if let Operation::SetContents(set) = operation {
                set.parents = true;
            }
        })
    }
}

impl Request<'_, Deleted> {
    /// Deletes the node only if it has this content generation. Otherwise the call fails with
    /// [`Error::GenerationMismatch`], which contains the current generation. `None` means no condition.
    pub fn if_generation(self, generation: impl Into<Option<u64>>) -> Self {
        self.refine(|operation| {
            if let Operation::Delete(delete) = operation {
                delete.if_generation = generation.into();
            }
        })
    }
}

impl Request<'_, DirectoryPage> {
    /// Starts the page after the child with this name. Default: at the first child.
    pub fn after(self, name: impl Into<String>) -> Self {
        self.refine(|operation| {
            if let Operation::ReadDirectory(read) = operation {
                read.after = name.into();
            }
        })
    }

    /// The maximum number of children to return. Default: 1,000; at most 10,000.
    pub fn limit(self, children: u32) -> Self {
        self.refine(|operation| {
            if let Operation::ReadDirectory(read) = operation {
                read.limit = children;
            }
        })
    }

    /// Reads the directory at the revision of an earlier page. The call fails with [`Error::RevisionGone`] if
    /// the cell no longer keeps this revision. Default: the current state.
    pub fn at_revision(self, revision: u64) -> Self {
        self.refine(|operation| {
            if let Operation::ReadDirectory(read) = operation {
                read.at_revision = revision;
            }
        })
    }
}

impl Client {
    /// Sets the contents of a file. Creates the file if it does not exist. Its directory must exist, unless you add
    /// [`Request::parents`]. [`Request::if_generation`] and [`Request::if_absent`] add a condition.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the directory does not exist; [`Error::WrongKind`] if the node is not a file;
    /// [`Error::TooLarge`] if the contents exceed the cell's limit of 256 KiB.
    pub fn set(&self, path: impl Into<String>, contents: impl Into<Bytes>) -> Request<'_, Written> {
        let set = v1::SetContents { path: path.into(), contents: contents.into(), ..Default::default() };
        Request::new(Target::Client(self), Operation::SetContents(set), written)
    }

    /// Sets the contents of a file with these options.
    ///
    /// # Errors
    /// The errors of [`Client::set`]; [`Error::GenerationMismatch`] with the current generation.
    #[deprecated(note = "use `set(path, contents).if_generation(7).parents()`")]
    pub async fn set_with(
        &self,
        path: impl Into<String>,
        contents: impl Into<Bytes>,
        options: SetOptions,
    ) -> Result<Written, Error> {
        let set = self.set(path, contents).if_generation(options.if_generation);
        if options.parents { set.parents().await } else { set.await }
    }

    /// Reads a file. The read is linearizable.
    ///
    /// # Errors
    /// [`Error::NotFound`]; [`Error::WrongKind`] if the node is not a file.
    pub async fn get(&self, path: impl Into<String>) -> Result<File, Error> {
        file(self.call(Operation::GetContents(v1::GetContents { path: path.into() })).await?)
    }

    /// Returns a node's metadata.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub async fn stat(&self, path: impl Into<String>) -> Result<Stat, Error> {
        stat(self.call(Operation::GetStat(v1::GetStat { path: path.into() })).await?)
    }

    /// Deletes a node. A directory must be empty. [`Request::if_generation`] adds a condition.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::NotEmpty`].
    pub fn delete(&self, path: impl Into<String>) -> Request<'_, Deleted> {
        let delete = v1::Delete { path: path.into(), if_generation: None };
        Request::new(Target::Client(self), Operation::Delete(delete), deleted)
    }

    /// Deletes a node if it has this content generation.
    ///
    /// # Errors
    /// The errors of [`Client::delete`]; [`Error::GenerationMismatch`] with the current generation.
    #[deprecated(note = "use `delete(path).if_generation(7)`")]
    pub async fn delete_if(&self, path: impl Into<String>, generation: u64) -> Result<Deleted, Error> {
        self.delete(path).if_generation(generation).await
    }

    /// Creates a directory. Its parent must exist.
    ///
    /// # Errors
    /// [`Error::AlreadyExists`]; [`Error::NotFound`] if the parent does not exist.
    pub async fn mkdir(&self, path: impl Into<String>) -> Result<Written, Error> {
        self.make_directory(path.into(), false).await
    }

    /// Creates a directory and its missing ancestors. It is not an error if the directory exists.
    ///
    /// # Errors
    /// [`Error::WrongKind`] if one of them is not a directory.
    pub async fn mkdir_all(&self, path: impl Into<String>) -> Result<Written, Error> {
        self.make_directory(path.into(), true).await
    }

    async fn make_directory(&self, path: String, parents: bool) -> Result<Written, Error> {
        written(self.call(Operation::CreateDirectory(v1::CreateDirectory { path, parents })).await?)
    }

    /// Lists all children of a directory at a single revision, ordered by name (guarantee N-7). The client
    /// reads a large directory in pages of 1,000 children, and its deadline applies to each page separately.
    ///
    /// # Errors
    /// [`Error::NotFound`]; [`Error::WrongKind`] if the node is not a directory; [`Error::RevisionGone`] if the
    /// revision expired during each of three attempts.
    pub async fn list(&self, path: impl Into<String>) -> Result<Vec<DirectoryEntry>, Error> {
        Ok(self.list_at(&path.into()).await?.0)
    }

    /// As [`Client::list`], with the revision that the listing shows.
    pub(crate) async fn list_at(&self, path: &str) -> Result<(Vec<DirectoryEntry>, u64), Error> {
        read_all(|| self.directory_page(path)).await
    }

    /// Lists one page of a directory's children, ordered by name. [`Request::after`], [`Request::limit`] and
    /// [`Request::at_revision`] select the page.
    ///
    /// # Errors
    /// The errors of [`Client::list`].
    pub fn directory_page(&self, path: impl Into<String>) -> Request<'_, DirectoryPage> {
        let read = v1::ReadDirectory { path: path.into(), ..Default::default() };
        Request::new(Target::Client(self), Operation::ReadDirectory(read), page)
    }

    /// Lists up to `limit` children of a directory, starting after the name `after`, or at the first child if
    /// `after` is empty. `limit` is at most 10,000, and 0 selects the default of 1,000.
    ///
    /// # Errors
    /// The errors of [`Client::list`].
    #[deprecated(note = "use `directory_page(path).after(name).limit(100)`")]
    pub async fn list_page(
        &self,
        path: impl Into<String>,
        after: impl Into<String>,
        limit: u32,
    ) -> Result<DirectoryPage, Error> {
        self.directory_page(path).after(after).limit(limit).await
    }

    /// Like [`Client::list_page`], but reads at the revision of an earlier page. Revision 0 means the current
    /// state.
    ///
    /// # Errors
    /// The errors of [`Client::list`]; [`Error::RevisionGone`] if the cell no longer keeps this revision.
    #[deprecated(note = "use `directory_page(path).after(name).at_revision(page.revision)`")]
    pub async fn list_page_at(
        &self,
        path: impl Into<String>,
        after: impl Into<String>,
        limit: u32,
        at_revision: u64,
    ) -> Result<DirectoryPage, Error> {
        self.directory_page(path).after(after).limit(limit).at_revision(at_revision).await
    }
}

/// Reads all parts of a directory at the same revision. Begins again if the cell no longer keeps this revision.
pub(crate) async fn read_all<'a>(
    first: impl Fn() -> Request<'a, DirectoryPage>,
) -> Result<(Vec<DirectoryEntry>, u64), Error> {
    let mut entries = Vec::<DirectoryEntry>::new();
    let mut revision = 0;
    let mut again = LISTINGS;
    loop {
        let page = match entries.last() {
            Some(last) => first().after(&*last.name).at_revision(revision),
            None => first(),
        };
        let page = match page.await {
            Err(Error::RevisionGone { .. }) if again > 1 => {
                entries.clear();
                again -= 1;
                continue;
            }
            page => page?,
        };
        revision = page.revision;
        // Without this check, an empty part with `more` would repeat for ever.
        let last = !page.more || page.entries.is_empty();
        entries.extend(page.entries);
        if last {
            return Ok((entries, revision));
        }
    }
}

pub(crate) fn page(outcome: Outcome) -> Result<DirectoryPage, Error> {
    let Outcome::Directory(v1::DirectoryPage { entries, more, revision }) = outcome else {
        return Err(Error::unexpected("list"));
    };
    let entries = entries.into_iter().map(entry).collect::<Option<_>>();
    entries.map(|entries| DirectoryPage { entries, more, revision }).ok_or_else(|| Error::unexpected("list"))
}

pub(crate) fn file(outcome: Outcome) -> Result<File, Error> {
    match outcome {
        Outcome::Contents(v1::FileContents { contents, stat: Some(stat) }) => {
            Ok(File { contents, stat: stat.into() })
        }
        _ => Err(Error::unexpected("get")),
    }
}

pub(crate) fn stat(outcome: Outcome) -> Result<Stat, Error> {
    match outcome {
        Outcome::Stat(stat) => Ok(stat.into()),
        _ => Err(Error::unexpected("stat")),
    }
}

pub(crate) fn deleted(outcome: Outcome) -> Result<Deleted, Error> {
    match outcome {
        Outcome::Deleted(v1::Deleted { revision }) => Ok(Deleted { revision }),
        _ => Err(Error::unexpected("delete")),
    }
}

pub(crate) fn written(outcome: Outcome) -> Result<Written, Error> {
    match outcome {
        Outcome::Written(v1::Written { generation, revision, created }) => {
            Ok(Written { generation, revision, created })
        }
        _ => Err(Error::unexpected("a write")),
    }
}

pub(crate) fn entry(entry: v1::DirectoryEntry) -> Option<DirectoryEntry> {
    Some(DirectoryEntry { name: entry.name, stat: entry.stat?.into() })
}
