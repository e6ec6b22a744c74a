//! The nodes of a work queue, and what they say about its items ("Work queues" in `docs/protocol.md`).

use std::collections::{HashMap, HashSet};
use std::time::{Duration, UNIX_EPOCH};

use rand::seq::SliceRandom;
use serde::Serialize;

use crate::api::client::Client;
use crate::error::Error;
use crate::node::Kind;

pub(super) const ITEMS: &str = "items";
pub(super) const CLAIMS: &str = "claims";
pub(super) const ATTEMPTS: &str = "attempts";
pub(super) const DELAYS: &str = "delays";
pub(super) const FAILED: &str = "failed";

/// Among how many of the oldest free items the workers spread out, besides one for each busy worker.
const CANDIDATES: usize = 32;
const LARGEST_PAGE: usize = 10_000;

/// How many items of a [`WorkQueue`](crate::WorkQueue) are in each state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct WorkQueueStatus {
    /// Items that wait for a worker.
    pub ready: u64,
    /// Items that a worker has.
    pub in_progress: u64,
    /// Items that wait for their next attempt.
    pub delayed: u64,
    /// Items that were set aside.
    pub failed: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub(super) client: Client,
    pub(super) path: String,
}

/// An empty file whose name has an item, and the time before which that is not delivered.
struct Delay<'a> {
    file: &'a str,
    item: &'a str,
    left: Duration,
}

impl Delay<'_> {
    fn of(file: &str) -> Option<Delay<'_>> {
        let (item, end_ms) = file.split_once('-')?;
        Some(Delay {
            file,
            item,
            left: Duration::from_millis(end_ms.parse().ok()?).saturating_sub(time_of_day()),
        })
    }
}

fn time_of_day() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// The number of nodes in each directory of a queue.
struct Sizes(HashMap<String, u64>);

impl Sizes {
    fn of(&self, directory: &str) -> u64 {
        self.0.get(directory).copied().unwrap_or(0)
    }
}

impl Layout {
    pub(super) fn node(&self, directory: &str, name: &str) -> String {
        format!("{}/{directory}/{name}", self.path)
    }

    /// The file that delays an item for this time from now.
    pub(super) fn delay_node(&self, name: &str, delay: Duration) -> String {
        self.node(DELAYS, &format!("{name}-{}", time_of_day().saturating_add(delay).as_millis()))
    }

    /// The free items in the order in which to try them, and the time until the next delay ends.
    pub(super) async fn candidates(&self) -> Result<(Vec<String>, Option<Duration>), Error> {
        let sizes = match self.sizes().await {
            Err(Error::NotFound { .. }) => return Ok(Default::default()),
            sizes => sizes?,
        };
        let unless_empty =
            |directory, count| self.files(directory, "", if sizes.of(directory) > 0 { count } else { 0 });
        let claims = unless_empty(CLAIMS, usize::MAX).await?;
        let delays = unless_empty(DELAYS, usize::MAX).await?;
        let (due, waiting): (Vec<_>, Vec<_>) =
            delays.iter().filter_map(|file| Delay::of(file)).partition(|delay| delay.left.is_zero());
        let busy: HashSet<&str> =
            claims.iter().map(String::as_str).chain(waiting.iter().map(|it| it.item)).collect();
        let mut names = unless_empty(ITEMS, busy.len() + claims.len() + CANDIDATES).await?;
        // A worker without delays leaves that of a finished item behind.
        if let Some(left_over) =
            due.iter().find(|it| names.binary_search_by_key(&it.item, String::as_str).is_err())
        {
            self.delete_delay(left_over).await?;
        }
        names.retain(|name| !busy.contains(name.as_str()));
        if let Some((_oldest, others)) = names.split_first_mut() {
            others.shuffle(&mut rand::rng());
        }
        Ok((names, waiting.iter().map(|delay| delay.left).min()))
    }

    /// Deletes the delay of an item if that is over. Returns whether the item is due.
    pub(super) async fn end_delay(&self, name: &str) -> Result<bool, Error> {
        let next = self.files(DELAYS, name, 1).await?;
        match next.first().and_then(|file| Delay::of(file)).filter(|delay| delay.item == name) {
            Some(delay) if delay.left.is_zero() => self.delete_delay(&delay).await.map(|()| true),
            delay => Ok(delay.is_none()),
        }
    }

    async fn delete_delay(&self, delay: &Delay<'_>) -> Result<(), Error> {
        match self.client.delete(self.node(DELAYS, delay.file)).await {
            Ok(_) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn status(&self) -> Result<WorkQueueStatus, Error> {
        let sizes = self.sizes().await?;
        if !sizes.0.is_empty() && !sizes.0.keys().any(|name| name == "last" || name.starts_with("idle-")) {
            return Err(Error::NotFound { message: format!("{} is not a queue", self.path) });
        }
        let delays = self.files(DELAYS, "", usize::MAX).await?;
        let waiting = delays.iter().filter_map(|file| Delay::of(file)).filter(|delay| !delay.left.is_zero());
        let in_progress = sizes.of(CLAIMS);
        let unclaimed = sizes.of(ITEMS).saturating_sub(in_progress);
        let delayed = unclaimed.min(waiting.count() as u64);
        Ok(WorkQueueStatus { ready: unclaimed - delayed, in_progress, delayed, failed: sizes.of(FAILED) })
    }

    async fn sizes(&self) -> Result<Sizes, Error> {
        let entries = self.client.list(&*self.path).await?;
        Ok(Sizes(entries.into_iter().map(|entry| (entry.name, entry.stat.children)).collect()))
    }

    /// The names of up to `count` files of a directory, which may be missing.
    async fn files(&self, directory: &str, after: &str, count: usize) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        let mut next = Some(after.to_owned());
        while let Some(after) = next.filter(|_| names.len() < count) {
            let limit = (count - names.len()).min(LARGEST_PAGE) as u32;
            let page = match self
                .client
                .directory_page(format!("{}/{directory}", self.path))
                .after(after)
                .limit(limit)
                .await
            {
                Err(Error::NotFound { .. }) => break,
                page => page?,
            };
            next = page.entries.last().filter(|_| page.more).map(|entry| entry.name.clone());
            names.extend(
                page.entries
                    .into_iter()
                    .filter(|entry| entry.stat.kind == Kind::File)
                    .map(|entry| entry.name),
            );
        }
        Ok(names)
    }
}
