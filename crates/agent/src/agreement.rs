//! Makes the cell agree with the ledger (guarantee U-7).

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bramah_consul::agent_calls::{CHANGE, FINDINGS, Holdings, PRUNE};
use bramah_consul::changes::Change;
use bramah_consul::keeper::{Finding, Findings};
use bramah_consul::problem::{Result, invalid, unavailable};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::entries::{Entries, Owned, Owner};
use crate::host::{Host, Link};
use crate::ledger::Ledger;
use crate::outage;
use crate::upstream::Repeat;

/// If the cell takes longer for a change, that waits in the ledger. An election takes less.
const PATIENCE: Duration = Duration::from_secs(3);

/// Makes the change that a program has requested, in the cell and in the ledger.
pub(crate) async fn change(
    host: &Host,
    ledger: &Mutex<Ledger>,
    change: Owned<Change>,
    request: Request<Bytes>,
) -> Result<Response<Bytes>> {
    let can_wait = host.cell().is_some();
    let turn = tokio::select! {
        biased;
        () = host.until(Link::is_cut_off), if can_wait => None,
        turn = host.turn.lock() => Some(turn),
    };
    let patience = async {
        sleep(PATIENCE).await;
        if outage::permit(host, &ledger.lock(), &change).is_err() {
            std::future::pending::<()>().await;
        }
    };
    // A change must not overtake those that wait.
    let may_send = turn.is_some() && ledger.lock().pending.is_empty();
    let answered = tokio::select! {
        biased;
        () = std::future::ready(()), if !may_send => None,
        answered = host.upstream.send(request, Repeat::Always) => Some(answered).filter(|it| it.is_ok() || !can_wait),
        () = patience => None,
    };
    let response = match answered.transpose()? {
        None => outage::defer(host, &mut ledger.lock(), change).map(|()| Response::default())?,
        Some(response) if response.status().is_success() => {
            // It fails for what came through `catalog/register`, which is not the host's.
            let _ = ledger.lock().accepted.apply(&change);
            response
        }
        // The agent would otherwise restore what somebody has just removed from the catalog.
        Some(response) if response.status() == StatusCode::NOT_FOUND && is_removal(&change.value) => {
            let mut ledger = ledger.lock();
            let is_removed =
                outage::permit(host, &ledger, &change).and_then(|()| ledger.accepted.apply(&change)).is_ok();
            if is_removed { Response::default() } else { response }
        }
        Some(refusal) => return Ok(refusal),
    };
    drop(turn);
    host.keep_checks();
    host.save().await.map(|()| response)
}

fn is_removal(change: &Change) -> bool {
    matches!(change, Change::RemoveService(_) | Change::RemoveCheck(_))
}

/// Stores what the keeper has found. A service that it removes must leave the ledger too, or it would come back.
pub(crate) async fn store_findings(host: &Host, findings: Findings) -> Result<()> {
    let expired =
        Vec::from_iter(findings.iter().filter(|(_, it)| **it == Finding::Deregister).map(|(id, _)| id));
    let Some(ledger) = host.ledger.as_ref().filter(|_| !expired.is_empty()) else {
        return host.put(FINDINGS, &findings).await;
    };
    let _turn = host.turn.lock().await;
    host.put(FINDINGS, &findings).await?;
    for id in expired {
        let accepted = &mut ledger.lock().accepted;
        if let Some(service) = accepted.checks.get(id).and_then(|check| check.value.service.clone()) {
            let _ = accepted.apply(&Owned { owner: Owner::Agent, value: Change::RemoveService(service) });
        }
    }
    host.save().await
}

/// Sends what waits, restores what the node lacks, and removes what the host no longer has.
pub(crate) async fn agree(host: &Host, holdings: &Holdings) -> Result<()> {
    let Some(ledger) = &host.ledger else { return Ok(()) };
    let differs = |holdings: &Holdings| {
        holdings.cell.is_some() && !ledger.lock().accepted.differences(&Entries::of(holdings)).is_empty()
    };
    if holdings.cell.is_some() && holdings.cell != host.cell() {
        ledger.lock().cell.clone_from(&holdings.cell);
        host.save().await?;
    }
    let failures = std::mem::take(&mut ledger.lock().failures);
    for (id, status) in &failures {
        if host.keeper.latest(id).is_some_and(|(known, _)| known < *status) {
            host.keeper.observe(id, (*status, String::new()));
        }
    }
    if !failures.is_empty() {
        host.save().await?;
    }
    if differs(holdings) {
        restore(host, ledger).await?;
    }
    loop {
        let _turn = take_turn(host).await?;
        let next = {
            let ledger = ledger.lock();
            if ledger.pending.is_empty() {
                host.link.send_if_modified(|link| std::mem::take(&mut link.is_behind));
            }
            ledger.pending.front().cloned()
        };
        let Some(change) = next else { return Ok(()) };
        let response = send(host, &change).await?;
        let is_done = response.status().is_success()
            || (response.status() == StatusCode::NOT_FOUND && is_removal(&change.value));
        if !is_done {
            host.dropped.fetch_add(1, Relaxed);
            tracing::error!(
                "the cell refuses {}, which has waited and is now dropped: {}",
                change.value,
                reason(&response)
            );
        }
        ledger.lock().settle_first(is_done);
        host.keep_checks();
        host.save().await?;
    }
}

async fn take_turn(host: &Host) -> Result<tokio::sync::MutexGuard<'_, ()>> {
    let turn = host.turn.lock().await;
    if *host.is_leaving.borrow() { Err(unavailable("the agent is leaving")) } else { Ok(turn) }
}

async fn restore(host: &Host, ledger: &Mutex<Ledger>) -> Result<()> {
    let _turn = take_turn(host).await?;
    // What the caller has seen may be older than the last change.
    let (Some(holdings), _) = host.holdings("").await? else {
        return Err(unavailable("the cell has lost the node"));
    };
    let differences = ledger.lock().accepted.differences(&Entries::of(&holdings));
    if !differences.removals.is_empty() {
        host.put(PRUNE, &differences.removals).await?;
    }
    for change in differences.missing {
        let response = send(host, &change).await?;
        match response.status() {
            status if status.is_success() => tracing::info!("restored {}", change.value),
            // A full quota may have room later.
            status if status.is_server_error() => {
                tracing::warn!("cannot restore {} yet: {}", change.value, reason(&response))
            }
            _ => {
                tracing::error!(
                    "the cell refuses to restore {}, which is now dropped: {}",
                    change.value,
                    reason(&response)
                );
                host.dropped.fetch_add(1, Relaxed);
                ledger.lock().accepted.forget(&change.value);
            }
        }
    }
    host.save().await
}

/// Fails if the cell has not decided on the change.
async fn send(host: &Host, Owned { owner, value }: &Owned<Change>) -> Result<Response<Bytes>> {
    let body = serde_json::to_vec(value).map_err(invalid)?;
    let request = host.request(owner, Method::PUT, &format!("/v1/{CHANGE}"), body.into())?;
    match host.upstream.send(request, Repeat::Always).await? {
        busy if busy.status() == StatusCode::TOO_MANY_REQUESTS => Err(unavailable(reason(&busy))),
        response => Ok(response),
    }
}

fn reason(response: &Response<Bytes>) -> String {
    String::from_utf8_lossy(response.body()).into_owned()
}
