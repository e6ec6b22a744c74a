//! The services and checks in the files.

use std::collections::BTreeMap;

use bramah_consul::agent_calls::Join;
use bramah_consul::fields::{Fields, is_same_name};
use bramah_consul::problem::{Kind, Result};
use bramah_consul::records::{Check, Probe};
use bramah_consul::registrations::{agent_check, agent_service};
use serde_json::Value;

use super::report::{Remark, Verdict};

/// The fields that have an effect. Any other may be a typing mistake, such as one that leaves a service without its check.
const OF_SERVICE: &str = "ID Name Kind Address Port Tags Meta Weights SocketPath TaggedAddresses EnableTagOverride Locality Token Check Checks";
const OF_CHECK: &str = "ID CheckID Name ServiceID Status Notes TTL Interval Timeout HTTP Method Header Body DisableRedirects \
    TCP TCPUseTLS GRPC GRPCUseTLS Args ScriptArgs TLSServerName TLSSkipVerify SuccessBeforePassing FailuresBeforeWarning \
    FailuresBeforeCritical DeregisterCriticalServiceAfter";

#[derive(Clone, Debug, Default)]
pub(crate) struct Definitions {
    pub(crate) join: Join,
    /// The commands of script checks, by their ids. They are in no check, so they never leave the host.
    pub(crate) scripts: BTreeMap<String, Vec<String>>,
    /// The ids of the services that cannot be registered.
    left_out: Vec<String>,
}

impl Definitions {
    /// Adds those of a file. It fails only for a mistake that Consul refuses too.
    pub(super) fn add(&mut self, file: Fields<'_>, report: &mut Vec<Remark>) -> Result<()> {
        for fields in file.objects(["Service", "Services"])? {
            self.add_service(with_merged_blocks(fields.whole()), report)?;
        }
        for fields in file.objects(["Check", "Checks"])? {
            let definition = with_merged_blocks(fields.whole());
            let fields = Fields::of(&definition)?;
            let mut lone = agent_check(fields, true)?;
            report_unknown(fields, OF_CHECK, &lone.id, report);
            self.note_check(&lone.id, &mut lone.check, report);
            self.join.checks.retain(|other| other.id != lone.id);
            self.join.checks.push(lone);
        }
        self.join.checks.retain(|lone| lone.service.as_ref().is_none_or(|id| !self.left_out.contains(id)));
        Ok(())
    }

    fn add_service(&mut self, mut definition: Value, report: &mut Vec<Remark>) -> Result<()> {
        let id = Fields::of(&definition)?.first(&["ID", "Name"])?;
        if definition.as_object_mut().and_then(|fields| fields.remove("connect")).is_some() {
            report.push(
                Verdict::Ignored.on(format!("connect in {id}"), "there is no mesh, so it gets no sidecar"),
            );
        }
        let fields = Fields::of(&definition)?;
        let mut service = match agent_service(fields, true) {
            Err(problem) if problem.kind == Kind::Unsupported => {
                report.push(Verdict::Ignored.on(format!("service {id}"), problem.text));
                self.left_out.push(id);
                return Ok(());
            }
            service => service
                .map_err(|problem| problem.kind.because(format_args!("service {id}: {}", problem.text)))?,
        };
        report.push(Verdict::Obeyed.on(format!("service {id}"), ""));
        report_unknown(fields, OF_SERVICE, &id, report);
        for check in fields.objects(["Check", "Checks"])? {
            report_unknown(check, OF_CHECK, &id, report);
        }
        service.checks.iter_mut().for_each(|(id, check)| self.note_check(id, check, report));
        if self.join.services.extract_if(.., |other| other.id == id).count() > 0 {
            report.push(Verdict::Ignored.on(format!("an earlier service {id}"), "give each its own `id`"));
        }
        match fields.get::<String>("Token")?.trim() {
            "" => self.join.tokens.remove(&id),
            token => self.join.tokens.insert(id, token.to_owned()),
        };
        self.join.services.push(service);
        Ok(())
    }

    fn note_check(&mut self, id: &str, check: &mut Check, report: &mut Vec<Remark>) {
        let setting = format!("check {id}");
        match check.definition.as_mut().map(|definition| &mut definition.probe) {
            None => {
                return report
                    .push(Verdict::Ignored.on(setting, format!("it stays critical: {}", check.output)));
            }
            Some(Probe::Script { command }) => {
                drop(self.scripts.insert(id.to_owned(), std::mem::take(command)))
            }
            Some(_) => {}
        }
        report.push(Verdict::Obeyed.on(setting, check.kind()));
    }
}

fn report_unknown(fields: Fields<'_>, known: &str, id: &str, report: &mut Vec<Remark>) {
    let unknown = fields.names().filter(|name| !known.split(' ').any(|known| is_same_name(name, known)));
    report.extend(unknown.map(|name| Verdict::Ignored.on(format!("{name} in {id}"), "")));
}

/// In HCL, and in JSON that was made from it, any object may be a list of blocks, such as `meta = [{…}]`.
pub(super) fn with_merged_blocks(value: &Value) -> Value {
    let Value::Object(fields) = value else { return value.clone() };
    let merged = fields.iter().map(|(name, value)| {
        let is_list = is_same_name(name, "Check") || is_same_name(name, "Checks");
        let merged = match value {
            Value::Array(items) if is_list => items.iter().map(with_merged_blocks).collect(),
            Value::Array(items) if !items.is_empty() && items.iter().all(Value::is_object) => {
                let all = items.iter().filter_map(Value::as_object).flatten();
                with_merged_blocks(&all.map(|(name, value)| (name.clone(), value.clone())).collect())
            }
            _ => with_merged_blocks(value),
        };
        (name.clone(), merged)
    });
    merged.collect()
}
