//! The writes below `agent/` and `catalog/`.

use std::net::IpAddr;
use std::time::Duration;

use bramah_consul::changes::{Change, unknown};
use bramah_consul::fields::{self, Fields};
use bramah_consul::names;
use bramah_consul::probe::address_of;
use bramah_consul::problem::{Kind, Result, invalid};
use bramah_consul::records::{Check, Node, Probe};
use bramah_consul::registrations::{self, Heartbeat, LoneCheck};
use bramah_machine::Path;
use bramah_server_front::encryption::is_loopback;
use tokio::net::lookup_host;
use tokio::time::timeout;

use super::check_datacenter;
use crate::call::Call;
use crate::draft::Draft;
use crate::files;
use bramah_consul::answer::Answer;

/// A check whose host takes longer to resolve is accepted. Each probe examines its address anyway.
const LOOKUP_LIMIT: Duration = Duration::from_secs(1);

impl Call {
    pub(super) async fn edit_own(
        &self,
        change: &(dyn Fn(&mut Draft<'_>) -> Result<()> + Sync),
    ) -> Result<Answer> {
        self.edit(self.own_node(), change).await.map(|()| Answer::default())
    }

    /// The address of a caller that has no agent.
    fn direct_address(&self) -> Option<IpAddr> {
        self.caller.address.filter(|_| self.agent.is_none()).map(|address| address.ip().to_canonical())
    }

    /// Refuses a check that its keeper may not run (guarantee U-5), and notes who has asked for it. `file` is to hold the check.
    async fn admit(&self, check: &mut Check, file: &Path) -> Result<()> {
        let Some(definition) = &mut check.definition else { return Ok(()) };
        definition.caller = None;
        let (Some(caller), Ok(Some(address))) = (self.direct_address(), address_of(&definition.probe)) else {
            return Ok(());
        };
        // A stranger must not make the replica look up names.
        self.permit_file(file).await?;
        // The loopback of the leader is the caller's only if the whole cell is on this machine.
        let is_local = || {
            self.consul.front.cell.members().iter().all(|(_, member, _)| is_loopback(&member.peer_address))
        };
        definition.caller = Some(caller).filter(|caller| !caller.is_loopback() || is_local());
        let found =
            timeout(LOOKUP_LIMIT, lookup_host(address)).await.into_iter().flatten().flatten().collect();
        self.consul
            .reach
            .narrow(found, definition.caller)
            .map(drop)
            .map_err(|why| invalid(format_args!("Invalid check: {why}")))
    }
}

/// A registration, a removal or maintenance, on the caller's own node.
pub(super) async fn at_agent(call: &Call) -> Result<Answer> {
    make(call, Change::of(&call.target, &call.body)?.ok_or_else(|| invalid("Missing ID"))?).await
}

pub(super) async fn make(call: &Call, mut change: Change) -> Result<Answer> {
    let node = call.own_node();
    let file = match &mut change {
        Change::PutService { service, .. } => {
            if let Some(caller) =
                call.direct_address().filter(|it| service.address.is_empty() && !it.is_loopback())
            {
                service.address = caller.to_string();
            }
            service.is_of_host = call.agent.is_some() && !service.is_from_file;
            files::path(&names::of_service(&service.name), &names::of_instance(node, &service.id))
        }
        Change::PutCheck(LoneCheck { service: Some(id), .. }) if call.agent.is_none() => {
            call.consul.barrier(&call.caller).await?;
            let host = call.consul.catalog().await?.host(node).cloned().unwrap_or_default();
            host.with_id(id).next().map_or_else(|| files::node_path(node), |it| it.file.path.clone())
        }
        Change::Maintain { check: LoneCheck { service: None, .. }, .. } => {
            call.permit_node(node).await.map(|()| files::node_path(node))?
        }
        _ => files::node_path(node),
    };
    for check in Vec::from_iter(change.checks().map(|(_, check)| check)) {
        call.admit(check, &file).await?;
    }
    call.edit_own(&|draft| draft.change(&change)).await
}

/// It reaches the log only if the status changes (guarantee U-4).
pub(super) async fn heartbeat(call: &Call) -> Result<Answer> {
    let consul = &call.consul;
    let missing = || unknown("check", call.name());
    let Heartbeat { id, status, output } = Heartbeat::of(&call.target, &call.body)?.ok_or_else(missing)?;
    let file = || async {
        let catalog = consul.catalog().await?;
        match catalog.host(call.own_node()).and_then(|host| host.check(&id)).ok_or_else(missing)? {
            (check, file) if check.probe() == Some(&Probe::Ttl) => Ok(file.path.clone()),
            _ => Err(Kind::Refused.because(format_args!("CheckID {id:?} does not have associated TTL"))),
        }
    };
    let path = match file().await {
        Ok(path) => path,
        Err(_) => consul.barrier(&call.caller).await.map(|()| file())?.await?,
    };
    call.permit_file(&path).await?;
    // The keeper comes first, so that the status is compared after any expiry that it was writing.
    if call.agent.is_none() {
        consul.heartbeats.renew(id.clone()).await?;
    }
    let update = |draft: &mut Draft<'_>| {
        if draft.host.check(&id).ok_or_else(missing)?.0.status != status {
            let check = draft.check(&id).ok_or_else(missing)?;
            (check.status, check.output) = (status, output.clone());
        }
        Ok(())
    };
    consul.edit(&call.caller, call.own_node(), &update).await.map(|()| Answer::default())
}

fn node_in(call: &Call, fields: Fields<'_>) -> Result<String> {
    registrations::refuse_tenants(fields)?;
    check_datacenter(call, &fields.get::<String>("Datacenter")?)?;
    if fields.has("Node") { fields.get("Node") } else { Err(Kind::Refused.because("Must provide node")) }
}

pub(super) async fn in_catalog(call: &Call) -> Result<Answer> {
    let body = fields::parse(&call.body)?;
    let fields = Fields::of(&body)?;
    let node = Node {
        id: fields.get("ID")?,
        name: node_in(call, fields)?,
        address: fields.get("Address")?,
        tagged_addresses: fields.texts("TaggedAddresses")?.into(),
        meta: registrations::meta(fields, "NodeMeta")?,
        locality: registrations::locality(fields)?,
        ..Node::default()
    };
    let skips_node: bool = fields.get("SkipNodeUpdate")?;
    if node.address.is_empty() && !skips_node {
        return Err(Kind::Refused.because("Must provide address if SkipNodeUpdate is not set"));
    }
    let service = fields
        .has("Service")
        .then(|| registrations::catalog_service(fields.object("Service")?))
        .transpose()?;
    let checks = fields
        .objects(["Check", "Checks"])?
        .into_iter()
        .map(registrations::catalog_check)
        .collect::<Result<Vec<_>>>()?;
    let is_only_of_node = service.is_none() && checks.is_empty() && !skips_node;
    let register = |draft: &mut Draft<'_>| {
        match &mut draft.node {
            // The cell has no configuration file from which its metadata could come.
            Some(known) if is_only_of_node && call.consul.is_cell(&known.name) => {
                known.meta = node.meta.clone()
            }
            // An agent and the cell describe their nodes themselves.
            Some(known) if skips_node || known.has_agent || call.consul.is_cell(&known.name) => {}
            place => *place = Some(Node { checks: place.take().unwrap_or_default().checks, ..node.clone() }),
        }
        service.iter().try_for_each(|service| draft.put_service(service.clone(), |_| true))?;
        checks.iter().try_for_each(|it| draft.put_check(it.service.as_deref(), &it.id, it.check.clone()))
    };
    call.edit(&node.name, &register).await.map(|()| Answer::json(true))
}

pub(super) async fn remove_from_catalog(call: &Call) -> Result<Answer> {
    let body = fields::parse(&call.body)?;
    let fields = Fields::of(&body)?;
    let node = node_in(call, fields)?;
    let service: String = fields.get("ServiceID")?;
    let check: String = fields.get("CheckID")?;
    let remove = |draft: &mut Draft<'_>| {
        match (&*service, &*check) {
            ("", "") if call.consul.is_cell(&node) => {
                return Err(Kind::Refused
                    .because("the node of the cell cannot be removed; name a ServiceID or a CheckID"));
            }
            ("", "") => draft.remove_node(),
            ("", check) => drop(draft.remove_check(check)),
            (service, _) => *draft.service(service) = None,
        }
        Ok(())
    };
    call.edit(&node, &remove).await.map(|()| Answer::json(true))
}
