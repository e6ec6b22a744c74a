//! Reads the services and checks in requests and configuration files.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::fields::{self, Fields};
use crate::probe;
use crate::problem::{Result, invalid, unsupported};
use crate::records::{Check, Definition, Health, HttpProbe, Probe, Service, Weights};
use crate::request::Target;

/// A check that is registered by itself.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LoneCheck {
    pub id: String,
    /// The id of its service; `None` for a check of the node.
    pub service: Option<String>,
    pub check: Check,
}

/// A service with its checks, as an agent takes it from a request or from a file.
pub fn agent_service(fields: Fields<'_>, is_from_file: bool) -> Result<Service> {
    let mut service = Service { is_from_file, ..service(fields, "Name")? };
    if let Ok(address) = service.address.parse::<IpAddr>() {
        for network in ["lan", "wan"] {
            let tag = format!("{network}_ipv{}", if address.is_ipv4() { 4 } else { 6 });
            service.tagged_addresses.entry(tag).or_insert_with(|| (service.address.clone(), service.port));
        }
    }
    let checks = fields.objects(["Check", "Checks"])?;
    for (number, fields) in (1..).zip(&checks) {
        let mut check = Check { is_from_file, ..defined_check(*fields)? };
        if check.name.is_empty() {
            check.name = format!("Service '{}' check", service.name);
        }
        let id = match fields.first(if is_from_file { &["ID", "CheckID"] } else { &["CheckID"] })? {
            id if !id.is_empty() => id,
            _ if checks.len() == 1 => format!("service:{}", service.id),
            _ => format!("service:{}:{number}", service.id),
        };
        service.checks.insert(id, check);
    }
    Ok(service)
}

/// A service without checks, whose name is in the field `name`.
pub fn service(fields: Fields<'_>, name: &str) -> Result<Service> {
    refuse_tenants(fields)?;
    let has_sidecar = fields.object("Connect")?.value("SidecarService").is_some();
    if has_sidecar || fields.has("Connect") || !matches!(&*fields.get::<String>("Kind")?, "" | "typical") {
        return Err(unsupported("the service mesh"));
    }
    if fields.has("Ports") {
        return Err(unsupported("several ports in one service"));
    }
    let tagged = |(tag, value)| {
        let fields = Fields::of(&value)?;
        Ok((tag, (fields.get("Address")?, fields.get("Port")?)))
    };
    let weights = fields.object("Weights")?;
    let service = Service {
        id: fields.first(&["ID", name])?,
        name: fields.get(name)?,
        address: fields.get("Address")?,
        port: fields.get("Port")?,
        weights: match weights.names().next().is_none() {
            true => Weights::default(),
            false => Weights { passing: weights.get("Passing")?, warning: weights.get("Warning")? },
        },
        socket_path: fields.get("SocketPath")?,
        tags: fields.get("Tags")?,
        meta: meta(fields, "Meta")?,
        tagged_addresses: fields
            .get::<BTreeMap<_, _>>("TaggedAddresses")?
            .into_iter()
            .map(tagged)
            .collect::<Result<_>>()?,
        enable_tag_override: fields.get("EnableTagOverride")?,
        ..Service::default()
    };
    match () {
        () if service.name.is_empty() => Err(invalid("Missing service name")),
        () if matches!(&*service.address, "0.0.0.0" | "::" | "[::]") => {
            Err(invalid("Invalid service address"))
        }
        () if service.weights.passing == 0 => Err(invalid("Invalid Weights: Passing must be greater than 0")),
        () => Ok(service),
    }
}

pub fn refuse_tenants(fields: Fields<'_>) -> Result<()> {
    for name in ["Namespace", "Partition"] {
        if !matches!(&*fields.get::<String>(name)?, "" | "default") {
            return Err(unsupported("namespaces and partitions"));
        }
    }
    Ok(())
}

pub fn meta(fields: Fields<'_>, name: &str) -> Result<BTreeMap<String, String>> {
    let meta = fields.texts(name)?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    match meta.iter().find(|(key, value)| {
        !(1..=128).contains(&key.len()) || !key.bytes().all(is_allowed) || value.len() > 512
    }) {
        Some((key, _)) => Err(invalid(format_args!(
            "Invalid {name} {key:?}: a key has 1 to 128 letters, digits, - and _, and a value at most 512 bytes"
        ))),
        None if meta.len() > 64 => Err(invalid(format_args!("Invalid {name}: it has more than 64 pairs"))),
        None => Ok(meta),
    }
}

/// A check as an agent takes it.
pub fn agent_check(fields: Fields<'_>) -> Result<LoneCheck> {
    lone(fields, defined_check(fields)?)
}

/// A check that nobody runs.
pub fn catalog_check(fields: Fields<'_>) -> Result<LoneCheck> {
    lone(fields, Check { output: fields.get("Output")?, ..check(fields)? })
}

fn lone(fields: Fields<'_>, check: Check) -> Result<LoneCheck> {
    refuse_tenants(fields)?;
    let (id, service) = (fields.first(&["ID", "CheckID", "Name"])?, fields.get::<String>("ServiceID")?);
    if id.is_empty() {
        return Err(invalid("Missing check name"));
    }
    Ok(LoneCheck { id, service: Some(service).filter(|id| !id.is_empty()), check })
}

pub fn status(text: &str) -> Option<Health> {
    [Health::Passing, Health::Warning, Health::Critical].into_iter().find(|health| health.name() == text)
}

fn check(fields: Fields<'_>) -> Result<Check> {
    let status = match &*fields.get::<String>("Status")? {
        "" => Health::Critical,
        text => status(text).ok_or_else(|| invalid("Bad check status: use passing, warning or critical"))?,
    };
    Ok(Check { name: fields.get("Name")?, status, notes: fields.get("Notes")?, ..Check::default() })
}

fn defined_check(fields: Fields<'_>) -> Result<Check> {
    let probe = probe_of(fields)?;
    let interval = match (probe == Probe::Ttl, fields.duration("TTL")?, fields.duration("Interval")?) {
        (_, Some(_), Some(_)) => Err("Interval and TTL cannot both be specified"),
        (true, ttl, _) => ttl.ok_or("TTL must be > 0 for TTL checks"),
        (false, _, interval) => interval.ok_or("Interval must be > 0 for Script, HTTP, or TCP checks"),
    };
    let failures_before_critical = fields.get("FailuresBeforeCritical")?;
    let definition = Definition {
        interval: interval.map_err(|why| invalid(format_args!("Invalid check: {why}")))?,
        timeout: fields.duration("Timeout")?,
        successes_before_passing: fields.get("SuccessBeforePassing")?,
        failures_before_warning: Some(fields.get("FailuresBeforeWarning")?)
            .filter(|it| *it > 0)
            .unwrap_or(failures_before_critical),
        failures_before_critical,
        deregister_after: fields.duration("DeregisterCriticalServiceAfter")?,
        tls_server_name: fields.get("TLSServerName")?,
        tls_skip_verify: fields.get("TLSSkipVerify")?,
        caller: None,
        probe,
    };
    probe::address_of(&definition.probe).map_err(|why| invalid(format_args!("Invalid check: {why}")))?;
    Ok(Check { definition: Some(Box::new(definition)), ..check(fields)? })
}

fn probe_of(fields: Fields<'_>) -> Result<Probe> {
    let others = ["DockerContainerID", "AliasNode", "AliasService", "UDP", "H2PING", "OSService", "Script"];
    if let Some(name) = others.into_iter().find(|name| fields.has(name)) {
        return Err(unsupported(format_args!("checks with {name}; use TTL, HTTP, TCP or GRPC")));
    }
    Ok(match ["HTTP", "TCP", "GRPC", "Args", "ScriptArgs"].into_iter().find(|name| fields.has(name)) {
        Some("HTTP") => Probe::Http(HttpProbe {
            url: fields.get("HTTP")?,
            method: if fields.has("Method") { fields.get("Method")? } else { "GET".to_owned() },
            headers: fields.get("Header")?,
            body: fields.get("Body")?,
            follows_redirects: !fields.get::<bool>("DisableRedirects")?,
        }),
        Some("TCP") => Probe::Tcp { address: fields.get("TCP")?, tls: fields.get("TCPUseTLS")? },
        Some("GRPC") => {
            let target: String = fields.get("GRPC")?;
            let (address, service) = target.split_once('/').unwrap_or((&target, ""));
            Probe::Grpc { address: address.into(), service: service.into(), tls: fields.get("GRPCUseTLS")? }
        }
        Some(name) => Probe::Script { command: fields.get(name)? },
        None => Probe::Ttl,
    })
}

/// An update of a TTL check.
pub struct Heartbeat {
    pub id: String,
    pub status: Health,
    pub output: String,
}

impl Heartbeat {
    /// `None` for any other request.
    pub fn of(target: &Target, body: &[u8]) -> Result<Option<Heartbeat>> {
        let Some((verb, id)) = target.path.strip_prefix("agent/check/").and_then(|rest| rest.split_once('/'))
        else {
            return Ok(None);
        };
        let note = target.text("note").unwrap_or_default().to_owned();
        let (status, output) = match verb {
            "pass" => (Health::Passing, note),
            "warn" => (Health::Warning, note),
            "fail" => (Health::Critical, note),
            "update" => {
                let body = fields::parse(body)?;
                let text: String = Fields::of(&body)?.get("Status")?;
                let status =
                    status(&text).ok_or_else(|| invalid(format_args!("Invalid check status: '{text}'")))?;
                (status, Fields::of(&body)?.get("Output")?)
            }
            _ => return Ok(None),
        };
        Ok(Some(Heartbeat { id: id.to_owned(), status, output }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::Kind;

    fn read(text: &[u8]) -> Result<Service> {
        agent_service(Fields::of(&fields::parse(text)?)?, false)
    }

    #[test]
    fn spelling_and_unused_fields_do_not_matter() {
        let plain = read(br#"{"Name":"web","EnableTagOverride":true,"Check":{"TTL":"1s"}}"#).unwrap();
        let other =
            br#"{"name":"web","enable_tag_override":true,"Tags":null,"Connect":{},"Check":{"HTTP":""},
            "checks":[{"ttl":1000000000,"Interval":"0s"}],"New":1}"#;
        assert_eq!(read(other), Ok(plain));
        assert_eq!(
            read(br#"{"Name":"web","Connect":{"SidecarService":{}}}"#).unwrap_err().kind,
            Kind::Unsupported
        );
    }

    #[test]
    fn fuzz_registrations() {
        bramah_fuzz::fuzz!("registrations", |bytes| {
            if let Ok(service) = read(bytes) {
                let stored = serde_json::to_string(&service).unwrap();
                assert_eq!(
                    serde_json::to_string(&serde_json::from_str::<Service>(&stored).unwrap()).unwrap(),
                    stored
                );
            }
        });
    }
}
