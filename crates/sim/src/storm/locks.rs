//! Applications that compete for locks, show their presence by ephemeral nodes, and move values in
//! transactions.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bramah_checkers::check::locks::Hold;
use bramah_client::{Client, Error, Handle, IncrementOptions, Lock, LockStatus, TxnOp};
use rand::RngExt;
use rand::rngs::StdRng;

use super::application::Application;
use super::observations::{LOCK_DELAY_MS, PAIR, lock, now_ns};

/// How long to wait for a lock.
const PATIENCE: Duration = Duration::from_secs(8);
/// How often a holder checks whether it still holds the lock.
const LOOK: Duration = Duration::from_millis(20);
/// Maximum duration of a hold, in such checks. The first lock is held for so long that its holder sometimes
/// dies.
const LOOKS: u32 = 20;
const LOOKS_AT_THE_FIRST: u32 = 150;

/// A counter that no call can change.
const NONSENSE: &str = "/nonsense";

/// Competes for locks until the end.
pub(super) async fn contend(application: Application, client: Client, who: String, mut random: StdRng) {
    while !application.stopping.load(Ordering::Relaxed) {
        pause(&application, &mut random).await;
        let key = random.random_range(0..super::observations::LOCKS);
        let mut request = client.lock(lock(key)).within(PATIENCE);
        if key == 0 {
            request = request.lock_delay(Duration::from_millis(LOCK_DELAY_MS));
        }
        if key == 1 && random.random_ratio(2, 3) {
            request = request.shared();
        }
        if let Ok(held) = request.await {
            let looks = random.random_range(0..if key == 0 { LOOKS_AT_THE_FIRST } else { LOOKS });
            hold(&application, &client, &who, held, looks, &mut random).await;
        }
    }
}

/// Works under a lock for a moment, and releases it.
pub(super) async fn hold(
    application: &Application,
    client: &Client,
    who: &str,
    held: Lock,
    looks: u32,
    random: &mut StdRng,
) {
    let from = now_ns();
    let sequencer = held.sequencer().clone();
    let name: Arc<str> = sequencer.path.as_str().into();
    let shown = (sequencer.instance, sequencer.generation);
    let mut until = from;
    for _ in 0..looks {
        if held.status() != LockStatus::Held {
            break;
        }
        until = now_ns();
        let fits = application.observations.write_guarded(&name, shown);
        // A certain holder must be the newest, because nobody can have acquired the lock since.
        if !fits && held.status() == LockStatus::Held {
            application
                .observations
                .report(format!("{who} holds {sequencer}, but a newer one was already seen"));
        }
        tokio::time::sleep(LOOK).await;
    }
    application.observations.record_hold(Hold {
        lock: name,
        who: who.to_owned(),
        sequencer: shown,
        shared: sequencer.shared,
        from,
        until,
    });
    if random.random_ratio(1, 8) {
        // The lock is released in the background.
        return drop(held);
    }
    if held.release().await.is_ok() && !sequencer.shared && random.random_ratio(1, 2) {
        // Guarantee L-4: the sequencer is no longer valid.
        if client.check_sequencer(&sequencer).await.is_ok() {
            application
                .observations
                .report(format!("{who} released {sequencer}, but it still counts as valid"));
        }
    }
}

/// Keeps an ephemeral node, and checks whether all others see it.
pub(super) async fn stay(application: Application, client: Client, mut random: StdRng) {
    let path = format!("/here-{}", application.incarnation);
    while !application.stopping.load(Ordering::Relaxed) {
        let Ok(here) = client.open(&*path).write().create().ephemeral().await else {
            pause(&application, &mut random).await;
            continue;
        };
        while !application.stopping.load(Ordering::Relaxed) {
            pause(&application, &mut random).await;
            if !is_healthy(&client, &here) {
                break;
            }
            let seen = client.stat(&*path).await;
            if matches!(seen, Err(Error::NotFound { .. })) && is_healthy(&client, &here) {
                application
                    .observations
                    .report(format!("{path} does not exist, although the session that has it open is alive"));
            }
        }
    }
}

/// Whether the session that opened the handle is certainly alive.
fn is_healthy(client: &Client, handle: &Handle) -> bool {
    let session = client.session();
    session.is_some_and(|now| now.session == handle.session() && !now.lease_left.is_zero())
}

/// Moves 1 from one of two counters to the other in a transaction. Some transactions fail in their last
/// operation.
pub(super) async fn transfer(application: Application, client: Client, mut random: StdRng) {
    while !application.stopping.load(Ordering::Relaxed) {
        pause(&application, &mut random).await;
        let mut operations = vec![TxnOp::increment(PAIR[0], 1), TxnOp::increment(PAIR[1], -1)];
        let fails = random.random_ratio(1, 4);
        if fails {
            operations.push(TxnOp::delete("/never-there"));
        }
        application.observations.record_attempt(PAIR[0]);
        match client.txn().then(operations).commit().await {
            Ok(_) if fails => {
                application.observations.report(
                    "a transaction was done, although one of its operations is impossible".to_owned(),
                );
            }
            Ok(_) => application.observations.record_outcome(PAIR[0], true),
            Err(error) if error.may_have_been_done() => {}
            Err(_) => application.observations.record_outcome(PAIR[0], false),
        }
        if fails {
            ask_for_nonsense(&application, &client).await;
        }
    }
}

/// Sends an invalid command, which is refused. What the state keeps of such a refusal depends on the rules,
/// so old and new programs must keep the same (docs/formats.md).
async fn ask_for_nonsense(application: &Application, client: &Client) {
    let options = IncrementOptions { create: true, floor: Some(1), ceiling: Some(0) };
    if let Ok(value) = client.counter(NONSENSE).add(1, options).await {
        application
            .observations
            .report(format!("no value is above 1 and below 0, but {NONSENSE} has the value {value}"));
    }
}

pub(super) async fn pause(application: &Application, random: &mut StdRng) {
    let think = application.think.as_micros() as u64;
    tokio::time::sleep(Duration::from_micros(random.random_range(0..=3 * think))).await;
}
