//! Deletes a tree of any size: in one step if the cell can, and otherwise in many.

use bramah_client::{Client, Code, DirectoryEntry, Error, Kind};
use futures_util::{StreamExt, stream};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// How many deletions are under way at once. The client sends them together.
const AT_ONCE: usize = 512;

/// The bar shows only on a terminal.
pub(super) async fn delete(client: &Client, path: &str, shows_progress: bool) -> Result<(), Error> {
    let target = if shows_progress { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let style = ProgressStyle::with_template("deleting {wide_bar} {human_pos}/{human_len}");
    let bar = ProgressBar::with_draw_target(Some(0), target)
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    let deleted = delete_in_steps(client, path, &bar).await;
    bar.finish_and_clear();
    deleted
}

async fn delete_in_steps(client: &Client, path: &str, bar: &ProgressBar) -> Result<(), Error> {
    let refusal = match client.delete_tree(path).await {
        Err(refusal) if is_about_size(&refusal) => refusal,
        deleted => return deleted.map(drop),
    };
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
            return unless_gone(client.delete_tree(path).await.map(drop));
        }
    }
}

/// Replicas of all releases say this, and have no code for it.
fn is_about_size(refusal: &Error) -> bool {
    refusal.to_string().contains("are deleted in one step")
}

/// Somebody else may delete a node, and an ephemeral directory goes with its last child.
fn unless_gone(deleted: Result<(), Error>) -> Result<(), Error> {
    deleted.or_else(|error| if error.code() == Code::NotFound { Ok(()) } else { Err(error) })
}
