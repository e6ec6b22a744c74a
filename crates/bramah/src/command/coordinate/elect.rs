//! `bramah elect`: runs a command while this process leads, or shows the leader.

use bramah_client::{Client, Elected};
use serde_json::json;

use super::lock::{MAX_LOCK_DELAY, after};
use crate::cli::{ElectArgs, Shared};
use crate::command::helpers::connect::{client_for_lock, long_client};
use crate::command::helpers::holding::{explaining_wait, lost_or_in_jeopardy, wait_for_former_holders};
use crate::command::helpers::job;
use crate::command::helpers::job::{Job, Signals, asked_to_end};
use crate::output::{Failure, Printer, until_reader_is_gone};

/// Runs `bramah elect`.
pub async fn run(shared: &Shared, args: ElectArgs) -> Result<(), Failure> {
    if args.observe {
        let client = long_client(shared, "bramah elect").await?;
        let done = until_reader_is_gone(observe(shared, &client, &args)).await;
        client.close().await;
        return done;
    }
    let mut signals = Signals::install()?;
    let done = campaign(shared, &args, &mut signals).await;
    job::finish(&mut signals, done, shared.is_json(), args.failure_code)
}

async fn campaign(shared: &Shared, args: &ElectArgs, signals: &mut Signals) -> Result<(), Failure> {
    job::check(&args.command_line)?;
    let connecting = client_for_lock(shared, "bramah elect", &args.name, args.lease.unwrap_or_default());
    let client = signals.unless_asked_to_end(connecting).await.ok_or_else(asked_to_end)??;
    let done = lead(&client, args, signals).await;
    client.close().await;
    done
}

async fn lead(client: &Client, args: &ElectArgs, signals: &mut Signals) -> Result<(), Failure> {
    let value = args.value.clone().unwrap_or_else(|| {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        format!("{host}/{}", std::process::id())
    });
    let lock_delay = args.lock_delay.unwrap_or(args.grace).min(MAX_LOCK_DELAY);
    let election = client.election(&args.name).lock_delay(lock_delay);
    let campaign = async {
        let leadership = explaining_wait(client, &args.name, election.campaign(value)).await?;
        let held =
            wait_for_former_holders(client, &args.name, leadership.sequencer(), None, false, None).await?;
        Ok::<_, Failure>((leadership, held))
    };
    let (leadership, _held) = signals.unless_asked_to_end(campaign).await.ok_or_else(asked_to_end)??;
    let client = &client.session_for(&leadership.sequencer().path).await?;
    let environment = [
        ("BRAMAH_TERM", leadership.term().to_string()),
        ("BRAMAH_SEQUENCER", leadership.sequencer().to_string()),
    ];
    let job = Job {
        command_line: &args.command_line,
        environment: &environment,
        grace: args.grace,
        session: Some((client, lock_delay)),
        shutdown_delay: std::time::Duration::ZERO,
        is_reaction: false,
    };
    let lost = lost_or_in_jeopardy(client, || leadership.status(), leadership.lost());
    let ended = job.run(signals, lost, std::future::ready(())).await;
    // If this fails, leadership ends with the session.
    let _ = leadership.resign().await;
    after(ended?, &format!("leadership of {}", args.name))
}

async fn observe(shared: &Shared, client: &Client, args: &ElectArgs) -> Result<(), Failure> {
    let mut observer = client.election(&args.name).observe().await?;
    let mut lines = 0;
    while args.lines.is_none_or(|most| lines < most) {
        let leader = observer.next().await?;
        let (text, value) = match &leader {
            Some(leader) => shown(leader),
            None => ("there is no leader".to_owned(), json!({ "leader": null })),
        };
        Printer { json: shared.is_json() }.answer(text, value)?;
        lines += 1;
    }
    Ok(())
}

fn shown(leader: &Elected) -> (String, serde_json::Value) {
    let Elected { term, value, session, sequencer, .. } = leader;
    let value = String::from_utf8_lossy(value);
    let text = format!("{value} leads in term {term}");
    (text, json!({ "leader": value, "term": term, "session": session, "sequencer": sequencer }))
}
