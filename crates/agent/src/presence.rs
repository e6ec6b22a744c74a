//! Keeps the node in the catalog, and the results of its checks current (guarantee U-6).

use std::time::Duration;

use bramah_client::{Client, Code, Handle, SessionState};
use bramah_consul::agent_calls::{FINDINGS, HOLDINGS, Holdings, presence_file};
use bramah_consul::problem::{Kind, Result, invalid, unavailable};
use bramah_consul::records::SERF_HEALTH;
use bramah_consul::request::{INDEX, WAIT};
use bytes::Bytes;
use http::Method;
use tokio::time::sleep;

use crate::host::Host;
use crate::upstream::Repeat;

/// How often the deadlines of the checks are examined.
const TICK: Duration = Duration::from_millis(250);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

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

/// Returns only if the cell refuses the node at the start.
pub(crate) async fn stay_present(host: &Host, client: &Client) -> Result<()> {
    // The file stays open while the next try opens it again.
    let (held, mut trouble) = (parking_lot::Mutex::new(None::<Handle>), Trouble::default());
    let registering = async {
        loop {
            let _ = host.is_leaving.subscribe().wait_for(|is_leaving| !is_leaving).await;
            let registered = async {
                let handle = hold_file(host, client).await?;
                let session = handle.session();
                *held.lock() = Some(handle);
                host.join().await?;
                tokio::select! {
                    result = follow_node(host) => result,
                    () = until_ended(client, session) => Ok(()),
                }
            };
            match registered.await {
                Err(problem) if problem.kind == Kind::Refused && host.remembered.lock().is_none() => {
                    return Err(problem);
                }
                result => trouble.note("register the node", result).await,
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
            if host.is_present.send_if_modified(|known| std::mem::replace(known, is_present) != is_present) {
                match is_present {
                    true => tracing::info!("the agent has a session in the cell"),
                    false => tracing::warn!("the agent reaches no leader, so only stale queries can succeed"),
                }
            }
            let _ = tokio::time::timeout(TICK, events.next()).await;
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
    let opening = client.open(presence_file(&host.node)).read().write().create().parents().ephemeral();
    let handle = opening.contents(host.address.clone()).await.map_err(failed)?;
    match handle.contents().await.map_err(failed)?.contents {
        address if address == host.address => Ok(handle),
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
        let _ = tokio::time::timeout(RETRY_PAUSE, events.next()).await;
    }
}

/// Follows what is registered on the node. Returns when the cell has lost the node or the agent's file.
async fn follow_node(host: &Host) -> Result<()> {
    let mut index = String::new();
    loop {
        let response = host
            .call(Method::GET, &format!("{HOLDINGS}?index={index}"), Bytes::new(), Repeat::Waiting(WAIT.0))
            .await?;
        let holdings: Option<Holdings> = serde_json::from_slice(response.body()).map_err(invalid)?;
        let history = host.remembered.lock().as_ref().filter(|_| !index.is_empty()).map(|it| it.history);
        let is_intact = |it: &Holdings| {
            history.is_none_or(|history| history == it.history)
                && it.node.checks.get(SERF_HEALTH).is_some_and(|it| it.status.serves())
        };
        let Some(holdings) = holdings.filter(is_intact) else { return Ok(()) };
        *host.remembered.lock() = Some(holdings);
        host.keep_checks();
        index = response
            .headers()
            .get(INDEX)
            .and_then(|index| index.to_str().ok())
            .ok_or_else(|| invalid("no index"))?
            .to_owned();
    }
}

pub(crate) async fn report_checks(host: &Host) {
    let mut trouble = Trouble::default();
    loop {
        trouble
            .note(
                "store the results of checks",
                host.keeper.report(|findings| host.put(FINDINGS, findings)).await,
            )
            .await;
    }
}
