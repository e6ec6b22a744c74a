//! What happens to the locks of a session, as server-sent events. The stream does not renew the lease.

use std::time::Duration;

use bramah_cell::{Follower, Told};
use bramah_machine::internal::is_revoked;
use bramah_machine::{Change, Event, Refusal, SessionId, State};
use schemars::SchemaGenerator;
use serde_json::Value;
use tokio::time::timeout;

use super::event_stream::{self, EVENTS_AT_ONCE, Source};
use super::sessions::Claim;
use crate::call::Call;
use crate::problem::Result;
use crate::response::{Response, json_line};
use crate::route::{Empty, Output, Route};

/// A client that waits for a lock must soon notice a paused replica.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/session/events", begin)
            .urgent()
            .named("session_events", "Follow the grants and losses of a session's locks")
            .in_session(),
    ]
}

struct SessionEvents {
    call: Call,
    session: SessionId,
    follower: Follower,
}

async fn begin(call: Call, _: Empty, (): ()) -> Result<SessionEvents> {
    call.permit_waiting()?;
    let session = call.session().await?.id;
    let follower = call.cell().follow(session);
    call.barrier().await?;
    Ok(SessionEvents { call, session, follower })
}

fn notice(name: &str) -> String {
    format!("event: {name}\ndata: {{}}\n\n")
}

impl Source for SessionEvents {
    async fn next(&mut self) -> Result<String> {
        let told: Told = tokio::select! {
            biased;
            problem = self.call.interruption() => return Err(problem),
            told = timeout(PROGRESS_EVERY, self.follower.next(EVENTS_AT_ONCE)) => told.unwrap_or_default(),
        };
        let state = self.call.cell().view();
        let session = self.session;
        if state.session(session).is_none() || is_revoked(&state, session) {
            return Err(Refusal::SessionExpired { session }.into());
        }
        let messages = told.events.iter().filter_map(|delivery| self.message(&state, &delivery.event));
        let text: String = messages.chain(told.own_lagged.then(|| notice("gap"))).collect();
        Ok(if text.is_empty() { notice("progress") } else { text })
    }
}

impl SessionEvents {
    fn message(&self, state: &State, event: &Event) -> Option<String> {
        let who = event.change.handle()?;
        let claim = match state.handle(who.0, who.1) {
            Some(handle) => Claim::of(&self.call, state, who, handle),
            None => Claim { path: event.path.to_string(), owner: String::new(), sequencer: None },
        };
        let name = match event.change {
            Change::LockAcquired { .. } if claim.sequencer.is_some() => "granted",
            Change::LockLost { .. } | Change::HandleClosed { .. } => "lost",
            _ => return None,
        };
        Some(format!("event: {name}\ndata: {}\n", json_line(&claim)))
    }
}

impl Output for SessionEvents {
    fn into_response(self) -> Response {
        event_stream::respond(notice("ready"), self)
    }

    fn describe(schemas: &mut SchemaGenerator) -> Value {
        event_stream::describe::<Claim>(schemas)
    }
}
