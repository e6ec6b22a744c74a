//! `bramah cp`: copies nodes or keys. It leaves alone what is equal already, so repeating it finishes an interrupted copy.

use bramah_client::{AclNames, Client, Code, Error, Kind, Stat};
use futures_util::{StreamExt, stream};
use serde_json::json;

use super::connect::client;
use super::progress::{Copied, Tally, bar};
use crate::cli::{CpArgs, Shared, parse_addresses};
use crate::input;
use crate::numbers::with_noun;
use crate::output::{Failure, Printer};

/// How many files are under way at once.
const AT_ONCE: usize = 64;

/// Runs the command.
pub async fn run(shared: &Shared, args: CpArgs) -> Result<(), Failure> {
    let from = source_cell(shared, args.from.as_deref().map(input::bare)).await?;
    let mut tally = Tally { bar: bar("copying", !shared.is_json()), counts: [0; 3] };
    let done = match args.keys {
        true => super::etcd::copy_keys(&from, shared, &args, &mut tally).await,
        false => copy_nodes(&from, shared, &args, &mut tally).await,
    };
    tally.bar.finish_and_clear();
    let ([written, unchanged, skipped], noun) = (tally.counts, if args.keys { "key" } else { "node" });
    done.map_err(|failure| match written {
        0 => failure,
        _ => failure
            .with_next(format!("copied {}; repeat the command to copy the rest", with_noun(written, noun))),
    })?;
    let mut text = format!("copied {}", with_noun(written, noun));
    text.extend((unchanged > 0).then(|| format!("; {unchanged} were there already")));
    text.extend((skipped > 0).then(|| format!("; left out {skipped} that end with a session or a lease")));
    Printer { json: shared.is_json() }
        .answer(text, json!({ "copied": written, "unchanged": unchanged, "skipped": skipped }))
}

/// The flags that reach the cell of `--from`.
async fn source_cell(shared: &Shared, from: Option<&str>) -> Result<Shared, Failure> {
    let (addresses, expect_cell) = match from {
        None => return Ok(shared.clone()),
        Some(addresses) if addresses.contains(':') => {
            (vec![parse_addresses(addresses).map_err(Failure::usage)?], None)
        }
        Some(name) => {
            let client = client(shared).await?;
            let map = client.cell_map().await;
            client.close().await;
            let unknown = || {
                Failure::usage(format!("the cell {name:?} is not in the list of cells"))
                    .with_next("give its addresses")
            };
            (
                map?.cells.into_iter().find(|cell| cell.name == name).ok_or_else(unknown)?.addresses,
                Some(name.to_owned()),
            )
        }
    };
    let mut from = Shared { addresses, expect_cell, ..shared.clone() };
    from.separate_addresses();
    Ok(from)
}

async fn copy_nodes(from: &Shared, to: &Shared, args: &CpArgs, tally: &mut Tally) -> Result<(), Failure> {
    let (source, target) = (
        input::node(&args.source).map_err(Failure::usage)?,
        input::node(&args.target).map_err(Failure::usage)?,
    );
    let copier = Copier { from: client(from).await?, to: client(to).await? };
    let done = copier.copy_top(source, target, args.recursive, tally).await;
    tokio::join!(copier.from.close(), copier.to.close());
    done
}

struct Copier {
    from: Client,
    to: Client,
}

impl Copier {
    async fn copy_top(
        &self,
        source: String,
        target: String,
        recursive: bool,
        tally: &mut Tally,
    ) -> Result<(), Failure> {
        let stat = self.from.stat(&source).await?;
        if stat.kind == Kind::Directory && !recursive {
            return Err(Failure::usage(format!("{source} is a directory")).with_next("add -r"));
        }
        if full_name(&self.to, &target).await.starts_with(&full_name(&self.from, &source).await) {
            return Err(Failure::usage(format!("{target} is within {source}, so the copy would never end")));
        }
        tally.bar.inc_length(1);
        let mut waiting =
            Vec::from_iter((stat.kind == Kind::Directory).then(|| (source.clone(), target.clone())));
        tally.add(self.copy_one(&source, &target, &stat).await?);
        while let Some((source, target)) = waiting.pop() {
            self.copy_children(&source, &target, &mut waiting, tally).await?;
        }
        Ok(())
    }

    /// Adds the directories among them to `waiting`.
    async fn copy_children(
        &self,
        source: &str,
        target: &str,
        waiting: &mut Vec<(String, String)>,
        tally: &mut Tally,
    ) -> Result<(), Error> {
        let mut after = String::new();
        loop {
            let page = self.from.directory_page(source).after(after).await?;
            after = page.entries.last().map(|entry| entry.name.clone()).unwrap_or_default();
            tally.bar.inc_length(page.entries.len() as u64);
            let directories = page
                .entries
                .iter()
                .filter(|entry| entry.stat.kind == Kind::Directory && entry.stat.children > 0);
            waiting.extend(directories.map(|entry| (child(source, &entry.name), child(target, &entry.name))));
            let copy = async |entry: bramah_client::DirectoryEntry| {
                self.copy_one(&child(source, &entry.name), &child(target, &entry.name), &entry.stat).await
            };
            let mut copies = stream::iter(page.entries).map(copy).buffer_unordered(AT_ONCE);
            while let Some(copied) = copies.next().await {
                tally.add(copied?);
            }
            if !page.more {
                return Ok(());
            }
        }
    }

    /// ACL names come before the contents, so that these are never open to others.
    async fn copy_one(&self, source: &str, target: &str, stat: &Stat) -> Result<Copied, Error> {
        if stat.ephemeral && stat.kind != Kind::Directory {
            return Ok(Copied::Skipped);
        }
        let present = unless_missing(self.to.stat(target).await)?;
        let needs_names =
            stat.acl != AclNames::default() && present.as_ref().is_none_or(|it| it.acl != stat.acl);
        match stat.kind {
            _ if present.as_ref().is_some_and(|it| it.kind == stat.kind) => {}
            Kind::Directory => drop(self.to.mkdir_all(target).await?),
            Kind::Counter => drop(self.to.counter(target).increment(0).await?),
            _ if needs_names => drop(self.to.set(target, "").parents().await?),
            _ => {}
        }
        if needs_names && self.to.stat(target).await?.acl != stat.acl {
            self.to.set_acl_names(target, stat.acl.clone()).await?;
        }
        let is_equal =
            |it: &Stat| (it.kind, it.length, it.checksum) == (stat.kind, stat.length, stat.checksum);
        let has_changed = match stat.kind {
            Kind::Directory => present.is_none(),
            Kind::Counter => {
                let Some(value) = unless_missing(self.from.counter(source).get().await)? else {
                    return Ok(Copied::Skipped);
                };
                let differs = self.to.counter(target).get().await? != value;
                if differs {
                    self.to.counter(target).set(value).await?;
                }
                differs || present.is_none()
            }
            _ if present.as_ref().is_some_and(is_equal) => false,
            _ => {
                let Some(file) = unless_missing(self.from.get(source).await)? else {
                    return Ok(Copied::Skipped);
                };
                self.to.set(target, file.contents).parents().await.map(|_| true)?
            }
        };
        Ok(if has_changed || needs_names { Copied::Written } else { Copied::Unchanged })
    }
}

/// A name that is the same for all clients, and ends with a slash.
async fn full_name(client: &Client, path: &str) -> String {
    let own = client.cell_map().await.unwrap_or_default();
    let (cell, path) = match path.strip_prefix("/ls/") {
        Some(rest) => rest.split_once('/').unwrap_or((rest, "")),
        None => ("local", &path[1..]),
    };
    let history =
        own.cells.iter().find(|known| known.name == cell).map_or(own.history, |known| known.history);
    child(&format!("{history}/{path}"), "")
}

fn child(directory: &str, name: &str) -> String {
    format!("{}/{name}", directory.trim_end_matches('/'))
}

fn unless_missing<T>(found: Result<T, Error>) -> Result<Option<T>, Error> {
    found.map(Some).or_else(|error| if error.code() == Code::NotFound { Ok(None) } else { Err(error) })
}
