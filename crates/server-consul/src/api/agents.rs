//! The calls that `bramah agent` makes for itself, and those that are about an agent.

use std::sync::Arc;

use bramah_consul::agent_calls::{CellFacts, DnsPolicy, Holdings, Join};
use bramah_consul::answer::Answer;
use bramah_consul::changes::Change;
use bramah_consul::fields::undecodable;
use bramah_consul::keeper::{Finding, Findings};
use bramah_consul::names;
use bramah_consul::problem::{Kind, Result, invalid, unsupported};
use bramah_consul::records::{Checks, Health, Service};
use bramah_dns::direct::{Reply, Responder, Transport};
use bramah_dns::internal::{Asker, MAX_CONSUL_UDP_BYTES, respond_to};
use bramah_machine::internal::consul::{Operation, Rights, table};
use bramah_machine::{AclNames, Right, State};

use super::registering;
use crate::blocking::Scene;
use crate::call::Call;
use crate::catalog::Instance;
use crate::draft::Draft;
use crate::failures::denied_file;
use crate::files::{self, node_path};
use crate::writer::Caller;

fn node_of(call: &Call) -> Result<&str> {
    let only_there =
        || unsupported(format_args!("/v1/{} at a replica, only at `bramah agent`", call.target.path));
    call.agent.as_deref().ok_or_else(only_there)
}

/// An agent reads its files again if this succeeds. A replica has none.
pub(super) async fn reload(call: &Call) -> Result<Answer> {
    call.permit_node(call.own_node()).await.map(|()| Answer::default())
}

/// The right to the node is enough. An agent could otherwise not leave with the services of its host's programs.
pub(super) async fn leave(call: &Call) -> Result<Answer> {
    let name = node_of(call)?;
    call.permit_node(name).await?;
    call.consul.repair(name, &|draft| draft.remove_node()).await.map(|()| Answer::default())
}

/// Removes the node of an agent, even if its lease has not run out yet. One that still runs registers it again. As in Consul, the
/// name of the servers is accepted, and nothing happens.
pub(super) async fn force_leave(call: &Call) -> Result<Answer> {
    call.permit_node(call.name()).await?;
    let remove = |draft: &mut Draft<'_>| {
        match &draft.node {
            Some(node) if node.has_agent => draft.remove_node(),
            _ if call.consul.is_cell(call.name()) => {}
            _ => return Err(Kind::Refused.because(format_args!("no agent has the name {:?}", call.name()))),
        }
        Ok(())
    };
    call.edit(call.name(), &remove).await.map(|()| Answer::default())
}

pub(super) async fn join(call: &Arc<Call>) -> Result<Answer> {
    let name = node_of(call)?;
    call.permit_node(name).await?;
    let join: Join = serde_json::from_slice(&call.body).map_err(undecodable)?;
    call.consul.barrier(&call.caller).await?;
    let stored = call.consul.catalog().await?.host(name).and_then(|host| host.node().cloned());
    let has_id = !join.host_id.is_empty();
    let is_new_host =
        has_id && stored.as_ref().is_some_and(|it| !it.host_id.is_empty() && it.host_id != join.host_id);
    if is_new_host || join.has_rebooted {
        end_sessions(call).await?;
    }
    if is_new_host {
        // In one step, so that an agent of the old host that still runs sees that it is replaced, and not that its node is lost.
        let replace = |draft: &mut Draft<'_>| {
            draft.remove_node();
            let node = draft.settle(&join.address);
            node.has_agent = true;
            node.host_id.clone_from(&join.host_id);
        };
        call.consul.repair(name, &replace).await?;
    } else if stored.is_some_and(|node| join.has_rebooted || (join.remembered.is_none() && !node.is_alive()))
    {
        call.consul.repair(name, &doubt_checks).await?;
    }
    let history = call.consul.front.cell.read(|state| state.history().id);
    call.edit_own(&|draft| {
        let is_lost =
            |remembered: &&Holdings| !has_id && (draft.node.is_none() || remembered.history != history);
        if let Some(remembered) = join.remembered.as_ref().filter(is_lost) {
            bring_back(call, draft, remembered);
        }
        configure(draft, &join)
    })
    .await
}

/// Ends the sessions that depend on the health of the caller's node, because the programs that had them are gone.
async fn end_sessions(call: &Arc<Call>) -> Result<()> {
    let finding = call.long(|call, state| {
        let sessions = table(state).into_iter().flat_map(|table| table.sessions.iter());
        let ended = sessions.filter(|(_, it)| {
            it.terms.node.eq_ignore_ascii_case(call.own_node()) && it.terms.checks().next().is_some()
        });
        Ok(Vec::from_iter(ended.map(|(id, _)| id)))
    });
    for id in finding.await? {
        // It may have ended meanwhile.
        let _ = call.consul.write(&Caller::replica(), Operation::End(id)).await?;
    }
    Ok(())
}

pub(super) async fn change(call: &Call) -> Result<Answer> {
    node_of(call)?;
    registering::make(call, serde_json::from_slice(&call.body).map_err(undecodable)?).await
}

/// Removes what the host no longer has, although it may not know who has registered that.
pub(super) async fn prune(call: &Call) -> Result<Answer> {
    let name = node_of(call)?;
    call.permit_node(name).await?;
    let removals: Vec<Change> = serde_json::from_slice(&call.body).map_err(undecodable)?;
    if !removals.iter().all(|it| matches!(it, Change::RemoveService(_) | Change::RemoveCheck(_))) {
        return Err(invalid("this takes only removals"));
    }
    // What is unknown is gone already.
    let remove = |draft: &mut Draft<'_>| removals.iter().for_each(|removal| drop(draft.change(removal)));
    call.consul.repair(name, &remove).await.map(|()| Answer::default())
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
fn doubt_checks(draft: &mut Draft<'_>) {
    let Some(node) = draft.host.node() else { return };
    let ids = node.checks.keys().chain(draft.host.claims.keys().map(|(id, _)| id));
    draft.apply(&ids.map(|id| (id.clone(), Finding::Result(Health::Critical, String::new()))).collect());
}

/// Makes a node agree with its configuration files, and leaves alone what was registered over HTTP.
fn configure(
    draft: &mut Draft<'_>,
    Join { address, meta, services, checks, host_id, .. }: &Join,
) -> Result<()> {
    let is_named = |id: &String| {
        checks.iter().any(|it| it.id == *id) || services.iter().any(|it| it.checks.contains_key(id))
    };
    let is_outdated = |checks: &Checks| {
        Vec::from_iter(checks.iter().filter(|it| it.1.is_from_file && !is_named(it.0)).map(|it| it.0.clone()))
    };
    let node = draft.settle(address);
    node.has_agent = true;
    node.meta = meta.clone();
    node.host_id = host_id.clone();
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
        cell: Some(CellFacts {
            name: call.consul.front.cell.name().to_owned(),
            datacenter: call.consul.datacenter.to_string(),
            is_open: !rights.state.uses_acls() && !call.consul.front.authenticator.requires_identity(),
        }),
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
    let policy = DnsPolicy::of(&call.target)?;
    let is_listed_in = |name: &Arc<str>| {
        let acl = AclNames { read: Arc::clone(name), ..AclNames::default() };
        let may_read =
            |state: &State| state.permissions(&call.caller.identity.principal).may(&acl, Right::Read);
        call.target.has("as-caller") && call.consul.front.cell.read(may_read)
    };
    let asker = Asker {
        only_passing: policy.only_passing,
        ttl: &|service| policy.ttl(service),
        is_listed_in: &is_listed_in,
    };
    match respond_to(asker, &mut Responder::new(), &call.consul.dns, &call.body, transport, &mut answer) {
        Reply::Send(length) | Reply::Forward(length) => answer.truncate(length),
        Reply::Nothing => answer.clear(),
    }
    Ok(Answer { media_type: Some("application/dns-message"), body: answer.into(), ..Answer::default() })
}
