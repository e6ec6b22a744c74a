//! `bramah session ls`: shows sessions and what they hold.

use bramah_client::{Client, Error, SessionEntry};
use serde_json::json;

use super::connect::client;
use super::lock::since;
use super::{PAGE, table};
use crate::cli::{SessionCommand, Shared};
use crate::numbers::with_separators;
use crate::output::{Failure, Printer};

/// Runs the command.
pub async fn run(shared: &Shared, command: SessionCommand) -> Result<(), Failure> {
    let SessionCommand::Ls = command;
    let client = client(shared).await?;
    let sessions = all_sessions(&client).await;
    client.close().await;
    let sessions = sessions?;
    let mut table = table::new(["session", "client", "principal", "handles", "holds", "waits", "for"]);
    for session in &sessions {
        table.add_row([
            session.session.to_string(),
            session.client.clone(),
            session.principal.clone(),
            with_separators(session.handles),
            with_separators(session.holding),
            with_separators(session.waiting),
            since(session.open_for_ms),
        ]);
    }
    Printer { json: shared.is_json() }.answer(table.trim_fmt(), json!({ "sessions": sessions }))
}

async fn all_sessions(client: &Client) -> Result<Vec<SessionEntry>, Error> {
    let mut sessions: Vec<SessionEntry> = Vec::new();
    loop {
        let after = sessions.last().map_or(0, |session| session.session);
        let page = client.session_page().after(after).limit(PAGE).await?;
        // An empty page that claims to have a successor would cause an endless loop.
        let last = !page.more || page.sessions.is_empty();
        sessions.extend(page.sessions);
        if last {
            return Ok(sessions);
        }
    }
}
