//! The calls that `bramah agent` makes for itself, and those that are about an agent.

use bramah_consul::agent_calls::{Holdings, Join};
use bramah_consul::fields::undecodable;
use bramah_consul::keeper::{Finding, Findings};
use bramah_consul::names;
use bramah_consul::problem::{Kind, Result, unsupported};
use bramah_consul::records::{Checks, Health, Service};
use bramah_dns::direct::{Reply, Responder, Transport};
use bramah_dns::internal::MAX_CONSUL_UDP_BYTES;
use bramah_machine::internal::consul::Rights;

use crate::answer::Answer;
use crate::blocking::Scene;
use crate::call::Call;
use crate::catalog::Instance;
use crate::draft::Draft;
use crate::failures::denied_file;
use crate::files::{self, node_path};

fn node_of(call: &Call) -> Result<&str> {
    let only_there =
        || unsupported(format_args!("/v1/{} at a replica, only at `bramah agent`", call.target.path));
    call.agent.as_deref().ok_or_else(only_there)
}

/// An agent reads its files again if this succeeds. A replica has none.
pub(super) async fn reload(call: &Call) -> Result<Answer> {
    call.permit_node(call.own_node()).await.map(|()| Answer::default())
}

pub(super) async fn leave(call: &Call) -> Result<Answer> {
    call.permit_node(node_of(call)?).await?;
    call.edit_own(&|draft| {
        draft.remove_node();
        Ok(())
    })
    .await
}

/// Removes the node of a dead agent.
pub(super) async fn force_leave(call: &Call) -> Result<Answer> {
    call.permit_node(call.name()).await?;
    let remove = |draft: &mut Draft<'_>| {
        if draft.host.agent_runs || !draft.node.as_ref().is_some_and(|node| node.has_agent) {
            return Err(Kind::Refused.because(format_args!("no failed agent has the name {:?}", call.name())));
        }
        draft.remove_node();
        Ok(())
    };
    call.edit(call.name(), &remove).await.map(|()| Answer::default())
}

pub(super) async fn join(call: &Call) -> Result<Answer> {
    let name = node_of(call)?;
    call.permit_node(name).await?;
    let join: Join = serde_json::from_slice(&call.body).map_err(undecodable)?;
    if join.remembered.is_none() {
        call.consul.repair(name, &doubt_if_dead).await?;
    }
    let history = call.consul.front.cell.read(|state| state.history().id);
    call.edit_own(&|draft| {
        if let Some(remembered) =
            join.remembered.as_ref().filter(|it| draft.node.is_none() || it.history != history)
        {
            bring_back(call, draft, remembered);
        }
        configure(draft, &join)
    })
    .await
}

/// Makes a node what its agent remembers. Services that the agent may not write stay as the cell has them.
fn bring_back(call: &Call, draft: &mut Draft<'_>, Holdings { node, services, .. }: &Holdings) {
    let rights = Rights { state: &call.consul.front.cell.view(), principal: &call.caller.identity.principal };
    let may_write =
        |service: &&Service| rights.may_write(&files::directory(&names::of_service(&service.name)));
    for service in draft.host.registered().map(|instance| &instance.service).filter(may_write) {
        *draft.service(&service.id) = None;
    }
    draft.node = Some(node.clone());
    for service in services.iter().filter(may_write) {
        *draft.service(&service.id) = Some(service.clone());
    }
}

/// After a host has been down, its services count as healthy only once their checks have passed again.
fn doubt_if_dead(draft: &mut Draft<'_>) {
    let Some(node) = draft.host.node().filter(|node| !node.is_alive()) else { return };
    let ids = node.checks.keys().chain(draft.host.claims.keys().map(|(id, _)| id));
    draft.apply(&ids.map(|id| (id.clone(), Finding::Result(Health::Critical, String::new()))).collect());
}

/// Makes a node agree with its configuration files, and leaves alone what was registered over HTTP.
fn configure(draft: &mut Draft<'_>, Join { address, meta, services, checks, .. }: &Join) -> Result<()> {
    let is_named = |id: &String| {
        checks.iter().any(|it| it.id == *id) || services.iter().any(|it| it.checks.contains_key(id))
    };
    let is_outdated = |checks: &Checks| {
        Vec::from_iter(checks.iter().filter(|it| it.1.is_from_file && !is_named(it.0)).map(|it| it.0.clone()))
    };
    let node = draft.settle(address);
    (node.has_agent, node.meta) = (true, meta.clone());
    let mut outdated = is_outdated(&node.checks);
    for service in draft.host.registered().map(|instance| &instance.service) {
        outdated.extend(is_outdated(&service.checks));
        if service.is_from_file && services.iter().all(|it| it.id != service.id) {
            *draft.service(&service.id) = None;
        }
    }
    outdated.iter().for_each(|id| drop(draft.remove_check(id)));
    for mut service in services.iter().cloned() {
        if let Some(known) = draft.service(&service.id).as_ref().filter(|_| service.enable_tag_override) {
            service.tags.clone_from(&known.tags);
        }
        draft.put_service(service, |_| true)?;
    }
    checks.iter().try_for_each(|it| draft.put_check(it.service.as_deref(), &it.id, it.check.clone()))
}

/// `null` if the node is not registered.
pub(super) fn holdings(Scene { call, catalog, rights, .. }: Scene<'_>) -> Result<Answer> {
    let name = node_of(call)?;
    if !rights.may_write(&node_path(name)) {
        return Err(denied_file(&node_path(name)));
    }
    let host = catalog.host(name).cloned().unwrap_or_default();
    let with_own_checks = |instance: &Instance| {
        let mut service = instance.service.clone();
        service
            .checks
            .retain(|id, _| host.owner(id).is_some_and(|owner| owner.file.path == instance.file.path));
        service
    };
    let services = host.registered().map(with_own_checks).collect();
    Ok(Answer::json(host.node().map(|node| Holdings {
        history: rights.state.history().id,
        node: node.clone(),
        services,
    })))
}

/// The right to the node is enough. A service that the agent may not write would otherwise seem healthy for ever.
pub(super) async fn findings(call: &Call) -> Result<Answer> {
    call.permit_node(node_of(call)?).await?;
    let findings: Findings = serde_json::from_slice(&call.body).map_err(undecodable)?;
    call.consul.store(call.own_node(), findings).await.map(|()| Answer::default())
}

pub(super) async fn dns(call: &Call) -> Result<Answer> {
    let transport = if call.target.has("tcp") { Transport::Tcp } else { Transport::Udp };
    let mut answer =
        vec![0; if transport == Transport::Tcp { u16::MAX.into() } else { MAX_CONSUL_UDP_BYTES }];
    match Responder::new().respond(&call.consul.dns, &call.body, transport, &mut answer) {
        Reply::Send(length) | Reply::Forward(length) => answer.truncate(length),
        Reply::Nothing => answer.clear(),
    }
    Ok(Answer { media_type: Some("application/dns-message"), body: answer.into(), ..Answer::default() })
}
