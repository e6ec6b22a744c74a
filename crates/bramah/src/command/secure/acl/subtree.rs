//! Changes the ACL names of a node and of all nodes below it. This is not atomic, but it can be repeated.

use bramah_client::{AclNames, Client, Code, DirectoryEntry, Error, Kind, Stat};
use futures_util::{StreamExt, stream};

use crate::numbers::with_noun;
use crate::output::Failure;

/// How many changes are under way at once. The client sends them together.
const AT_ONCE: usize = 256;
/// How many of the nodes that were left out an error names.
const MOST_NAMED: usize = 10;

/// Gives the new names of a node, from its path and its present ones.
pub(super) type Rename<'a> = &'a dyn Fn(&str, &AclNames) -> AclNames;

#[derive(Default)]
pub(super) struct Walked {
    pub(super) changed: Vec<String>,
    /// With the reason for each.
    pub(super) left_out: Vec<(String, String)>,
}

/// The metadata of a node, if it exists.
pub(super) async fn find(client: &Client, path: &str) -> Result<Option<Stat>, Error> {
    match client.stat(path).await {
        Err(error) if error.code() == Code::NotFound => Ok(None),
        found => found.map(Some),
    }
}

/// Creates a directory, and returns whether it was missing. Only then does this need the right to write.
pub(super) async fn create(client: &Client, directory: &str) -> Result<bool, Error> {
    let is_missing = matches!(find(client, directory).await, Ok(None));
    if is_missing {
        client.mkdir_all(directory).await?;
    }
    Ok(is_missing)
}

/// A dry run only finds the nodes that would change.
pub(super) async fn change(
    client: &Client,
    top: &str,
    rename: Rename<'_>,
    is_dry_run: bool,
) -> Result<Walked, Error> {
    let set = async |path: &str, stat: &Stat| {
        let names = rename(path, &stat.acl);
        let differs = names != stat.acl;
        if differs && !is_dry_run {
            client.set_acl_names(path, names).if_generation(stat.acl_generation).await?;
        }
        Ok(differs)
    };
    let foreign = foreign_mounts(client).await;
    let mut walked = Walked::default();
    let mut waiting = vec![(top.to_owned(), client.stat(top).await?)];
    while let Some((path, stat)) = waiting.pop() {
        // The new names may keep the caller from listing the directory.
        let mut entries = children(client, &path, &stat).await?.unwrap_or_default();
        if walked.note(&path, set(&path, &stat).await)? && !is_dry_run {
            // Children that were created meanwhile have inherited the old names.
            entries = children(client, &path, &stat).await?.unwrap_or(entries);
        }
        let mut leaves = Vec::new();
        for DirectoryEntry { name, stat, .. } in entries {
            let child = format!("{}/{name}", path.trim_end_matches('/'));
            if foreign.contains(&child) {
                walked.left_out.push((child, "it is a mount, and other cells have other ACLs".to_owned()));
            } else if stat.is_hidden() {
                walked.left_out.push((child, "you may not read it".to_owned()));
            } else if stat.kind == Kind::Directory {
                waiting.push((child, stat));
            } else {
                leaves.push((child, stat));
            }
        }
        let mut changes =
            stream::iter(&leaves).map(async |(path, stat)| (path, set(path, stat).await)).buffered(AT_ONCE);
        while let Some((path, outcome)) = changes.next().await {
            walked.note(path, outcome)?;
        }
    }
    walked.changed.sort();
    Ok(walked)
}

/// `None` if the node cannot be listed, or not any more.
async fn children(client: &Client, path: &str, stat: &Stat) -> Result<Option<Vec<DirectoryEntry>>, Error> {
    if stat.kind != Kind::Directory {
        return Ok(None);
    }
    match client.list(path).await {
        Err(error) if matches!(error.code(), Code::NotFound | Code::PermissionDenied) => Ok(None),
        listed => listed.map(Some),
    }
}

/// The directories of which another cell stores at least a part. A replica that is too old has no map.
async fn foreign_mounts(client: &Client) -> Vec<String> {
    let own = [client.session().map(|session| session.cell).unwrap_or_default()];
    let mounts = client.cell_map().await.map(|map| map.mounts).unwrap_or_default();
    mounts.into_iter().filter(|mount| mount.cells != own).map(|mount| mount.path).collect()
}

impl Walked {
    /// Returns whether the node has changed. The refusal of one node does not stop the others.
    fn note(&mut self, path: &str, outcome: Result<bool, Error>) -> Result<bool, Error> {
        let has_changed = match outcome {
            Err(error) if error.code() == Code::NotFound => false,
            Err(error)
                if matches!(
                    error.code(),
                    Code::PermissionDenied | Code::InvalidArgument | Code::GenerationMismatch
                ) =>
            {
                self.left_out.push((path.to_owned(), error.to_string()));
                false
            }
            outcome => outcome?,
        };
        self.changed.extend(has_changed.then(|| path.to_owned()));
        Ok(has_changed)
    }

    /// Fails if a node was left out.
    pub(super) fn complete(&self) -> Result<(), Failure> {
        if self.left_out.is_empty() {
            return Ok(());
        }
        let named: String =
            self.left_out.iter().take(MOST_NAMED).map(|(path, why)| format!("\n  {path}: {why}")).collect();
        let failure =
            Failure::refused(format!("left out {}:{named}", with_noun(self.left_out.len() as u64, "node")));
        Err(failure.with_next("where a right is missing, repeat the command with a token from `bramah token create --superuser`"))
    }
}
