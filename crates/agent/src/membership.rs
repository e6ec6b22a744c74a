//! Joins the cell with what the configuration files say, and leaves it.

use std::sync::Arc;

use bramah_consul::agent_calls::{Holdings, JOIN, Join, Joined};
use bramah_consul::problem::{Kind, Result, invalid, unavailable};
use bytes::Bytes;
use http::{Method, Request, Response};

use crate::config::Config;
use crate::host::Host;
use crate::upstream::Repeat;

/// Refuses a cell that serves another datacenter than the files name. The names in DNS would be others.
pub(crate) async fn check_datacenter(host: &Host) -> Result<()> {
    let Some(own) = host.config().datacenter.clone() else { return Ok(()) };
    let response = host.call(Method::GET, "catalog/datacenters", Bytes::new(), Repeat::Always).await?;
    match serde_json::from_slice::<[String; 1]>(response.body()).map_err(invalid)? {
        [served] if served.eq_ignore_ascii_case(&own) => Ok(()),
        [served] => Err(Kind::Refused.because(format_args!(
            "the files name the datacenter {own}, but the cell serves {served}; set `consul.datacenter` at the replicas, or use --ignore datacenter"
        ))),
    }
}

/// Registers the node with the present configuration.
pub(crate) async fn join(host: &Host) -> Result<()> {
    let _turn = host.turn.lock().await;
    join_with(host, &host.config()).await
}

async fn join_with(host: &Host, config: &Config) -> Result<()> {
    let Some(address) = host.address.get().filter(|_| !*host.is_leaving.borrow()) else {
        return Err(unavailable("the agent is not in the cell"));
    };
    host.read_token().await?;
    let remembered = host.remembered.lock().clone();
    let mut join =
        Join { address: address.clone(), remembered, accepts_part: true, ..config.definitions.join.clone() };
    let Some(ledger) = &host.ledger else { return send(host, &mut join).await };
    if let (Some(holdings), _) = host.holdings("").await?
        && holdings.node.host_id.is_empty()
    {
        ledger.lock().adopt(&holdings);
        // Once the node has the id, whatever the file lacks is removed from the cell.
        host.save().await?;
    }
    if host.cell().is_some() {
        // The cell then only wants to know that this is no new process. After an election, all agents of a fleet join at once.
        join.remembered = join.remembered.map(|_| Holdings::default());
    }
    join.host_id = ledger.lock().host_id.clone();
    join.has_rebooted = ledger.lock().has_rebooted();
    send(host, &mut join).await?;
    ledger.lock().note_join(&join);
    host.save().await
}

/// Leaves in `join` what the cell has registered. Each refusal is logged once, however often it is repeated.
async fn send(host: &Host, join: &mut Join) -> Result<()> {
    let body = serde_json::to_vec(join).map_err(invalid)?;
    let answer = host.call(Method::PUT, JOIN, body.into(), Repeat::Always).await?.into_body();
    let joined: Joined = if answer.is_empty() {
        // An older replica has registered everything with the agent's rights.
        join.tokens.clear();
        Joined::default()
    } else {
        serde_json::from_slice(&answer).map_err(invalid)?
    };
    join.reduce_to(&joined);
    let before = std::mem::replace(&mut *host.refusals.lock(), joined.clone());
    for (id, why) in
        joined.refused_tokens.iter().filter(|(id, why)| before.refused_tokens.get(*id) != Some(why))
    {
        tracing::warn!("the cell refuses the token of the service {id:?}, so the agent tries its own: {why}");
    }
    for (id, why) in joined.refused.iter().filter(|(id, why)| before.refused.get(*id) != Some(why)) {
        tracing::error!("cannot register the service {id:?}, and keeps trying: {why}");
    }
    for id in before.refused.keys().filter(|id| join.service_ids().contains(id)) {
        tracing::info!("registered the service {id:?}");
    }
    Ok(())
}

/// Reads the configuration files again. If they have a mistake, nothing changes.
pub(crate) async fn reload(host: &Host) -> Result<()> {
    let config = Arc::clone(&host.local).config().await.map_err(|why| Kind::Refused.because(why))?;
    let can_wait = host.cell().is_some();
    let joining = async {
        let turn = host.turn.lock().await;
        join_with(host, &config).await.map(|()| turn)
    };
    let turn = tokio::select! {
        biased;
        () = host.until(|link| !link.is_present), if can_wait => None,
        joined = joining => match joined {
            Err(problem) if can_wait && matches!(problem.kind, Kind::Unavailable { .. }) => None,
            joined => Some(joined?),
        },
    };
    // After a join, the ledger has what the cell has accepted of the files.
    if let Some(ledger) = host.ledger.as_ref().filter(|_| turn.is_none()) {
        ledger.lock().accepted.configure(&config.definitions.join);
    }
    // The node is registered again whenever this changes.
    host.config.send_replace(Arc::new(config));
    host.keep_checks();
    Ok(())
}

/// Sends an `agent/leave`, and stops the agent if the cell accepts that.
pub(crate) async fn leave(host: &Arc<Host>, request: Request<Bytes>) -> Result<Response<Bytes>> {
    let host = Arc::clone(host);
    // A task, so that it is completed even if its caller goes away.
    let leaving = tokio::spawn(async move {
        // The agent would otherwise register its node again.
        host.is_leaving.send_replace(true);
        let _turn = host.turn.lock().await;
        let response = host.upstream.send(request, Repeat::Always).await;
        match response.as_ref().is_ok_and(|response| response.status().is_success()) {
            true => host.stop.send_replace(true),
            false => host.is_leaving.send_replace(false),
        };
        response
    });
    leaving.await.map_err(unavailable)?
}
