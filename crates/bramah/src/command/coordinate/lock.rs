//! `bramah lock`: runs a command while it holds a lock, or shows locks.

use std::io::{IsTerminal, stderr};
use std::time::Duration;

use bramah_client::{Client, Error, JobTurn, Lock, LockPage, LockParty, Sequencer};
use serde_json::{Value, json};

use crate::cli::{LockArgs, LockCommand, Shared, StoreFlags};
use crate::command::helpers::connect::{client, client_for_lock};
use crate::command::helpers::holding::{
    checking_early, explaining_wait, lost_or_in_jeopardy, wait_for_former_holders, withheld,
};
use crate::command::helpers::job;
use crate::command::helpers::job::{Ended, Job, Launch, Signals, asked_to_end};
use crate::command::helpers::stores::holders::{Locks, beside_tree};
use crate::command::helpers::stores::{Api, Store, name_in, note_consul_directory};
use crate::command::helpers::{PAGE, table};
use crate::numbers::since;
use crate::output::{Exit, Failure, Printer};

/// Maximum lock-delay (guarantee L-5).
pub(crate) const MAX_LOCK_DELAY: Duration = Duration::from_secs(60);

/// Runs `bramah lock`.
pub async fn run(shared: &Shared, args: LockArgs) -> Result<(), Failure> {
    match (&args.command, &args.name) {
        (Some(LockCommand::Ls { below, flags }), _) => list(shared, below.as_deref(), flags).await,
        (None, Some(name)) => {
            let mut signals = Signals::install()?;
            let done = hold(shared, &args, name, &mut signals).await;
            job::finish(&mut signals, done, shared.is_json(), args.run.failure_code)
        }
        (None, None) => Err(Failure::usage(
            "the lock name is missing: give a node, such as /jobs/backup, or `ls` to show locks",
        )),
    }
}

async fn hold(shared: &Shared, args: &LockArgs, name: &str, signals: &mut Signals) -> Result<(), Failure> {
    job::check(&args.run.command_line)?;
    let connecting = client_for_lock(shared, "bramah lock", name, Duration::ZERO);
    let client = signals.unless_asked_to_end(connecting).await.ok_or_else(asked_to_end)??;
    // The supervisor starts during the wait, so that the next holder need not wait for that. An error shows later.
    let mut launch = job_of(&client, args, &[]).launch().ok();
    let done = match args.count {
        None => run_under_lock(&client, args, name, &mut launch, signals).await,
        Some(count) => run_under_permit(&client, args, name, count, &mut launch, signals).await,
    };
    client.close().await;
    if let Some(unused) = launch {
        unused.cancel().await;
    }
    done
}

async fn run_under_lock(
    client: &Client,
    args: &LockArgs,
    name: &str,
    launch: &mut Option<Launch>,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let mut request = client.lock(name).parents().lock_delay(lock_delay(args));
    if args.shared {
        request = request.shared();
    }
    if args.ephemeral {
        request = request.ephemeral();
    }
    let request = match args.wait {
        None => request,
        Some(Duration::ZERO) => request.at_once(),
        Some(wait) => request.within(wait),
    };
    let acquire = async {
        let (lock, cleared) = match args.once_per {
            Some(period) => (lock_of_turn(name, request.turn_in(period).await?), None),
            None => {
                let wait = explaining_wait(client, name, request.into_future());
                let (lock, cleared) = checking_early(client, name, wait).await;
                (Some(lock?), cleared)
            }
        };
        let Some(lock) = lock else { return Ok(None) };
        let ends_in_time = args.run.grace <= MAX_LOCK_DELAY;
        let held =
            wait_for_former_holders(client, name, lock.sequencer(), args.wait, ends_in_time, cleared).await?;
        Ok::<_, Failure>(Some((lock, held)))
    };
    let Some((lock, _held)) = signals.unless_asked_to_end(acquire).await.ok_or_else(asked_to_end)?? else {
        return Ok(());
    };
    let client = &client.session_for(&lock.sequencer().path).await?;
    let lost = lost_or_in_jeopardy(client, || lock.status(), lock.lost());
    let ended = run_holding(client, args, name, lock.sequencer(), launch.take(), lost, signals).await;
    if args.once_per.is_some() && lock.is_held() {
        lock.record_result(&result_of(&ended)).await;
    }
    // The end of the session releases the lock. Doing that first would be another log entry.
    client.clone().close().await;
    after(ended?, &format!("the lock {name}"))
}

/// Says why a periodic job does not run.
fn lock_of_turn(name: &str, turn: JobTurn) -> Option<Lock> {
    match turn {
        JobTurn::Run(lock) => return Some(*lock),
        JobTurn::Blocked(holder) => eprintln!(
            "not run: {name} is due, but an earlier run still holds the lock: {}, for {}",
            who(&holder),
            since(holder.for_ms)
        ),
        // cron would send this as a mail.
        _ if stderr().is_terminal() => eprintln!("not run: {name} has already started in this period"),
        _ => {}
    }
    None
}

fn result_of(ended: &Result<Ended, Failure>) -> String {
    match ended {
        Ok(Ended::Done(status)) if status.success() => "ok".to_owned(),
        Ok(Ended::Done(status)) => format!("failed: {status}"),
        Ok(Ended::Stopped(why)) => format!("stopped: {why}"),
        Err(failure) => format!("failed: {}", failure.message),
    }
}

async fn run_under_permit(
    client: &Client,
    args: &LockArgs,
    name: &str,
    count: usize,
    launch: &mut Option<Launch>,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let semaphore = client.semaphore(name, count)?.lock_delay(lock_delay(args));
    let acquire = async {
        let permit = match args.wait {
            None => Some(explaining_wait(client, name, semaphore.acquire()).await?),
            Some(Duration::ZERO) => semaphore.try_acquire().await?,
            Some(wait) => tokio::time::timeout(wait, semaphore.acquire()).await.ok().transpose()?,
        };
        let Some(permit) = permit else {
            return Err(Failure::refused(match withheld(client, name).await {
                Some(why) => format!("the permits of {name} are {why}"),
                None => format!("all {count} permits of {name} are in use; wait longer, or try again"),
            }));
        };
        let held = wait_for_former_holders(client, name, permit.sequencer(), args.wait, false, None).await?;
        Ok((permit, held))
    };
    let (permit, _held) = signals.unless_asked_to_end(acquire).await.ok_or_else(asked_to_end)??;
    let client = &client.session_for(&permit.sequencer().path).await?;
    let lost = lost_or_in_jeopardy(client, || permit.status(), permit.lost());
    let ended = run_holding(client, args, name, permit.sequencer(), launch.take(), lost, signals).await;
    // If this fails, the permit is released with the session.
    let _ = permit.release().await;
    after(ended?, &format!("the permit of {name}"))
}

async fn run_holding(
    client: &Client,
    args: &LockArgs,
    name: &str,
    sequencer: &Sequencer,
    launch: Option<Launch>,
    lost: impl Future<Output = String>,
    signals: &mut Signals,
) -> Result<Ended, Failure> {
    let environment = [("BRAMAH_LOCK", name.to_owned()), ("BRAMAH_SEQUENCER", sequencer.to_string())];
    job_of(client, args, &environment).run_from(launch, signals, lost, std::future::ready(())).await
}

fn job_of<'a>(client: &'a Client, args: &'a LockArgs, environment: &'a [(&'a str, String)]) -> Job<'a> {
    // With several permits, the lock-delay applies to the permit of a dead process, but not to the lock of the
    // directory: a client that locks the name without `--count` gets it as soon as the session has ended.
    let let_in_after =
        if args.count.is_some_and(|count| count > 1) { Duration::ZERO } else { lock_delay(args) };
    Job {
        command_line: &args.run.command_line,
        environment,
        grace: args.run.grace,
        session: Some((client, let_in_after)),
        shutdown_delay: Duration::ZERO,
        is_reaction: false,
    }
}

/// By default, the next holder waits for as long as the command of this one may take to end.
fn lock_delay(args: &LockArgs) -> Duration {
    args.lock_delay.unwrap_or(args.run.grace).min(MAX_LOCK_DELAY)
}

/// This process ends like its command, unless that was stopped.
pub(crate) fn after(ended: Ended, what: &str) -> Result<(), Failure> {
    match ended {
        Ended::Done(status) => job::exit_like(status),
        Ended::Stopped(why) => Err(Failure {
            exit: Exit::Refused,
            code: "lost".into(),
            message: format!("{what} was lost, and the command was stopped: {why}"),
            next: None,
        }),
    }
}

async fn list(shared: &Shared, below: Option<&str>, flags: &StoreFlags) -> Result<(), Failure> {
    let chosen = flags.store();
    let name = name_in(chosen, below)?;
    let ((mut text, mut json), prefix) = match chosen {
        Store::Tree => (list_of_tree(shared, &name).await?, (name == "/").then_some("")),
        Store::Etcd | Store::Consul => ((String::new(), json!({})), Some(&*name)),
    };
    if let Some(prefix) = prefix {
        let api = Api::connect(shared, &flags.user).await;
        let locks =
            Locks::of(&api, &beside_tree(chosen), |api, store| api.locks(store, prefix, usize::MAX)).await;
        let locks = if chosen == Store::Tree { locks } else { locks.or_failure()? };
        locks.report(&mut text, &mut json);
    }
    Printer { json: shared.is_json() }.answer(text.trim_start(), json)
}

async fn list_of_tree(shared: &Shared, below: &str) -> Result<(String, Value), Failure> {
    note_consul_directory(shared, below);
    let client = client(shared).await?;
    let locks = all_locks(&client, below).await;
    client.close().await;
    let LockPage { locks, withheld, .. } = locks?;
    let mut table = table::new(["lock", "mode", "place", "client", "for"]);
    for lock in &locks {
        let mode = |shared: bool| if shared { "shared" } else { "exclusive" };
        let mut row = |party: &LockParty, mode: &str, place: &str| {
            let cells = [lock.path.clone(), mode.into(), place.into(), who(party), since(party.for_ms)];
            table.add_row(cells);
        };
        lock.holders.iter().for_each(|party| row(party, mode(lock.shared), "holds"));
        lock.waiters.iter().for_each(|party| row(party, mode(party.shared), "waits"));
        let unnamed = lock.waiter_count.saturating_sub(lock.waiters.len() as u64);
        if unnamed > 0 {
            let more = format!("and {unnamed} more");
            table.add_row([lock.path.clone(), String::new(), "wait".into(), more, String::new()]);
        }
        // The lines below the table say for how long a lock is withheld.
        let (place, left) = match lock.delay_left_ms {
            _ if !lock.withheld.is_empty() && lock.holders.is_empty() => ("withheld", String::new()),
            left @ 1.. if lock.withheld.is_empty() => ("lock-delay", since(left)),
            _ => continue,
        };
        table.add_row([lock.path.clone(), String::new(), place.into(), String::new(), left]);
    }
    let mut text = table.trim_fmt();
    for it in &withheld {
        text += &match it.keys {
            true => format!("\netcd's locks with the prefix {:?} are {}", it.scope, it.message),
            false => format!("\nthe locks in {} are {}", it.scope, it.message),
        };
    }
    Ok((text, json!({ "locks": locks, "withheld": withheld })))
}

async fn all_locks(client: &Client, below: &str) -> Result<LockPage, Error> {
    let mut locks = Vec::new();
    loop {
        let after = locks.last().map(|lock: &bramah_client::LockInfo| lock.path.clone()).unwrap_or_default();
        let mut page = client.lock_page().below(below).after(after).limit(PAGE).await?;
        // An empty page that claims to have a successor would cause an endless loop.
        let last = !page.more || page.locks.is_empty();
        locks.append(&mut page.locks);
        if last {
            page.locks = locks;
            return Ok(page);
        }
    }
}

fn who(party: &LockParty) -> String {
    let principal = if party.principal.is_empty() { String::new() } else { format!(", {}", party.principal) };
    format!("{} (session {}{principal})", party.client, party.session)
}
