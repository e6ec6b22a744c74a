//! `bramah session`: shows sessions and what they hold, and ends them.

use std::io::IsTerminal;
use std::time::Duration;

use bramah_client::{Client, Code, Error, OpenHandle, SessionDetails, SessionEntry};
use futures_util::future::join_all;
use serde_json::json;

use super::connect::{builder, client, status_builder, status_of_all};
use super::lock::since;
use super::{PAGE, table};
use crate::cli::{SessionCommand, Shared};
use crate::numbers::with_separators;
use crate::output::{Failure, Printer};

/// A client that is connected confirms the end of its session sooner than this.
const EXPLAIN_AFTER: Duration = Duration::from_secs(1);

/// Runs the command.
pub async fn run(shared: &Shared, command: SessionCommand) -> Result<(), Failure> {
    let printer = Printer { json: shared.is_json() };
    match command {
        SessionCommand::Ls => list(shared).await,
        SessionCommand::Show { session } => {
            let (_, details) = find(shared, session).await?;
            printer.answer(describe(&details), json!(details))
        }
        SessionCommand::End { session } => {
            let (replica, details) = find(shared, session).await?;
            let details = end(shared, &replica, details).await?;
            printer.answer(format!("ended {}", describe(&details)), json!(details))
        }
    }
}

async fn end(shared: &Shared, replica: &str, details: SessionDetails) -> Result<SessionDetails, Error> {
    let session = details.session;
    let mut ending = std::pin::pin!(end_at_any(shared, replica, details));
    if let Ok(ended) = tokio::time::timeout(EXPLAIN_AFTER, &mut ending).await {
        return ended;
    }
    if std::io::stderr().is_terminal() {
        eprintln!(
            "waiting until the client of session {session} has given up its locks, or its lease has run out \
             (at most 60 s)"
        );
    }
    ending.await
}

/// A replica may fail during the long wait. The others then continue it, because ending a session twice does no harm.
async fn end_at_any(shared: &Shared, first: &str, details: SessionDetails) -> Result<SessionDetails, Error> {
    let builder = builder(shared, "");
    let ended = builder.end_session(first, details.session).await;
    if ended.as_ref().is_err_and(|error| error.code() == Code::Unavailable) {
        for other in shared.addresses.iter().filter(|address| *address != first) {
            if let Ok(_) | Err(Error::NotFound { .. }) = builder.end_session(other, details.session).await {
                return Ok(details);
            }
        }
    }
    ended
}

/// Asks all replicas, because only that of its client knows where the client is. Also returns the one that has answered.
async fn find(shared: &Shared, session: u64) -> Result<(String, SessionDetails), Failure> {
    let replies = status_of_all(&status_builder(shared), &shared.addresses, false, shared.timeout / 4).await;
    let mut replicas: Vec<_> =
        replies.into_iter().filter(|(_, reply)| reply.is_ok()).map(|(address, _)| address).collect();
    if replicas.is_empty() {
        replicas.clone_from(&shared.addresses);
    }
    let builder = builder(shared, "");
    let answers = join_all(replicas.iter().map(|replica| builder.show_session(replica, session))).await;
    let best = replicas.into_iter().zip(answers).max_by_key(|(_, answer)| match answer {
        Ok(details) => (true, details.connected, details.address.is_some()),
        Err(error) => (false, error.code() == Code::NotFound, error.code() != Code::Unavailable),
    });
    let (replica, answer) = best.ok_or_else(|| Failure::usage("give the address of a replica"))?;
    Ok((replica, answer?))
}

fn describe(details: &SessionDetails) -> String {
    let SessionDetails { session, client, principal, address, handles, .. } = details;
    let principal = if principal.is_empty() { "anonymous" } else { principal };
    let from = address.as_ref().map(|address| format!(" at {address}")).unwrap_or_default();
    let (client, open) = (client.escape_debug(), since(details.open_for_ms));
    let mut lines = vec![format!("session {session} of {client} ({principal}){from}, open for {open}")];
    lines.extend(details.revoked.then(|| "  was ended, and waits for its client or its lease".to_owned()));
    lines.extend(handles.iter().map(|OpenHandle { path, holding, waiting, ephemeral, .. }| {
        let verb = match (holding, waiting) {
            (true, _) => "holds",
            (_, true) => "waits for",
            _ => "has open",
        };
        format!("  {verb} {path}{}", if *ephemeral { " (ephemeral)" } else { "" })
    }));
    lines.extend(details.more.then(|| "  and more".to_owned()));
    lines.join("\n")
}

async fn list(shared: &Shared) -> Result<(), Failure> {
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
