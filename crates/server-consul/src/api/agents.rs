//! The calls that `bramah agent` makes for itself, and those that are about an agent.

use std::sync::Arc;

use bramah_consul::agent_calls::{CellFacts, DnsPolicy, Holdings};
use bramah_consul::answer::Answer;
use bramah_consul::changes::Change;
use bramah_consul::fields::undecodable;
use bramah_consul::keeper::Findings;
use bramah_consul::problem::{Kind, Result, invalid, unsupported};
use bramah_dns::direct::{Reply, Responder, Transport};
use bramah_dns::internal::{Asker, MAX_CONSUL_UDP_BYTES, respond_to};
use bramah_machine::{AclNames, Right, State};

use super::registering;
use crate::blocking::Scene;
use crate::call::Call;
use crate::catalog::Instance;
use crate::draft::Draft;
use crate::failures::denied_file;
use crate::files::node_path;

pub(super) fn node_of(call: &Call) -> Result<&str> {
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
