//! Answers below `agent/` from the ledger, while the cell cannot.
//!
//! Only the cell knows what a token may do. So unless the cell is open, a caller gets only what it has registered itself.

use bramah_consul::agent_calls::CellFacts;
use bramah_consul::answer::Answer;
use bramah_consul::changes::{Change, unknown};
use bramah_consul::filter::{Filter, Item};
use bramah_consul::local::{self, Checked};
use bramah_consul::problem::{Kind, Problem, Result, unavailable};
use bramah_consul::records::{Check, Health, Node, Probe, Service};
use bramah_consul::registrations::{Heartbeat, LoneCheck};
use bramah_consul::request::Target;
use bramah_consul::shapes::{Indexes, PlacedCheck};

use crate::entries::{Entries, Owned, Owner};
use crate::host::Host;
use crate::ledger::Ledger;

/// Who asks.
struct Caller<'a> {
    host: &'a Host,
    who: &'a Owner,
    cell: &'a CellFacts,
}

impl<'a> Caller<'a> {
    fn new(host: &'a Host, ledger: &'a Ledger, who: &'a Owner) -> Result<Self> {
        Ok(Caller { host, who, cell: ledger.cell.as_ref().ok_or_else(not_now)? })
    }

    fn owns(&self, owner: &Owner) -> bool {
        self.cell.is_open
            || match (self.host.token_of(self.who), self.host.token_of(owner)) {
                (Some(sent), Some(known)) => is_same_secret(&sent, &known),
                // An agent without a token has a certificate.
                (None, None) => *owner != Owner::Agent,
                _ => false,
            }
    }
}

/// It takes the same time wherever the two differ.
fn is_same_secret(one: &str, other: &str) -> bool {
    one.len() == other.len()
        && std::iter::zip(one.bytes(), other.bytes()).fold(0, |all, (a, b)| all | (a ^ b)) == 0
}

fn not_now() -> Problem {
    unavailable(
        "No cluster leader: the agent reaches none, and until it does, only the token that has registered an entry may use it",
    )
}

/// Refuses a change to what another has registered.
pub(crate) fn permit(host: &Host, ledger: &Ledger, change: &Owned<Change>) -> Result<()> {
    let caller = Caller::new(host, ledger, &change.owner)?;
    let expected = ledger.expected();
    if expected.owners_of(&change.value).into_iter().all(|owner| caller.owns(owner)) {
        Ok(())
    } else {
        Err(not_now())
    }
}

/// Lets a change wait for the cell. It may be acknowledged once the ledger is saved.
pub(crate) fn defer(host: &Host, ledger: &mut Ledger, change: Owned<Change>) -> Result<()> {
    permit(host, ledger, &change)?;
    ledger.defer(change)?;
    host.link.send_modify(|link| link.is_behind = true);
    Ok(())
}

pub(crate) fn heartbeat(
    host: &Host,
    ledger: &mut Ledger,
    who: &Owner,
    Heartbeat { id, status, output }: &Heartbeat,
) -> Result<()> {
    let caller = Caller::new(host, ledger, who)?;
    let expected = ledger.expected();
    let Some(Owned { owner, value: lone }) = expected.checks.get(id) else {
        return Err(if caller.cell.is_open { unknown("check", id) } else { not_now() });
    };
    let has_beaten = host.beats.lock().get(id).is_some_and(|last| last.token == host.token_of(who));
    if !caller.owns(owner) && !has_beaten {
        return Err(not_now());
    }
    if lone.check.probe() != Some(&Probe::Ttl) {
        return Err(Kind::Refused.because(format_args!("CheckID {id:?} does not have associated TTL")));
    }
    host.keeper.observe(id, (*status, output.clone()));
    ledger.failures.remove(id);
    ledger.failures.extend((*status != Health::Passing).then(|| (id.clone(), *status)));
    let waiting = ledger.pending.iter_mut().flat_map(|change| change.value.checks());
    for (_, check) in waiting.filter(|(other, _)| *other == id) {
        check.status = *status;
        check.output.clone_from(output);
    }
    Ok(())
}

/// Whether [`read`] answers a path.
pub(crate) fn covers(path: &str) -> bool {
    ["agent/self", "agent/services", "agent/checks"].contains(&path)
        || ["agent/service/", "agent/health/service/"].iter().any(|start| path.starts_with(start))
}

pub(crate) fn read(host: &Host, ledger: &Ledger, who: &Owner, target: &Target) -> Result<Answer> {
    let view = View::new(Caller::new(host, ledger, who)?, ledger);
    let CellFacts { name: cell, datacenter, is_open } = view.caller.cell;
    // The absence of something that the caller may not see is no answer.
    let require = |is_found: bool| if is_found || *is_open { Ok(()) } else { Err(not_now()) };
    let answer = match *Vec::from_iter(target.path.splitn(3, '/').skip(1)) {
        ["self"] => local::itself(&view.node, datacenter, cell),
        ["services"] => {
            let is_filtered = view.services().count() < view.entries.services.len();
            Answer {
                is_filtered,
                ..local::services(view.services(), datacenter, &Filter::of(target, Item::Service)?)
            }
        }
        ["checks"] => {
            let is_filtered = view.checks().count() < view.entries.checks.len();
            Answer { is_filtered, ..local::checks(view.checks(), &Filter::of(target, Item::Check)?) }
        }
        ["service", id] => {
            let found = view.services().find(|service| service.id == id);
            require(found.is_some())?;
            local::service(found, id, datacenter)?
        }
        ["health", rest] if let Some(name) = rest.strip_prefix("service/name/") => {
            let found =
                Vec::from_iter(view.services().filter(|it| it.name == name).map(|it| view.checked(it)));
            require(!found.is_empty())?;
            local::health_by_name(target, &found, datacenter)
        }
        ["health", rest] if let Some(id) = rest.strip_prefix("service/id/") => {
            let found = view.services().find(|service| service.id == id).map(|it| view.checked(it));
            require(found.is_some())?;
            local::health_by_id(target, found, datacenter)
        }
        _ => return Err(not_now()),
    };
    Ok(if target.has("pretty") { answer.indented() } else { answer })
}

/// The host as one caller sees it, with the latest results of its checks.
struct View<'a> {
    caller: Caller<'a>,
    node: Node,
    entries: Entries,
}

impl<'a> View<'a> {
    fn new(caller: Caller<'a>, ledger: &Ledger) -> Self {
        let host = caller.host;
        let mut entries = ledger.accepted.clone();
        // A stranger's maintenance, which the cell may yet refuse, must not take the host out of a load balancer.
        ledger
            .pending
            .iter()
            .filter(|it| caller.owns(&it.owner))
            .for_each(|change| drop(entries.apply(change)));
        for (id, Owned { owner, value: LoneCheck { check, .. } }) in &mut entries.checks {
            if let Some(latest) = host.keeper.latest(id) {
                (check.status, check.output) = latest;
            }
            // The check of another owner counts for the health of a service, but shows nothing else.
            if !caller.owns(owner) {
                *check =
                    Check { status: check.status, is_maintenance: check.is_maintenance, ..Check::default() };
            }
        }
        let mut node = Node { name: host.node.clone(), has_agent: true, ..Node::default() };
        if caller.owns(&Owner::Agent) {
            node.settle(&host.node, host.address.get().unwrap_or(&ledger.address));
            node.meta = host.config().definitions.join.meta.clone();
        }
        View { caller, node, entries }
    }

    fn services(&self) -> impl Iterator<Item = &Service> {
        self.entries.services.values().filter(|it| self.caller.owns(&it.owner)).map(|it| &it.value)
    }

    fn checks(&self) -> impl Iterator<Item = PlacedCheck<'_>> {
        self.entries.checks.values().filter(|it| self.caller.owns(&it.owner)).map(|it| self.placed(it))
    }

    fn checked<'b>(&'b self, service: &'b Service) -> Checked<'b> {
        let all = self.entries.checks.values();
        let checks = all.filter(|it| it.value.service.as_ref().is_none_or(|id| *id == service.id));
        Checked { service, checks: checks.map(|it| self.placed(it)).collect() }
    }

    fn placed<'b>(&'b self, Owned { owner, value: lone }: &'b Owned<LoneCheck>) -> PlacedCheck<'b> {
        let id = if self.caller.owns(owner) { &lone.id } else { "" };
        let service = lone.service.as_ref().and_then(|id| self.entries.services.get(id)).map(|it| &it.value);
        PlacedCheck { id, check: &lone.check, node: &self.node, service, indexes: Indexes::default() }
    }
}
