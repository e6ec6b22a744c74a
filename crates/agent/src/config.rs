//! The services and checks in Consul's configuration files.

use std::collections::BTreeMap;

use bramah_consul::agent_calls::Join;
use bramah_consul::fields::{Fields, is_same_name};
use bramah_consul::problem::{self, invalid};
use bramah_consul::records::{Check, Probe};
use bramah_consul::registrations::{agent_check, agent_service, meta};

use crate::hcl;

/// The fields that have an effect. Any other may be a typing mistake, such as one that leaves a service without its check.
const SETTINGS: &str = "Service Services Check Checks NodeName NodeMeta";
const OF_SERVICE: &str =
    "ID Name Address Port Tags Meta Weights SocketPath TaggedAddresses EnableTagOverride Check Checks";
const OF_CHECK: &str = "ID CheckID Name ServiceID Status Notes TTL Interval Timeout HTTP Method Header Body DisableRedirects \
    TCP TCPUseTLS GRPC GRPCUseTLS Args ScriptArgs TLSServerName TLSSkipVerify SuccessBeforePassing FailuresBeforeWarning \
    FailuresBeforeCritical DeregisterCriticalServiceAfter";

#[derive(Clone, Debug, Default)]
pub struct Config {
    pub node_name: Option<String>,
    pub(crate) join: Join,
    /// The commands of script checks, by their ids.
    pub(crate) scripts: BTreeMap<String, Vec<String>>,
}

impl Config {
    /// Adds a file in JSON or HCL, and returns the settings in it that have no effect.
    pub fn add(&mut self, text: &str, allows_scripts: bool) -> Result<Vec<String>, String> {
        let ignored = Fields::of(&hcl::parse(text)?).and_then(|fields| self.add_fields(fields));
        let ignored = ignored.map_err(|problem| problem.text)?;
        match self.scripts.keys().next().filter(|_| !allows_scripts) {
            Some(id) => {
                Err(format!("the check {id:?} runs a script; allow that with --enable-local-script-checks"))
            }
            None => Ok(ignored),
        }
    }

    fn add_fields(&mut self, fields: Fields<'_>) -> problem::Result<Vec<String>> {
        let mut ignored = Vec::from_iter(unknown(fields, SETTINGS).map(with_advice));
        if fields.has("NodeName") {
            self.node_name = fields.get("NodeName")?;
        }
        self.join.meta.extend(meta(fields, "NodeMeta")?);
        for fields in fields.objects(["Service", "Services"])? {
            let service = agent_service(fields, true)?;
            if self.join.services.iter().any(|other| other.id == service.id) {
                return Err(invalid(format_args!(
                    "two services have the id {:?}; give each its own `id`",
                    service.id
                )));
            }
            let of_checks =
                fields.objects(["Check", "Checks"])?.into_iter().flat_map(|it| unknown(it, OF_CHECK));
            ignored.extend(
                unknown(fields, OF_SERVICE).chain(of_checks).map(|name| format!("{name} in {}", service.id)),
            );
            service.checks.iter().for_each(|(id, check)| self.note_script(id, check));
            self.join.services.push(service);
        }
        for fields in fields.objects(["Check", "Checks"])? {
            let mut lone = agent_check(fields)?;
            ignored.extend(unknown(fields, OF_CHECK).map(|name| format!("{name} in {}", lone.id)));
            lone.check.is_from_file = true;
            self.note_script(&lone.id, &lone.check);
            self.join.checks.push(lone);
        }
        Ok(ignored)
    }

    fn note_script(&mut self, id: &str, check: &Check) {
        if let Some(Probe::Script { command }) = check.probe() {
            self.scripts.insert(id.to_owned(), command.clone());
        }
    }
}

fn unknown<'a>(fields: Fields<'a>, known: &'static str) -> impl Iterator<Item = &'a str> {
    fields.names().filter(move |name| !known.split(' ').any(|known| is_same_name(name, known)))
}

/// The name of an ignored setting, and what takes its place.
fn with_advice(name: &str) -> String {
    let advice = match name {
        "client_addr" | "addresses" | "ports" => "use --listen and --dns-listen",
        "advertise_addr" | "bind_addr" => "use --advertise",
        "acl" => "use --token-file",
        "datacenter" => "set `consul.datacenter` on the replicas",
        "watches" => "run `consul watch`",
        "recursors" | "domain" | "dns_config" => "DNS has only the zone `consul`, with Consul's defaults",
        _ => return name.to_owned(),
    };
    format!("{name} ({advice})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_need_the_flag_and_stay_on_the_host() {
        let text = r#"data_dir = "x" service { name = "web" prot = 80 check { id = "disk" args = ["secret"] interval = "1s" } }"#;
        assert!(Config::default().add(text, false).unwrap_err().contains("--enable-local-script-checks"));
        let mut config = Config::default();
        assert_eq!(config.add(text, true).unwrap(), ["data_dir", "prot in web"]);
        assert_eq!(config.scripts["disk"], ["secret"]);
        assert!(!serde_json::to_string(&config.join).unwrap().contains("secret"));
    }
}
