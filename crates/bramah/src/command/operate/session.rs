//! `bramah session`: shows sessions and what they hold, and ends them.

use std::io::IsTerminal;
use std::time::Duration;

use bramah_client::{Client, Code, Error, OpenHandle, SessionDetails, SessionEntry};
use bramah_server::internal::consul::Uuid;
use bramah_server::internal::stores::SessionSummary;
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::cli::{SessionCommand, SessionName, Shared, StoreFlags};
use crate::command::helpers::connect::{builder, client, status_builder, status_of_all};
use crate::command::helpers::stores::holders;
use crate::command::helpers::stores::holders::{Sessions, beside_tree};
use crate::command::helpers::stores::{Api, Keys, Store};
use crate::command::helpers::{PAGE, table};
use crate::input;
use crate::numbers::{since, with_separators};
use crate::output::{Failure, Printer};

/// A client that is connected confirms the end of its session sooner than this.
const EXPLAIN_AFTER: Duration = Duration::from_secs(1);

/// Runs the command.
pub async fn run(shared: &Shared, command: SessionCommand) -> Result<(), Failure> {
    let printer = Printer { json: shared.is_json() };
    let (SessionName { session, flags }, ends) = match command {
        SessionCommand::Ls(flags) => return list(shared, &flags).await,
        SessionCommand::Show(name) => (name, false),
        SessionCommand::End(name) => (name, true),
    };
    let id = input::bare(&session).to_lowercase();
    let store = store_of(&id, flags.store());
    let (text, json) = match Keys::connect(shared, store, &flags.user).await? {
        None => {
            let number = input::number(&session).map_err(|why| {
                Failure::usage(format!("{session:?} is not the ID of a session: {why}"))
                    .with_next("for a lease of etcd, add --keys")
            })?;
            let (replica, details) = find(shared, number).await?;
            let details = if ends { end(shared, &replica, details).await? } else { details };
            (describe(&details), json!(details))
        }
        Some(keys) => {
            let found = find_in(&Api::connect(shared, &flags.user).await?, store, &id).await?;
            if ends {
                keys.end_session(&found.id).await?;
                eprintln!(
                    "warning: its holder was not waited for, and may go on working until it notices the loss"
                );
            }
            let heading = format!("{} {} {}", holders::noun(store), found.id, holders::client(&found));
            (
                format!("{}\n  holds {}", heading.trim_end(), holders::holdings(&found, usize::MAX)),
                json!(found),
            )
        }
    };
    printer.answer(if ends { format!("ended {text}") } else { text }, json)
}

/// An ID needs no flag if only one store can have it. The tree's are decimal.
fn store_of(id: &str, chosen: Store) -> Store {
    let is_lease = id.len() == 16
        && u64::from_str_radix(id, 16).is_ok()
        && (id.starts_with('0') || id.parse::<u64>().is_err());
    match chosen {
        Store::Tree if Uuid::parse(id).is_some() => Store::Consul,
        Store::Tree if is_lease => Store::Etcd,
        chosen => chosen,
    }
}

async fn find_in(api: &Api, store: Store, id: &str) -> Result<SessionSummary, Failure> {
    // The key of a lock has its lease without the zeros in front.
    let id = if store == Store::Etcd { format!("{id:0>16}") } else { id.to_owned() };
    let found = api.sessions(store, &id, 1).await?.into_iter().find(|session| session.id == id);
    found.ok_or_else(|| {
        Failure::not_found(format!(
            "there is no {} {id} that you may see; it may have ended",
            holders::noun(store)
        ))
    })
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
    let client = client.escape_debug();
    let open = since(details.open_for_ms);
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

async fn list(shared: &Shared, flags: &StoreFlags) -> Result<(), Failure> {
    let chosen = flags.store();
    let (mut text, mut json) = match chosen {
        Store::Tree => list_of_tree(shared).await?,
        Store::Etcd | Store::Consul => (String::new(), json!({})),
    };
    let api = Api::connect(shared, &flags.user).await;
    let sessions =
        Sessions::of(&api, &beside_tree(chosen), |api, store| api.sessions(store, "", usize::MAX)).await;
    let sessions = if chosen == Store::Tree { sessions } else { sessions.or_failure()? };
    sessions.report(&mut text, &mut json);
    Printer { json: shared.is_json() }.answer(text.trim_start(), json)
}

async fn list_of_tree(shared: &Shared) -> Result<(String, Value), Failure> {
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
    Ok((table.trim_fmt(), json!({ "sessions": sessions })))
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
