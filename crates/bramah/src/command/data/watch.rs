//! `bramah watch`: prints the changes of a node, or runs a command for each.

use bramah_client::{Change, Client, Event, EventKind, GapReason, WatchEvent};
use serde_json::{Value, json};

use crate::cli::{Shared, WatchArgs};
use crate::command::helpers::connect::long_client;
use crate::command::helpers::job;
use crate::command::helpers::job::{Job, Signals};
use crate::command::helpers::stores::note_consul_directory;
use crate::output::{Failure, Printer, put_counter, until_reader_is_gone};

const OF_THE_NODE: [EventKind; 5] = [
    EventKind::Created,
    EventKind::ContentsModified,
    EventKind::CounterChanged,
    EventKind::Deleted,
    EventKind::AclChanged,
];
const OF_THE_LOCK: [EventKind; 4] =
    [EventKind::LockAcquired, EventKind::LockWanted, EventKind::LockReleased, EventKind::LockLost];

/// Watches until `--count` is reached, or without end.
pub async fn run(shared: &Shared, args: WatchArgs) -> Result<(), Failure> {
    note_consul_directory(shared, &args.path);
    if !args.command_line.is_empty() {
        job::check(&args.command_line)?;
    }
    let mut signals = Signals::install()?;
    // On SIGINT and SIGTERM, the session ends properly, so that it does not have to expire.
    let Some(client) = signals.unless_asked_to_end(long_client(shared, "bramah watch")).await else {
        return Ok(());
    };
    let client = client?;
    let following = follow(shared, &args, &client, &mut signals);
    let done = match args.command_line.is_empty() {
        true => until_reader_is_gone(following).await,
        false => following.await,
    };
    client.close().await;
    done
}

async fn follow(
    shared: &Shared,
    args: &WatchArgs,
    client: &Client,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let mut request = client.watch(&args.path);
    if args.subtree {
        request = request.subtree();
    }
    if args.locks {
        request = request.kinds(OF_THE_NODE.into_iter().chain(OF_THE_LOCK));
    }
    if let Some(revision) = args.from {
        request = request.after_revision(revision);
    }
    let Some(watch) = signals.unless_asked_to_end(request.into_future()).await else { return Ok(()) };
    let mut watch = watch?;
    let mut told = 0;
    while args.count.is_none_or(|count| told < count) && !signals.asked_to_end() {
        let Some(event) = signals.unless_asked_to_end(watch.next()).await else { break };
        let event = event?;
        told += u64::from(matches!(event, WatchEvent::Happened(_)));
        let gap = watch.gap_reason().filter(|_| matches!(event, WatchEvent::Gap { .. }));
        if args.command_line.is_empty() {
            print(shared, &event, gap)?;
        } else if let Some(occasion) = occasion(&args.path, &event) {
            react(args, occasion, gap, signals).await?;
        }
    }
    Ok(())
}

fn print(shared: &Shared, event: &WatchEvent, gap: Option<GapReason>) -> Result<(), Failure> {
    let printer = Printer { json: shared.is_json() };
    match (event, gap) {
        (WatchEvent::Happened(event), _) => printer.answer(text(event), json(event)),
        (WatchEvent::Gap { resume }, Some(reason)) => {
            let text = format!(
                "{resume} gap: events up to this revision may be missing; read the current state again ({reason})"
            );
            printer.answer(text, json!({ "gap": true, "revision": resume, "reason": reason.name() }))
        }
        _ => Ok(()),
    }
}

/// What a command gets to know about an event: its path, its kind and its revision.
fn occasion<'a>(watched: &'a str, event: &'a WatchEvent) -> Option<(&'a str, &'static str, u64)> {
    match event {
        WatchEvent::Happened(event) => Some((event.path.as_str(), name(&event.change), event.revision)),
        WatchEvent::Gap { resume } => Some((watched, "gap", *resume)),
        _ => None,
    }
}

/// Runs the command for one event, and waits for it. Its result does not matter.
async fn react(
    args: &WatchArgs,
    (path, event, revision): (&str, &str, u64),
    gap: Option<GapReason>,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let environment = [
        ("BRAMAH_PATH", path.to_owned()),
        ("BRAMAH_EVENT", event.to_owned()),
        ("BRAMAH_REVISION", revision.to_string()),
        ("BRAMAH_GAP", gap.map_or("", GapReason::name).to_owned()),
    ];
    let job = Job {
        command_line: &args.command_line,
        environment: &environment,
        grace: args.grace,
        session: None,
        shutdown_delay: std::time::Duration::ZERO,
        is_reaction: true,
    };
    job.run(signals, std::future::pending(), std::future::ready(())).await.map(drop)
}

/// The name of each kind of change.
fn name(change: &Change) -> &'static str {
    match change {
        Change::Created { .. } => "created",
        Change::ContentsModified { .. } => "written",
        Change::CounterChanged { .. } => "counts",
        Change::Deleted => "deleted",
        Change::AclChanged { .. } => "acl-changed",
        Change::LockAcquired { .. } => "acquired",
        Change::LockWanted { .. } => "wanted",
        Change::LockReleased { .. } => "released",
        Change::LockLost { .. } => "lost",
        _ => "changed",
    }
}

fn text(event: &Event) -> String {
    let more = match &event.change {
        Change::Created { kind } => match kind {
            bramah_client::Kind::Directory => " (directory)".to_owned(),
            bramah_client::Kind::Counter => " (counter)".to_owned(),
            _ => " (file)".to_owned(),
        },
        Change::ContentsModified { generation } | Change::AclChanged { generation } => {
            format!(" (generation {generation})")
        }
        Change::CounterChanged { value } => format!(" {value}"),
        Change::LockAcquired { session, generation, shared, .. } => {
            let mode = if *shared { "shared, " } else { "" };
            format!(" by session {session} ({mode}generation {generation})")
        }
        Change::LockReleased { session, .. } | Change::LockLost { session, .. } => {
            format!(" by session {session}")
        }
        _ => String::new(),
    };
    format!("{} {} {}{more}", event.revision, name(&event.change), event.path)
}

fn json(event: &Event) -> Value {
    let mut value = json!({ "revision": event.revision, "path": event.path, "event": name(&event.change) });
    match &event.change {
        Change::Created { kind } => value["kind"] = json!(kind),
        Change::ContentsModified { generation } | Change::AclChanged { generation } => {
            value["generation"] = json!(generation);
        }
        Change::CounterChanged { value: counter } => put_counter(&mut value, "value", *counter),
        Change::LockAcquired { session, handle, generation, shared } => {
            value["session"] = json!(session);
            value["handle"] = json!(handle);
            value["generation"] = json!(generation);
            value["shared"] = json!(shared);
        }
        Change::LockReleased { session, handle } | Change::LockLost { session, handle } => {
            value["session"] = json!(session);
            value["handle"] = json!(handle);
        }
        Change::LockWanted { shared } => value["shared"] = json!(shared),
        _ => {}
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guarantee E-3: a gap is told to the command, too: what it keeps up to date would be out of date without a word.
    #[test]
    fn a_gap_is_an_occasion() {
        assert_eq!(occasion("/config", &WatchEvent::Gap { resume: 7 }), Some(("/config", "gap", 7)));
    }
}
