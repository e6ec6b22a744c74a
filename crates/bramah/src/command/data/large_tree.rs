//! Deletes a tree of any size: in one step if the cell can, and otherwise in many.

use bramah_client::{Client, Code, DirectoryEntry, Error, Kind, Mount, MountState};
use futures_util::{StreamExt, stream};
use indicatif::ProgressBar;

/// How many deletions are under way at once. The client sends them together.
const AT_ONCE: usize = 512;

/// The bar shows only on a terminal.
pub(crate) async fn delete(client: &Client, path: &str, shows_progress: bool) -> Result<(), Error> {
    let bar = crate::command::helpers::progress::bar("deleting", shows_progress);
    let deleted = delete_in_steps(client, path, &bar).await;
    bar.finish_and_clear();
    deleted
}

async fn delete_in_steps(client: &Client, path: &str, bar: &ProgressBar) -> Result<(), Error> {
    let Err(refusal) = client.delete_tree(path).await else { return Ok(()) };
    let is_mount = refusal.code() == Code::InvalidArgument && is_mount(client, path).await;
    if !is_mount && !refusal.is_tree_too_large() {
        return Err(refusal);
    }
    bar.inc_length(client.stat(path).await.map_err(|_| refusal)?.children);
    let mut after = String::new();
    loop {
        let page = client.directory_page(path).after(after).await?;
        after = page.entries.last().map(|entry| entry.name.clone()).unwrap_or_default();
        let (directories, others): (Vec<_>, Vec<_>) = page
            .entries
            .into_iter()
            .partition(|entry| entry.stat.kind == Kind::Directory && entry.stat.children > 0);
        let child = |entry: &DirectoryEntry| format!("{}/{}", path.trim_end_matches('/'), entry.name);
        let paths: Vec<String> = others.iter().map(child).collect();
        let mut deletions =
            stream::iter(paths).map(|path| client.delete_tree(path)).buffer_unordered(AT_ONCE);
        while let Some(deleted) = deletions.next().await {
            unless_gone(deleted.map(drop))?;
            bar.inc(1);
        }
        // One at a time, because each may be all that one log entry can delete.
        for directory in &directories {
            unless_gone(Box::pin(delete_in_steps(client, &child(directory), bar)).await)?;
            bar.inc(1);
        }
        if !page.more {
            return if is_mount { Ok(()) } else { unless_gone(client.delete_tree(path).await.map(drop)) };
        }
    }
}

async fn is_mount(client: &Client, path: &str) -> bool {
    let is_it = |mount: &Mount| mount.state == MountState::Active && mount.path == path;
    client.cell_map().await.is_ok_and(|map| map.mounts.iter().any(is_it))
}

/// Somebody else may delete a node, and an ephemeral directory goes with its last child.
fn unless_gone(deleted: Result<(), Error>) -> Result<(), Error> {
    deleted.or_else(|error| if error.code() == Code::NotFound { Ok(()) } else { Err(error) })
}
