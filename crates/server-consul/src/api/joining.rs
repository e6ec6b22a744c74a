//! Registers the node of an agent with what its configuration files say.

use std::sync::Arc;

use bramah_consul::agent_calls::{Holdings, Join, Joined};
use bramah_consul::answer::Answer;
use bramah_consul::fields::undecodable;
use bramah_consul::keeper::Finding;
use bramah_consul::names;
use bramah_consul::problem::{Kind, Problem, Result};
use bramah_consul::records::{Checks, Health, Service};
use bramah_machine::State;
use bramah_machine::internal::consul::{Operation, Rights, table};
use bramah_server_front::identity::authenticator::Identity;

use super::agents::node_of;
use crate::call::Call;
use crate::draft::Draft;
use crate::writer::Caller;
use crate::{failures, files};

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
    let restore = |draft: &mut Draft<'_>| {
        let is_lost =
            |remembered: &&Holdings| !has_id && (draft.node.is_none() || remembered.history != history);
        if let Some(remembered) = join.remembered.as_ref().filter(is_lost) {
            bring_back(call, draft, remembered);
        }
    };
    if join.tokens.is_empty() {
        let at_once = |draft: &mut Draft<'_>| {
            restore(draft);
            remove_outdated(draft, &join);
            put_node(draft, &join)?;
            join.service_ids().into_iter().try_for_each(|id| put_service(draft, &join, id))
        };
        match refusal(call.edit(name, &at_once).await)? {
            None => return Ok(Answer::json(Joined::default())),
            Some(problem) if !join.accepts_part => return Err(problem),
            Some(_) => {}
        }
    }
    let node = |draft: &mut Draft<'_>| {
        restore(draft);
        put_node(draft, &join)
    };
    call.edit(name, &node).await?;
    // The right to the node is enough for this, because the token of a service has gone with its file.
    call.consul.repair(name, &|draft| remove_outdated(draft, &join)).await?;
    one_by_one(call, &join).await.map(Answer::json)
}

/// Registers each service with its own token or else the agent's rights, so that a refusal of one stops no other.
async fn one_by_one(call: &Call, join: &Join) -> Result<Joined> {
    let front = &call.consul.front;
    let mut joined = Joined::default();
    for id in join.service_ids() {
        let put = async |caller: &Caller| {
            let edited =
                call.consul.edit(caller, call.own_node(), &|draft| put_service(draft, join, id)).await;
            let explained = |problem| failures::explained(front, &caller.identity.principal, problem).text;
            Ok::<_, Problem>(refusal(edited)?.map(explained))
        };
        if let Some(token) = join.tokens.get(id) {
            let refused = match front.authenticator.identify(Some(token), &Ok(Identity::anonymous())) {
                Ok(identity) => put(&Caller { identity, address: call.caller.address }).await?,
                Err(failure) => Some(failure.message),
            };
            let Some(why) = refused else { continue };
            // A cell without ACLs ignores the tokens of Consul that old configurations have.
            joined.refused_tokens.extend(front.cell.read(State::uses_acls).then(|| (id.clone(), why)));
        }
        joined.refused.extend(put(&call.caller).await?.map(|why| (id.clone(), why)));
    }
    Ok(joined)
}

/// Why the cell has refused an edit. It is an error only if the cell has not decided.
fn refusal(edited: Result<()>) -> Result<Option<Problem>> {
    match edited {
        Err(problem) if matches!(problem.kind, Kind::Unavailable { .. } | Kind::Overloaded) => Err(problem),
        edited => Ok(edited.err()),
    }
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

/// The checks that came from a file which no longer has them.
fn outdated(stored: &Checks, Join { services, checks, .. }: &Join) -> Vec<String> {
    let is_named = |id: &String| {
        checks.iter().any(|it| it.id == *id) || services.iter().any(|it| it.checks.contains_key(id))
    };
    Vec::from_iter(stored.iter().filter(|it| it.1.is_from_file && !is_named(it.0)).map(|it| it.0.clone()))
}

/// Removes the services that the files no longer have, and leaves alone what was registered over HTTP.
fn remove_outdated(draft: &mut Draft<'_>, join: &Join) {
    let named = join.service_ids();
    for service in draft.host.registered().map(|instance| &instance.service) {
        if service.is_from_file && join.services.iter().all(|it| it.id != service.id) {
            *draft.service(&service.id) = None;
        } else if !named.contains(&service.id) {
            outdated(&service.checks, join).iter().for_each(|id| drop(draft.remove_check(id)));
        }
    }
}

/// Makes the node itself agree with the files.
fn put_node(draft: &mut Draft<'_>, join: &Join) -> Result<()> {
    let node = draft.settle(&join.address);
    node.has_agent = true;
    node.meta = join.meta.clone();
    node.host_id = join.host_id.clone();
    outdated(&node.checks, join).iter().for_each(|id| drop(draft.remove_check(id)));
    put_checks(draft, join, None)
}

/// Makes a service agree with the files. Its old checks go in the same edit as the new ones come, because without any it would be healthy.
fn put_service(draft: &mut Draft<'_>, join: &Join, id: &str) -> Result<()> {
    let known = draft.service(id).clone();
    for check in known.iter().flat_map(|known| outdated(&known.checks, join)) {
        draft.remove_check(&check);
    }
    if let Some(mut service) = join.services.iter().find(|it| it.id == id).cloned() {
        if let Some(known) = known.filter(|_| service.enable_tag_override) {
            service.tags = known.tags;
        }
        draft.put_service(service, |_| true)?;
    }
    put_checks(draft, join, Some(id))
}

fn put_checks(draft: &mut Draft<'_>, join: &Join, service: Option<&str>) -> Result<()> {
    let mut own = join.checks.iter().filter(|it| it.service.as_deref() == service);
    own.try_for_each(|it| draft.put_check(service, &it.id, it.check.clone()))
}
