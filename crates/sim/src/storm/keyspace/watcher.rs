//! A client that follows the whole keyspace from replica to replica, and makes short watches of every kind beside.

use std::collections::BTreeMap;
use std::time::Duration;

use bramah_checkers::check::keyspace::{Message, Watch, WatchOptions};
use bramah_etcd::pb::watch_request::RequestUnion;
use bramah_etcd::{Code, Requests, Responses, Status, methods, pb};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::connection::Connection;
use super::{messages, worker};
use crate::storm::application::Application;
use crate::storm::journal::Journal;

/// The id in a response that is for all watches of its stream.
const ALL_WATCHES: i64 = -1;
/// A request for progress may be ignored, so it is repeated after this time.
const PROGRESS_PAUSE: Duration = Duration::from_millis(500);

/// A stream of watches, which records what they are told.
pub(in crate::storm) struct Watches {
    journal: Journal,
    replica: String,
    requests: Requests<pb::WatchRequest>,
    responses: Responses<pb::WatchResponse>,
    watches: BTreeMap<i64, Watched>,
}

struct Watched {
    /// Its start moves on, to where the watch would be resumed.
    options: WatchOptions,
    /// Its place in the journal, from its creation to its end.
    place: Option<usize>,
    is_compacted: bool,
}

impl Watches {
    /// The id of the watch of all keys.
    const MAIN: i64 = 1;

    /// Opens a stream with a watch of all keys from this revision on.
    pub(in crate::storm) async fn open(connection: &mut Connection, start: i64) -> Result<Self, Status> {
        let client = connection.client().await;
        let journal = connection.application.journal.clone();
        let replica = connection.address().to_owned();
        let (requests, responses) = connection.finish(client.open(methods::WATCH)).await?;
        let mut watches = Self { journal, replica, requests, responses, watches: BTreeMap::new() };
        let range = worker::ALL_KEYS;
        watches
            .create(Self::MAIN, WatchOptions { range, start, with_previous: true, without_puts: false })?;
        Ok(watches)
    }

    /// The revision that the watch of all keys needs next.
    fn resumes_at(&self) -> i64 {
        self.watches[&Self::MAIN].options.start
    }

    fn create(&mut self, id: i64, options: WatchOptions) -> Result<(), Status> {
        self.watches.insert(id, Watched { options: options.clone(), place: None, is_compacted: false });
        self.send(RequestUnion::CreateRequest(messages::create_watch(id, options)))
    }

    fn request_progress(&mut self) -> Result<(), Status> {
        self.send(RequestUnion::ProgressRequest(pb::Empty {}))
    }

    fn send(&mut self, request: RequestUnion) -> Result<(), Status> {
        self.requests.send(&pb::WatchRequest { request_union: Some(request) })
    }

    /// Reads until the watch of all keys has been told of everything up to a revision.
    pub(in crate::storm) async fn read_to(&mut self, revision: i64) -> Result<(), Status> {
        while self.resumes_at() <= revision {
            match timeout(PROGRESS_PAUSE, self.receive()).await {
                Ok(received) => received?,
                Err(_) => self.request_progress()?,
            }
        }
        Ok(())
    }

    /// Takes one response. A watch that a compaction has ended begins again at exactly that revision. Cancel-safe.
    async fn receive(&mut self) -> Result<(), Status> {
        let response =
            self.responses.next().await?.ok_or(Status::of(Code::Internal, "the watches have ended"))?;
        if response.canceled && response.compact_revision == 0 {
            return Err(Status::new(
                Code::Internal,
                format!("a watch was cancelled: {}", response.cancel_reason),
            ));
        }
        let mut compacted = Vec::new();
        for (id, watched) in &mut self.watches {
            if [*id, ALL_WATCHES].contains(&response.watch_id) {
                watched.take(&response, &self.journal, &self.replica);
                compacted.extend(watched.is_compacted.then(|| (*id, watched.options.clone())));
            }
        }
        compacted.into_iter().try_for_each(|(id, options)| self.create(id, options))
    }

    /// Reads for a while, and now and then asks for progress or lets the responses wait.
    async fn follow(&mut self, random: &mut StdRng) -> Result<(), Status> {
        self.create(Self::MAIN + 1, any_options(&self.journal, random))?;
        for _ in 0..random.random_range(1..6) {
            if random.random_bool(0.5) {
                self.request_progress()?;
            }
            if random.random_ratio(1, 8) {
                sleep(Duration::from_millis(random.random_range(0..2_000))).await;
            }
            let until = Instant::now() + Duration::from_millis(random.random_range(200..1_500));
            while let Ok(received) = timeout_at(until, self.receive()).await {
                received?;
            }
        }
        Ok(())
    }
}

impl Watched {
    fn take(&mut self, response: &pb::WatchResponse, journal: &Journal, replica: &str) {
        let revision = response.header.unwrap_or_default().revision;
        if response.created {
            if self.options.start == 0 {
                self.options.start = revision + 1;
            }
            let watch =
                Watch { replica: replica.to_owned(), options: self.options.clone(), messages: Vec::new() };
            self.place = Some(journal.begin_watch(watch));
            return;
        }
        // Progress of the stream says nothing about a watch that the replica has not created yet.
        let Some(place) = self.place else { return };
        let (message, next) = match response.events.last().and_then(|event| event.kv.as_ref()) {
            Some(last) => (Message::Events(response.events.clone()), last.mod_revision + 1),
            None if response.canceled => {
                (Message::Compacted(response.compact_revision), response.compact_revision)
            }
            None => (Message::Progress(revision), revision + 1),
        };
        (self.options.start, self.is_compacted) = (next, response.canceled);
        journal.tell_watch(place, message);
    }
}

/// A watch from now, from the past, from the future, or from exactly the compacted revision.
fn any_options(journal: &Journal, random: &mut StdRng) -> WatchOptions {
    let start = match random.random_range(0..4) {
        0 => 0,
        1 => (journal.newest_revision() - random.random_range(0..20)).max(1),
        2 => journal.newest_revision() + random.random_range(2..12),
        _ => journal.compacted(),
    };
    let range = worker::any_range(random);
    WatchOptions {
        range,
        start,
        with_previous: random.random_bool(0.5),
        without_puts: random.random_ratio(1, 5),
    }
}

/// Watches for as long as it is polled.
pub(in crate::storm) async fn watch(application: Application, mut random: StdRng) {
    let mut connection = Connection::new(&application, application.incarnation as usize + 2);
    let mut start = 1;
    loop {
        let Ok(mut watches) = Watches::open(&mut connection, start).await else {
            sleep(PROGRESS_PAUSE).await;
            continue;
        };
        let result = watches.follow(&mut random).await;
        let before = start;
        start = watches.resumes_at();
        match result {
            Err(status) => {
                connection.note_failure(&status);
                sleep(Duration::from_millis(50)).await;
            }
            // A replica that has nothing new to tell may be cut off.
            Ok(()) if start == before || random.random_ratio(1, 4) => connection.move_on(),
            Ok(()) => {}
        }
    }
}
