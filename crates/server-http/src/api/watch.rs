//! Watches as server-sent events.
//!
//! The stream takes events only when the connection has room, so a client that stops reading costs no memory. One change can
//! cause several events with the same revision. Their ids are `REVISION-COUNT`, so that a client can resume between them.

use std::fmt::Write;
use std::time::Duration;

use bramah_cell::{Follower, Interest, Kinds, Told};
use bramah_machine::{Extent, Path, State};
use bramah_server_front::{translate, watch_start};
use bramah_wire::v1;
use schemars::JsonSchema;
use schemars::SchemaGenerator;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio::time::sleep_until;

use super::counters::CounterValue;
use super::event_stream::{self, EVENTS_AT_ONCE, Source};
use super::nodes::NodeKind;
use crate::call::Call;
use crate::headers::{LAST_EVENT_ID, number};
use crate::problem::Result;
use crate::response::{Response, json_line};
use crate::route::{Output, Route};

/// How often a watch proves that its replica still follows a leader. This also keeps proxies from closing it.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/watch/{path}", begin)
            .named("watch", "Watch a node, which need not exist")
            .with(&[LAST_EVENT_ID]),
    ]
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct WatchOptions {
    /// Include everything below the node.
    recursive: bool,
    /// Include lock events.
    locks: bool,
    /// Start with the changes after this revision. Default: only future changes.
    after: Option<u64>,
    /// Append the cell's timeline to each id. A watch that resumes after such an id also gets a gap if the cell was wiped or
    /// rolled back, and has reached the same revision again.
    timeline: bool,
}

/// The data of a message without an event type, as `bramah watch --json` prints it.
#[derive(Serialize, JsonSchema)]
struct Event {
    revision: u64,
    path: String,
    /// `created`, `written`, `counts`, `deleted`, `acl-changed`, `acquired`, `wanted`, `released` or `lost`.
    event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<NodeKind>,
    /// The generation of the contents, the ACL names or the lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    generation: Option<u64>,
    #[serde(flatten)]
    counter: Option<CounterValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    shared: Option<bool>,
}

/// A place among the events of a watch: after `count` events of a revision. All replicas count alike.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    revision: u64,
    count: u64,
}

impl Position {
    /// After all events of the revision.
    fn after(revision: u64) -> Self {
        Self { revision, count: u64::MAX }
    }

    fn parse(id: &str) -> Option<Self> {
        match id.split_once('-') {
            Some((revision, count)) => Some(Self { revision: number(revision)?, count: number(count)? }),
            None => number(id).map(Self::after),
        }
    }

    /// The last revision whose events all come before this place.
    fn complete_revision(self) -> u64 {
        self.revision.saturating_sub(u64::from(self.count != u64::MAX))
    }

    fn id(self) -> String {
        match self.count {
            u64::MAX => self.revision.to_string(),
            count => format!("{}-{count}", self.revision),
        }
    }
}

/// An id, and the timeline in it, which is 0 if there is none.
pub(super) fn parse_id(id: &str) -> Option<(Position, u64)> {
    let Some((position, timeline)) = id.split_once('@') else { return Some((Position::parse(id)?, 0)) };
    let is_valid =
        timeline.len() == 16 && timeline.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    Some((Position::parse(position)?, u64::from_str_radix(timeline, 16).ok().filter(|_| is_valid)?))
}

struct Watch {
    call: Call,
    path: Path,
    extent: Extent,
    follower: Follower,
    begun: v1::WatchState,
    /// How far the follower has got, and how far the client. A client that resumes may be ahead.
    taken: Position,
    sent: Position,
    next_progress: Instant,
    shows_timeline: bool,
}

async fn begin(call: Call, options: WatchOptions, (): ()) -> Result<Watch> {
    call.permit_waiting()?;
    let path = call.node()?;
    let parse = |id: &str| if id.is_empty() { Some(None) } else { parse_id(id).map(Some) };
    let (last, timeline) = LAST_EVENT_ID.read(call.headers(), parse)?.flatten().unzip();
    let asked = last.or(options.after.map(Position::after));
    call.barrier().await?;
    let extent = if options.recursive { Extent::Subtree } else { Extent::Node };
    permit(&call, &path, extent)?;
    let of_locks = Kinds::LOCK_ACQUIRED | Kinds::LOCK_WANTED | Kinds::LOCK_RELEASED | Kinds::LOCK_LOST;
    let kinds = if options.locks { Kinds::OF_THE_NODE | of_locks } else { Kinds::OF_THE_NODE };
    let after = asked.map(Position::complete_revision);
    let interest = Interest { number: 1, path: path.clone(), subtree: options.recursive, kinds, after };
    let seen = asked.map(|position| position.revision);
    let is_lost = |(id, seen)| call.cell().read(|state| state.timelines().have_lost(id, seen));
    let went_back = watch_start::is_ahead(call.cell(), seen) || timeline.zip(seen).is_some_and(is_lost);
    let (follower, begun) = call.follow(interest, went_back)?;
    let taken = Position::after(begun.revision);
    let sent = asked.filter(|_| !begun.went_back).map_or(taken, |asked| asked.max(taken));
    let next_progress = Instant::now() + PROGRESS_EVERY;
    Ok(Watch {
        call,
        path,
        extent,
        follower,
        begun,
        taken,
        sent,
        next_progress,
        shows_timeline: options.timeline,
    })
}

fn permit(call: &Call, path: &Path, extent: Extent) -> Result<()> {
    call.cell().read(|state| call.check_owned(state, extent))?;
    Ok(call.cell().read(|state| state.permissions(call.principal()).read(path).map(drop))?)
}

impl Source for Watch {
    async fn next(&mut self) -> Result<String> {
        loop {
            let messages = tokio::select! {
                biased;
                problem = self.call.interruption() => return Err(problem),
                () = sleep_until(self.next_progress) => self.progress().await?,
                told = self.follower.next(EVENTS_AT_ONCE) => self.messages(&told),
            };
            if !messages.is_empty() {
                return Ok(messages);
            }
            tokio::task::yield_now().await;
        }
    }
}

impl Watch {
    async fn progress(&mut self) -> Result<String> {
        let call = &self.call;
        call.unless_interrupted(async { Ok(call.barrier().await?) }).await?;
        permit(&self.call, &self.path, self.extent)?;
        self.next_progress = Instant::now() + PROGRESS_EVERY;
        Ok(self.notice("progress", self.follower.seen()))
    }

    /// A message that says that the watch continues after this revision.
    fn notice(&mut self, name: &str, revision: u64) -> String {
        self.sent = self.sent.max(Position::after(revision));
        let mut data = json!({ "revision": self.sent.complete_revision() });
        // Only the first message says so.
        if std::mem::take(&mut self.begun.went_back) {
            data["went_back"] = true.into();
        }
        format!("event: {name}\nid: {}\ndata: {data}\n\n", self.call.cell().read(|state| self.id(state)))
    }

    /// The id of the last message. The state must not be older than that.
    fn id(&self, state: &State) -> String {
        match state.timelines().current() {
            timeline @ 1.. if self.shows_timeline => format!("{}@{timeline:016x}", self.sent.id()),
            _ => self.sent.id(),
        }
    }

    fn messages(&mut self, told: &Told) -> String {
        let state = self.call.cell().view();
        if self.call.identity.is_revoked_in(&state) {
            // The watch ends within a second, and must not tell what happened since.
            return String::new();
        }
        let permissions = state.permissions(self.call.principal());
        let mut text = String::new();
        for (index, (delivery, acl)) in
            told.events.iter().zip(self.follower.newest_acls(&told.events)).enumerate()
        {
            let revision = delivery.event.revision;
            let count = if revision == self.taken.revision { self.taken.count.saturating_add(1) } else { 1 };
            self.taken = Position { revision, count };
            if self.taken > self.sent
                && permissions.may_hear(&delivery.event, &acl)
                && let Some(event) = translate::event(&delivery.event, Vec::new())
            {
                let complete =
                    told.events.get(index + 1).map_or(told.revision, |next| next.event.revision - 1);
                self.sent = if complete >= revision { Position::after(revision) } else { self.taken };
                // Writing to a string cannot fail.
                let _ = writeln!(text, "id: {}\ndata: {}", self.id(&state), json_line(&Event::from(event)));
            }
        }
        text.extend(told.lagged.iter().map(|(_, revision)| self.notice("gap", *revision)));
        text
    }
}

impl From<v1::Event> for Event {
    fn from(event: v1::Event) -> Self {
        use v1::event::Kind;
        let kind = event.kind();
        Event {
            revision: event.revision,
            event: match kind {
                Kind::Created => "created",
                Kind::ContentsModified => "written",
                Kind::CounterChanged => "counts",
                Kind::Deleted => "deleted",
                Kind::AclChanged => "acl-changed",
                Kind::LockAcquired => "acquired",
                Kind::LockWanted => "wanted",
                Kind::LockReleased => "released",
                Kind::LockLost => "lost",
                Kind::Unspecified => "changed",
            },
            kind: (kind == Kind::Created).then(|| event.node().into()),
            generation: (event.generation > 0).then_some(event.generation),
            counter: (kind == Kind::CounterChanged).then(|| event.value.into()),
            session: (event.session > 0).then_some(event.session),
            shared: matches!(kind, Kind::LockAcquired | Kind::LockWanted).then_some(event.shared),
            path: event.path,
        }
    }
}

impl Output for Watch {
    fn into_response(mut self) -> Response {
        let first = self.notice(if self.begun.gap { "gap" } else { "ready" }, 0);
        event_stream::respond(first, self)
    }

    fn describe(schemas: &mut SchemaGenerator) -> Value {
        event_stream::describe::<Event>(schemas)
    }
}
