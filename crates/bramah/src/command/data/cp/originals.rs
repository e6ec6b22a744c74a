//! Reads the nodes to copy, from a cell or from a backup.

use bramah_client::{AclNames, Client, Code, Error, Kind, QuotaLimits, Stat};
use bramah_server::Path;
use bramah_server::internal::{self, Node, Principal, State, consul, descendants};
use bytes::Bytes;

use crate::output::Failure;

const PAGE: usize = 1_000;

#[derive(Clone, Copy)]
pub(super) enum Originals<'a> {
    Cell(&'a Client),
    Backup(&'a State),
}

pub(super) struct Original {
    pub(super) path: String,
    pub(super) kind: Kind,
    /// The length and the checksum of a file.
    pub(super) fingerprint: (u64, u64),
    /// `None` if the copy keeps those that it has or inherits.
    pub(super) acl: Option<AclNames>,
    /// Only those of a backup are copied.
    pub(super) quota: QuotaLimits,
    /// Whether it ends with a session.
    pub(super) is_bound: bool,
    /// Whether it was registered through Consul's API. A copy would have no checks, and keep its health for good.
    pub(super) is_registration: bool,
}

pub(super) enum Contents {
    Directory,
    File(Bytes),
    Counter(i64),
}

pub(super) fn child(directory: &str, name: &str) -> String {
    format!("{}/{name}", directory.trim_end_matches('/'))
}

pub(super) fn unless_missing<T>(found: Result<T, Error>) -> Result<Option<T>, Error> {
    found.map(Some).or_else(|error| if error.code() == Code::NotFound { Ok(None) } else { Err(error) })
}

/// All nodes of a backup below a directory.
pub(super) fn visit_below(state: &State, directory: &Path, visit: impl FnMut((&Path, &Node))) {
    state
        .permissions(&Principal::superuser())
        .read(directory)
        .into_iter()
        .flat_map(descendants)
        .for_each(visit);
}

impl Original {
    pub(super) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    fn in_cell(path: String, stat: Stat) -> Original {
        Original {
            path,
            kind: stat.kind,
            fingerprint: (stat.length, stat.checksum),
            acl: Some(stat.acl).filter(|names| *names != AclNames::default()),
            quota: QuotaLimits::default(),
            is_bound: stat.ephemeral && stat.kind != Kind::Directory,
            is_registration: false,
        }
    }

    pub(super) fn in_backup(state: &State, text: &str) -> Option<Original> {
        let path = Path::parse(text).ok()?;
        let node = state.node(&path)?;
        let stat = node.stat();
        let kind = match node.kind {
            internal::Kind::Directory { .. } => Kind::Directory,
            internal::Kind::File(_) => Kind::File,
            internal::Kind::Counter(_) => Kind::Counter,
        };
        let names = AclNames {
            read: stat.acl.read.to_string(),
            write: stat.acl.write.to_string(),
            change_acl: stat.acl.change_acl.to_string(),
        };
        // Empty names return only where they were an exception. Otherwise a backup would open a cell that was closed since.
        let is_exception =
            path.parent().and_then(|parent| state.node(&parent)).is_some_and(|parent| parent.acl != node.acl);
        let quota = state
            .quota(&path)
            .ok()
            .filter(|_| consul::table(state).and(consul::folder_of(&path)).is_none())
            .unwrap_or_default();
        let mut is_bound = stat.ephemeral;
        if is_bound {
            visit_below(state, &path, |(_, below)| is_bound &= below.ephemeral.is_some());
        }
        Some(Original {
            path: path.as_str().to_owned(),
            kind,
            fingerprint: (stat.length, stat.checksum),
            acl: Some(names).filter(|names| is_exception || *names != AclNames::default()),
            quota: QuotaLimits { nodes: quota.nodes, bytes: quota.bytes },
            is_bound,
            is_registration: kind == Kind::File
                && consul::table(state).is_some_and(|table| table.attachment(&path).is_some()),
        })
    }
}

impl Originals<'_> {
    pub(super) async fn find(self, path: &str) -> Result<Original, Failure> {
        match self {
            Originals::Cell(client) => Ok(Original::in_cell(path.to_owned(), client.stat(path).await?)),
            Originals::Backup(state) => {
                Original::in_backup(state, path).ok_or_else(|| super::not_in_backup(path))
            }
        }
    }

    /// Some nodes of a directory, and whether there are more.
    pub(super) async fn page(self, directory: &str, after: &str) -> Result<(Vec<Original>, bool), Error> {
        match self {
            Originals::Cell(client) => {
                let Some(page) = unless_missing(client.directory_page(directory).after(after).await)? else {
                    return Ok((Vec::new(), false));
                };
                let found = page
                    .entries
                    .into_iter()
                    .map(|entry| Original::in_cell(child(directory, &entry.name), entry.stat));
                Ok((found.collect(), page.more))
            }
            Originals::Backup(state) => {
                let listed = Path::parse(directory)
                    .ok()
                    .and_then(|path| state.read_directory(&path, Some(after), PAGE).ok());
                let (entries, more) = listed.unwrap_or_default();
                Ok((
                    entries
                        .iter()
                        .filter_map(|entry| Original::in_backup(state, &child(directory, &entry.name)))
                        .collect(),
                    more,
                ))
            }
        }
    }

    /// `None` if it was deleted meanwhile.
    pub(super) async fn read(
        self,
        Original { path, kind, .. }: &Original,
    ) -> Result<Option<Contents>, Error> {
        match (self, kind) {
            (Originals::Cell(_), Kind::Directory) => Ok(Some(Contents::Directory)),
            (Originals::Cell(client), Kind::Counter) => {
                unless_missing(client.counter(path).get().await.map(Contents::Counter))
            }
            (Originals::Cell(client), _) => {
                unless_missing(client.get(path).await.map(|file| Contents::File(file.contents)))
            }
            (Originals::Backup(state), _) => {
                Ok(Path::parse(path).ok().and_then(|path| state.node(&path)).map(|node| match &node.kind {
                    internal::Kind::Directory { .. } => Contents::Directory,
                    internal::Kind::File(file) => Contents::File(file.contents().clone()),
                    internal::Kind::Counter(value) => Contents::Counter(*value),
                }))
            }
        }
    }
}
