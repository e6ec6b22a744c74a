//! The watches in single cells of which a watch consists, and the task that merges their events.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::api::client::Client;
use crate::api::client::cells::LOCAL;
use crate::api::routing::{Attempt, PAUSE};
use crate::cell_map::{MountState, in_cell, split_cell};
use crate::error::Error;
use crate::session::inbox::Inbox;
use crate::session::queue::TaskRequest;
use crate::session::watch_events::{GapReason, WatchEvent};
use crate::session::watches::Interest;

/// How many events of one cell are passed on before the next cell has its turn.
const EVENTS_PER_TURN: usize = 256;

/// How often a watch that has lost a cell asks whether that cell has moved.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// A watch in one session.
#[derive(Debug)]
pub(super) struct Part {
    client: Client,
    number: u64,
    pub(super) inbox: Arc<Inbox>,
    pub(super) begun_at: u64,
    /// How many interruptions were passed on.
    interruptions: u64,
}

impl Part {
    pub(super) async fn begin(
        client: Client,
        interest: Interest,
        buffer: usize,
        allowed: Duration,
    ) -> Result<Self, Error> {
        let inbox = Arc::new(Inbox::new(buffer));
        let path = interest.path.clone();
        let number = client.shared.queue.next_watch();
        client.shared.queue.request(TaskRequest::Watch { number, interest, inbox: inbox.clone() })?;
        let mut part = Self { client, number, inbox, begun_at: 0, interruptions: 0 };
        let begun = poll_fn(|context| part.inbox.poll_begun(context));
        let begun = part.client.runtime().run(async { timeout(allowed, begun).await }).await;
        part.begun_at = begun.unwrap_or_else(|_| {
            let message = format!("the watch of {path} did not start within {:.1} s", allowed.as_secs_f64());
            Err(Error::DeadlineExceeded { message, may_have_been_done: false })
        })?;
        Ok(part)
    }

    /// Passes on what has arrived, with the paths as the application wrote them. Returns the error that ended the part.
    fn forward(&mut self, context: &mut Context<'_>, cell: Option<&str>, to: &Inbox) -> Option<Error> {
        for _ in 0..EVENTS_PER_TURN {
            if self.inbox.poll_ready(context, self.interruptions).is_pending()
                || to.poll_room(context).is_pending()
            {
                return None;
            }
            match self.inbox.poll(context) {
                Poll::Ready(Some(Ok(WatchEvent::Happened(mut event)))) => {
                    if let Some(cell) = cell {
                        Arc::make_mut(&mut event).path = in_cell(cell, &event.path);
                    }
                    to.push(event);
                }
                Poll::Ready(Some(Ok(WatchEvent::Gap { resume }))) => {
                    to.gap(resume, self.inbox.gap_reason().unwrap_or(GapReason::TooOld))
                }
                Poll::Ready(Some(Err(error))) => return Some(error),
                Poll::Ready(None) | Poll::Pending => {
                    self.interruptions = self.inbox.interruptions();
                    to.interrupted();
                }
            }
        }
        context.waker().wake_by_ref();
        None
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        // This fails only if the client is closed, which has ended the watch.
        let _ = self.client.shared.queue.request(TaskRequest::Unwatch { number: self.number });
    }
}

/// The task of a watch that follows mounts. Dropping it ends the parts.
#[derive(Debug)]
pub(super) struct Merger(JoinHandle<()>);

impl Drop for Merger {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl super::WatchRequest {
    /// Starts a watch in each cell that stores some of the watched nodes.
    pub(super) async fn begin_parts(&self, until: Instant) -> Result<Vec<Part>, Error> {
        let begin = |attempt: Arc<Attempt>| async move {
            let attempt = &attempt;
            let places = self.places(attempt)?;
            // A revision belongs to one cell.
            let after = self.interest.after.filter(|_| places.len() == 1);
            try_join_all(places.into_iter().map(|(cell, path)| async move {
                let interest = Interest { path, after, ..self.interest.clone() };
                Part::begin(attempt.client_in(&cell).await?, interest, self.buffer, attempt.time_left()).await
            }))
            .await
        };
        self.client.routed(until, begin).await
    }

    /// The cell and the path of each part.
    fn places(&self, attempt: &Attempt) -> Result<Vec<(String, String)>, Error> {
        let place = attempt.locate(&self.interest.path)?;
        let map =
            place.map.filter(|map| self.interest.subtree && map.mounts_within(place.path).next().is_some());
        let Some(map) = map else { return Ok(vec![(place.owner.to_owned(), place.sent())]) };
        let mut places = vec![(place.owner.to_owned(), map.part(place.path))];
        for mount in map.mounts_within(place.path).filter(|mount| mount.state == MountState::Active) {
            let others = mount.cells.iter().filter(|cell| attempt.key(cell) != place.owner);
            places.extend(others.map(|cell| (cell.clone(), map.part(&mount.path))));
        }
        Ok(places)
    }

    /// Merges the events of the parts into `inbox`. Without parts, and when the mounts change, it starts new ones.
    pub(super) fn merge(mut self, mut parts: Vec<Part>, inbox: Arc<Inbox>) -> Merger {
        self.interest.after = None;
        Merger(self.client.runtime().clone().spawn(async move {
            let path = self.client.canonical(&self.interest.path);
            let mut is_whole = !parts.is_empty();
            loop {
                let clients = parts.iter().map(|part| part.client.clone()).collect();
                // The remaining parts go on until all can begin again.
                let ended = poll_fn(|context| {
                    let mut forward = |(at, part): (usize, &mut Part)| {
                        Some((at, part.forward(context, split_cell(&path).0, &inbox)?))
                    };
                    parts.iter_mut().enumerate().find_map(&mut forward).map_or(Poll::Pending, Poll::Ready)
                });
                let lost = tokio::select! {
                    biased;
                    (at, error) = ended => match error.wrong_cell() {
                        Some(_) => at,
                        None => return inbox.end(error),
                    },
                    at = until_replaced(clients) => at,
                    begun = self.begin_again(&path), if !is_whole => match begun {
                        Ok(new) => {
                            inbox.gap(new[0].begun_at, GapReason::MountChanged);
                            (parts, is_whole) = (new, true);
                            continue;
                        }
                        Err(error) => return inbox.end(error),
                    },
                };
                parts.remove(lost);
                is_whole = false;
                inbox.interrupted();
            }
        }))
    }

    async fn begin_again(&self, path: &str) -> Result<Vec<Part>, Error> {
        loop {
            match self.begin_parts(self.client.until()).await {
                Err(error) if error.is_retryable() => {
                    tracing::warn!(%path, %error, "cannot continue the watch in all its cells; trying again");
                    sleep(PAUSE.1).await;
                }
                begun => return begun,
            }
        }
    }
}

/// Returns the position of a client when the list has another address or identity for a cell that cannot be reached, and so ends no watch.
async fn until_replaced(clients: Vec<Client>) -> usize {
    let is_remote = |(_, client): &(usize, Client)| !Arc::ptr_eq(&client.shared, &client.cells.local);
    let clients: Vec<_> = clients.into_iter().enumerate().filter(is_remote).collect();
    while !clients.is_empty() {
        sleep(LOOK_EVERY).await;
        for (at, client) in &clients {
            if client.session().is_some_and(|session| session.connected) {
                continue;
            }
            let cell = client.shared.view.lock().cell.clone();
            let until = client.until();
            if client.refresh_map(LOCAL, until).await.is_ok()
                && client.session_in(&cell, until).await.is_ok_and(|now| !Arc::ptr_eq(&now, &client.shared))
            {
                return *at;
            }
        }
    }
    std::future::pending().await
}
