//! What a program on a host asks its agent to register or to remove.

use serde::{Deserialize, Serialize};

use crate::fields::{self, Fields};
use crate::problem::{Kind, Problem, Result, invalid, unsupported};
use crate::records::{Check, Health, Probe, Service};
use crate::registrations::{LoneCheck, agent_check, agent_service};
use crate::request::Target;

/// Its JSON is a stored format (docs/formats.md).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    PutService {
        service: Box<Service>,
        /// Whether the service loses the checks that it had and does not name again. Maintenance always stays.
        replaces_checks: bool,
    },
    RemoveService(String),
    PutCheck(LoneCheck),
    RemoveCheck(String),
    /// Maintenance is a critical check. If it is there already, it keeps its reason.
    Maintain {
        check: LoneCheck,
        is_enabled: bool,
    },
}

pub fn unknown(what: &str, id: &str) -> Problem {
    Kind::NotFound.because(format_args!(
        "Unknown {what} ID {id:?}. Ensure that the {what} ID is passed, not the {what} name."
    ))
}

impl Change {
    /// Reads a `PUT`. `None` for any other path.
    pub fn of(target: &Target, body: &[u8]) -> Result<Option<Change>> {
        let Some(path) = target.path.strip_prefix("agent/") else { return Ok(None) };
        let mut change = match *Vec::from_iter(path.splitn(3, '/')) {
            ["service", "register"] => Change::PutService {
                service: Box::new(agent_service(Fields::of(&fields::parse(body)?)?, false)?),
                replaces_checks: target.switch("replace-existing-checks")?,
            },
            ["service", "deregister", id] => Change::RemoveService(id.to_owned()),
            ["check", "register"] => {
                Change::PutCheck(agent_check(Fields::of(&fields::parse(body)?)?, false)?)
            }
            ["check", "deregister", id] => Change::RemoveCheck(id.to_owned()),
            ["service", "maintenance", ""] => return Err(invalid("Missing service ID")),
            ["service", "maintenance", id] => maintenance(target, Some(id))?,
            ["maintenance"] => maintenance(target, None)?,
            _ => return Ok(None),
        };
        if change.checks().any(|(_, check)| matches!(check.probe(), Some(Probe::Script { .. }))) {
            return Err(unsupported(
                "script checks over HTTP; put them into the configuration files of `bramah agent`",
            ));
        }
        Ok(Some(change))
    }

    /// The checks that it registers, with their ids.
    pub fn checks(&mut self) -> impl Iterator<Item = (&String, &mut Check)> {
        let (of_service, lone) = match self {
            Change::PutService { service, .. } => (Some(&mut service.checks), None),
            Change::PutCheck(LoneCheck { id, check, .. })
            | Change::Maintain { check: LoneCheck { id, check, .. }, .. } => (None, Some((&*id, check))),
            Change::RemoveService(_) | Change::RemoveCheck(_) => (None, None),
        };
        of_service.into_iter().flat_map(|checks| checks.iter_mut()).chain(lone)
    }
}

fn maintenance(target: &Target, service: Option<&str>) -> Result<Change> {
    target.text("enable").ok_or_else(|| invalid("Missing value for enable"))?;
    let (id, what) = match service {
        Some(id) => (format!("_service_maintenance:{id}"), "Service"),
        None => ("_node_maintenance".to_owned(), "Node"),
    };
    let usual = format!(
        "Maintenance mode is enabled for this {}, but no reason was provided. This is a default message.",
        what.to_lowercase()
    );
    let check = Check {
        name: format!("{what} Maintenance Mode"),
        notes: target.text("reason").map_or(usual, str::to_owned),
        status: Health::Critical,
        is_maintenance: true,
        ..Check::default()
    };
    let check = LoneCheck { id, service: service.map(str::to_owned), check };
    Ok(Change::Maintain { check, is_enabled: target.switch("enable")? })
}

/// Names it in a log.
impl std::fmt::Display for Change {
    fn fmt(&self, text: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Change::PutService { service, .. } => write!(text, "the service {:?}", service.id),
            Change::RemoveService(id) => write!(text, "the removal of the service {id:?}"),
            Change::PutCheck(check) | Change::Maintain { check, .. } => {
                write!(text, "the check {:?}", check.id)
            }
            Change::RemoveCheck(id) => write!(text, "the removal of the check {id:?}"),
        }
    }
}
