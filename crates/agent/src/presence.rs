//! Keeps the node in the catalog, and the results of its checks current (guarantee U-6).

use std::time::Duration;

use bramah_client::{Client, Code, Handle, SessionState};
use bramah_consul::agent_calls::presence_file;
use bramah_consul::problem::{Kind, Result, unavailable};
use bramah_consul::records::SERF_HEALTH;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::host::Host;
use crate::{agreement, membership};

/// The shortest time between two reports of checks, or two joins.
const TICK: Duration = Duration::from_millis(250);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The longest time after which the agent offers a refused service again. The pause doubles up to it.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);

/// Logs a failure once, however often it is repeated.
#[derive(Default)]
struct Trouble(Option<String>);

impl Trouble {
    async fn note(&mut self, what: &str, result: Result<()>) {
        let now = result.err().map(|problem| problem.text);
        if let Some(why) = now.as_ref().filter(|_| now != self.0) {
            tracing::warn!("cannot {what}, and keeps trying: {why}");
        }
        self.0 = now;
        sleep(if self.0.is_some() { RETRY_PAUSE } else { TICK }).await;
    }
}

/// Why the agent no longer follows its node.
enum Ended {
    /// The cell has lost the node or the agent's file, or lacks something that the host has.
    Outdated,
    /// Another host has taken the name.
    Replaced,
}

/// Returns only if the cell refuses the node at the start, or has given its name to another host.
pub(crate) async fn stay_present(host: &Host) -> Result<()> {
    let client = host.upstream.client.wait().await;
    // The file stays open while the next try opens it again.
    let held = parking_lot::Mutex::new(None::<Handle>);
    let joined = Notify::new();
    let registering = async {
        let mut trouble = Trouble::default();
        let mut pause = Duration::ZERO;
        loop {
            let _ = host.is_leaving.subscribe().wait_for(|is_leaving| !is_leaving).await;
            let registered = async {
                if host.remembered.lock().is_none() {
                    membership::check_datacenter(host).await?;
                }
                let handle = hold_file(host, client).await?;
                let session = handle.session();
                *held.lock() = Some(handle);
                let mut config = host.config.subscribe();
                membership::join(host).await?;
                let is_complete = host.refusals.lock().refused.is_empty();
                pause =
                    if is_complete { Duration::ZERO } else { (2 * pause).clamp(RETRY_PAUSE, REFUSED_PAUSE) };
                tokio::select! {
                    () = sleep(pause), if !is_complete => Ok(Ended::Outdated),
                    result = follow_node(host, &joined) => result,
                    _ = config.changed() => Ok(Ended::Outdated),
                    () = until_ended(client, session) => Ok(Ended::Outdated),
                }
            };
            match registered.await {
                Ok(Ended::Replaced) => {
                    return Err(Kind::Refused.because(format_args!(
                        "an agent with another data folder has taken the name {}; choose another with --node",
                        host.node
                    )));
                }
                Err(problem) if problem.kind == Kind::Refused && host.remembered.lock().is_none() => {
                    return Err(problem);
                }
                result => trouble.note("register the node", result.map(drop)).await,
            }
        }
    };
    let showing = async {
        let mut events = client.session_events();
        loop {
            let session =
                client.session().filter(|it| it.state == SessionState::Healthy).map(|it| it.session);
            let is_present = host.remembered.lock().is_some()
                && session.is_some()
                && session == held.lock().as_ref().map(Handle::session);
            if host
                .link
                .send_if_modified(|link| std::mem::replace(&mut link.is_present, is_present) != is_present)
            {
                match is_present {
                    true => tracing::info!("the agent has a session in the cell"),
                    false => tracing::warn!("the agent reaches no leader"),
                }
            }
            tokio::select! {
                Some(_) = events.next() => {}
                () = joined.notified() => {}
            }
        }
    };
    tokio::select! {
        result = registering => result,
        result = showing => result,
    }
}

/// The file exists while any session has it open, so a restart within the lease changes nothing.
async fn hold_file(host: &Host, client: &Client) -> Result<Handle> {
    let failed = |error: bramah_client::Error| match error.code() {
        Code::PermissionDenied | Code::Unauthenticated => Kind::Refused.because(error),
        _ => unavailable(error),
    };
    let own = host.address.wait().await;
    let opening = client.open(presence_file(&host.node)).read().write().create().parents().ephemeral();
    let handle = opening.contents(own.clone()).await.map_err(failed)?;
    match handle.contents().await.map_err(failed)?.contents {
        address if address == *own => Ok(handle),
        other => Err(unavailable(format_args!(
            "an agent at {} has the name {}; unless that one has just stopped, choose another with --node",
            String::from_utf8_lossy(&other),
            host.node
        ))),
    }
}

async fn until_ended(client: &Client, session: u64) {
    let mut events = client.session_events();
    while client.session().is_some_and(|it| it.session == session) {
        if events.next().await.is_none() {
            return;
        }
    }
}

/// Follows what is registered on the node, and keeps that as the host has it.
async fn follow_node(host: &Host, joined: &Notify) -> Result<Ended> {
    let host_id = host.ledger.as_ref().map(|ledger| ledger.lock().host_id.clone());
    let (mut found, mut index) = host.holdings("").await?;
    let history = found.as_ref().map(|holdings| holdings.history);
    loop {
        let Some(holdings) = found.filter(|it| Some(it.history) == history) else {
            return Ok(Ended::Outdated);
        };
        if holdings.cell.is_some() && host_id.as_ref().is_some_and(|own| *own != holdings.node.host_id) {
            return Ok(if holdings.node.host_id.is_empty() { Ended::Outdated } else { Ended::Replaced });
        }
        if !holdings.node.checks.get(SERF_HEALTH).is_some_and(|it| it.status.serves()) {
            return Ok(Ended::Outdated);
        }
        *host.remembered.lock() = Some(holdings.clone());
        joined.notify_one();
        host.keep_checks();
        agreement::agree(host, &holdings).await?;
        drop(holdings);
        (found, index) = tokio::select! {
            changed = host.holdings(&index) => changed?,
            () = host.until(|link| link.is_behind) => return Ok(Ended::Outdated),
        };
    }
}

pub(crate) async fn report_checks(host: &Host) {
    // Until then, the keeper does not know what the cell has.
    host.until(|link| link.is_present).await;
    let mut trouble = Trouble::default();
    loop {
        host.keeper.until_due().await;
        let stored = host.keeper.report(|findings| agreement::store_findings(host, findings)).await;
        trouble.note("store the results of checks", stored).await;
    }
}
