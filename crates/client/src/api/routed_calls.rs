//! Sends an operation to the cell that owns its paths, or to all cells of a directory, whose answers it merges.

use std::sync::Arc;

use bramah_wire::v1;
use bramah_wire::v1::guard::Guard;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use bramah_wire::v1::txn_operation::Operation as Part;
use futures_util::future::try_join_all;

use super::client::Client;
use super::client::cells::LOCAL;
use super::routing::Attempt;
use crate::cell_map::{in_cell, split_cell};
use crate::error::Error;

impl Client {
    pub(crate) async fn call(&self, operation: Operation) -> Result<Outcome, Error> {
        let (operation, until) = match self.cells.has_others() {
            true => (operation, self.until()),
            false => match self.shared.queue.call_if_local(operation, self.deadline()).await {
                Ok(answer) => return Ok(answer?.outcome),
                Err(call) => {
                    Box::pin(self.refresh_map(LOCAL, call.deadline)).await?;
                    (call.operation, call.deadline)
                }
            },
        };
        Box::pin(self.routed(until, |attempt| self.call_owner(attempt, operation.clone()))).await
    }

    async fn call_owner(&self, attempt: Arc<Attempt>, mut operation: Operation) -> Result<Outcome, Error> {
        match &mut operation {
            Operation::Txn(txn) => send(&attempt, &route_txn(&attempt, txn)?, operation).await,
            Operation::CheckSequencer(v1::CheckSequencer { sequencer: Some(sequencer) }) => {
                let cell = attempt.named(&sequencer.path)?.owner.to_owned();
                send(&attempt, &cell, operation).await
            }
            Operation::ListLocks(list) if !list.below.is_empty() => {
                let below = self.canonical(&list.below);
                list.after = split_cell(&list.after).1.to_owned();
                let mut outcome = call_at(&attempt, &below, operation).await?;
                if let (Some(cell), Outcome::Locks(page)) = (split_cell(&below).0, &mut outcome) {
                    page.locks.iter_mut().for_each(|lock| lock.path = in_cell(cell, &lock.path));
                }
                Ok(outcome)
            }
            other => match path_of(other).map(std::mem::take) {
                Some(path) => call_at(&attempt, &path, operation).await,
                None => Ok(self.shared.queue.call(operation, attempt.time_left(), None).await?.outcome),
            },
        }
    }
}

async fn send(attempt: &Attempt, cell: &str, operation: Operation) -> Result<Outcome, Error> {
    match attempt.client_in(cell).await?.shared.queue.call(operation, attempt.time_left(), None).await {
        Ok(answered) => Ok(answered.outcome),
        Err(error) if cell == LOCAL => Err(error),
        Err(error) => Err(error.of_cell(cell)),
    }
}

async fn call_at(attempt: &Attempt, path: &str, mut operation: Operation) -> Result<Outcome, Error> {
    let mut place = attempt.locate(path)?;
    if let Some((map, mount)) = place.spread() {
        if let Operation::ReadDirectory(read) = &mut operation {
            read.at_revision = 0;
        }
        match operation {
            Operation::ReadDirectory(_) | Operation::GetStat(_) | Operation::ListLocks(_) => {
                let part = with_path(operation, map.part(place.path));
                let parts =
                    try_join_all(mount.cells.iter().map(|cell| send(attempt, cell, part.clone()))).await?;
                return merge(&part, parts).ok_or_else(|| Error::unexpected("a listing"));
            }
            // Each cell limits its own part.
            Operation::GetQuota(_) | Operation::SetQuota(_) => place.owner = place.origin,
            _ => {}
        }
    }
    send(attempt, place.owner, with_path(operation, place.sent())).await
}

fn with_path(mut operation: Operation, path: String) -> Operation {
    if let Some(own) = path_of(&mut operation) {
        *own = path;
    }
    operation
}

fn path_of(operation: &mut Operation) -> Option<&mut String> {
    Some(match operation {
        Operation::SetContents(it) => &mut it.path,
        Operation::CreateDirectory(it) => &mut it.path,
        Operation::Delete(it) => &mut it.path,
        Operation::DeleteTree(it) => &mut it.path,
        Operation::Increment(it) => &mut it.path,
        Operation::ResetCounter(it) => &mut it.path,
        Operation::SetAcl(it) => &mut it.path,
        Operation::SetQuota(it) => &mut it.path,
        Operation::GetContents(it) => &mut it.path,
        Operation::GetStat(it) => &mut it.path,
        Operation::ReadDirectory(it) => &mut it.path,
        Operation::GetCounter(it) => &mut it.path,
        Operation::GetQuota(it) => &mut it.path,
        Operation::ListLocks(it) if !it.below.is_empty() => &mut it.below,
        _ => return None,
    })
}

/// Returns the one cell of a transaction, and rewrites the paths for it.
fn route_txn(attempt: &Attempt, txn: &mut v1::Txn) -> Result<String, Error> {
    let guards = txn.guards.iter_mut().filter_map(|it| it.guard.as_mut()).map(|guard| match guard {
        Guard::Exists(path) | Guard::Absent(path) => (path, false),
        Guard::Generation(it) => (&mut it.path, false),
        Guard::Counter(it) => (&mut it.path, false),
        Guard::Held(it) => (&mut it.path, true),
    });
    let parts = txn.then.iter_mut().chain(&mut txn.otherwise).filter_map(|it| it.operation.as_mut());
    let parts = parts.map(|part| match part {
        Part::SetContents(it) => &mut it.path,
        Part::CreateDirectory(it) => &mut it.path,
        Part::Delete(it) => &mut it.path,
        Part::DeleteTree(it) => &mut it.path,
        Part::Increment(it) => &mut it.path,
        Part::ResetCounter(it) => &mut it.path,
        Part::SetAcl(it) => &mut it.path,
    });
    let mut first = None;
    for (path, is_sequencer) in guards.chain(parts.map(|path| (path, false))) {
        let place = if is_sequencer { attempt.named(path)? } else { attempt.locate(path)? };
        let (first_path, cell) = first.get_or_insert_with(|| (path.clone(), place.owner.to_owned()));
        if cell != place.owner {
            let here = attempt.name(cell);
            let there = attempt.name(place.owner);
            return Err(attempt.refuse(&format!(
                "a transaction cannot span cells, but {first_path} is in {here} and {path} is in {there}"
            )));
        }
        *path = place.sent();
    }
    Ok(first.map_or_else(|| LOCAL.to_owned(), |(_, cell)| cell))
}

/// `None` if an answer does not fit the operation.
fn merge(operation: &Operation, parts: Vec<Outcome>) -> Option<Outcome> {
    let mut parts = parts.into_iter();
    let first = parts.next()?;
    let or = |limit: u32, default| if limit == 0 { default } else { limit as usize };
    parts.try_fold(first, |all, part| match (operation, all, part) {
        (_, Outcome::Stat(all), Outcome::Stat(part)) => {
            Some(Outcome::Stat(v1::Stat { children: all.children.saturating_add(part.children), ..all }))
        }
        (Operation::ReadDirectory(read), Outcome::Directory(all), Outcome::Directory(part)) => {
            let pages = [(all.entries, all.more), (part.entries, part.more)];
            let (entries, more) = merge_pages(pages, or(read.limit, 1_000), |entry| &entry.name);
            Some(Outcome::Directory(v1::DirectoryPage { entries, more, revision: 0 }))
        }
        (Operation::ListLocks(list), Outcome::Locks(all), Outcome::Locks(part)) => {
            let pages = [(all.locks, all.more), (part.locks, part.more)];
            let (locks, more) = merge_pages(pages, or(list.limit, 100), |lock| &lock.path);
            Some(Outcome::Locks(v1::LockPage {
                locks,
                more,
                withheld: [all.withheld, part.withheld].concat(),
            }))
        }
        _ => None,
    })
}

/// The merged page ends where the first incomplete page does, because that cell may have the next name.
fn merge_pages<T>(pages: [(Vec<T>, bool); 2], limit: usize, name: fn(&T) -> &String) -> (Vec<T>, bool) {
    let ends = pages.iter().filter(|(_, more)| *more).filter_map(|(items, _)| items.last().map(name));
    let end = ends.min_by_key(|end| order(end)).cloned();
    let mut all: Vec<T> = pages.into_iter().flat_map(|(items, _)| items).collect();
    all.retain(|item| end.as_ref().is_none_or(|end| order(name(item)) <= order(end)));
    all.sort_by(|one, other| order(name(one)).cmp(&order(name(other))));
    let more = end.is_some() || all.len() > limit;
    all.truncate(limit);
    (all, more)
}

/// A cell orders paths by their directory, and then by name.
fn order(path: &str) -> (&str, &str) {
    path.split_at(path.rfind('/').map_or(0, |slash| slash + 1))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_page_that_was_cut_short_ends_the_merged_page() {
        let names = |text: &str| text.chars().map(String::from).collect::<Vec<_>>();
        let merged =
            |more, limit| super::merge_pages([(names("ac"), more), (names("bz"), false)], limit, |it| it);
        assert_eq!(merged(true, 9), (names("abc"), true));
        assert_eq!(merged(false, 4), (names("abcz"), false));
        assert_eq!(merged(false, 2), (names("ab"), true));
    }
}
