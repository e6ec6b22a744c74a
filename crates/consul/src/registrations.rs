//! Reads the services and checks in requests and configuration files.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::{Map, Value};

use crate::fields::{self, Fields};
use crate::problem::{Problem, Result, invalid, unsupported};
use crate::records::{Check, Definition, Health, HttpProbe, Locality, Probe, Service, Weights};
use crate::request::Target;
use crate::small_map::SmallMap;
use crate::{duration, probe};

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
    if service.is_connect_native {
        return Err(unsupported("the service mesh"));
    }
    if service.weights.passing == 0 {
        if !is_from_file {
            return Err(invalid("Invalid Weights: Passing must be greater than 0"));
        }
        service.weights.passing = 1;
    }
    if let Ok(address) = service.address.parse::<IpAddr>() {
        for network in ["lan", "wan"] {
            let tag = format!("{network}_ipv{}", if address.is_ipv4() { 4 } else { 6 });
            if !service.tagged_addresses.contains_key(&tag) {
                service.tagged_addresses.insert(tag, (service.address.clone(), service.port));
            }
        }
    }
    let checks = fields.objects(["Check", "Checks"])?;
    for (number, fields) in (1..).zip(&checks) {
        let mut check = defined_check(*fields, is_from_file)?;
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

/// A service without checks, as the catalog takes it.
pub fn catalog_service(fields: Fields<'_>) -> Result<Service> {
    let mut service = service(fields, "Service")?;
    // Go's client sends zeros unless the program has set weights.
    if service.weights == (Weights { passing: 0, warning: 0 }) {
        service.weights = Weights::default();
    }
    service.weights.passing = service.weights.passing.max(1);
    Ok(service)
}

/// A service without checks, whose name is in the field `name`.
fn service(fields: Fields<'_>, name: &str) -> Result<Service> {
    refuse_tenants(fields)?;
    let connect = fields.object("Connect")?;
    if connect.value("SidecarService").is_some() || !matches!(&*fields.get::<String>("Kind")?, "" | "typical")
    {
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
        is_connect_native: connect.get("Native")?,
        locality: locality(fields)?,
        ..Service::default()
    };
    match () {
        () if service.name.is_empty() => Err(invalid("Missing service name")),
        () if matches!(&*service.address, "0.0.0.0" | "::" | "[::]") => {
            Err(invalid("Invalid service address"))
        }
        () => Ok(service),
    }
}

pub fn locality(fields: Fields<'_>) -> Result<Option<Box<Locality>>> {
    let place = fields.object("Locality")?;
    let locality = Locality { region: place.get("Region")?, zone: place.get("Zone")? };
    Ok(fields.has("Locality").then(|| Box::new(locality)))
}

pub fn refuse_tenants(fields: Fields<'_>) -> Result<()> {
    for name in ["Namespace", "Partition"] {
        if !matches!(&*fields.get::<String>(name)?, "" | "default") {
            return Err(unsupported("namespaces and partitions"));
        }
    }
    Ok(())
}

pub fn meta(fields: Fields<'_>, name: &str) -> Result<SmallMap<String>> {
    let meta = fields.texts(name)?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    match meta.iter().find(|(key, value)| {
        !(1..=128).contains(&key.len()) || !key.bytes().all(is_allowed) || value.len() > 512
    }) {
        Some((key, _)) => Err(invalid(format_args!(
            "Invalid {name} {key:?}: a key has 1 to 128 letters, digits, - and _, and a value at most 512 bytes"
        ))),
        None if meta.len() > 64 => Err(invalid(format_args!("Invalid {name}: it has more than 64 pairs"))),
        None => Ok(meta.into()),
    }
}

/// A check as an agent takes it from a request or from a file.
pub fn agent_check(fields: Fields<'_>, is_from_file: bool) -> Result<LoneCheck> {
    lone(fields, defined_check(fields, is_from_file)?)
}

/// A check that nobody here runs.
pub fn catalog_check(fields: Fields<'_>) -> Result<LoneCheck> {
    let external = external_definition(fields.object("Definition")?)?;
    lone(fields, Check { output: fields.get("Output")?, external, ..check(fields, false)? })
}

/// The fields that are set, under the names and in the forms with which Consul returns them.
fn external_definition(fields: Fields<'_>) -> Result<Option<Box<Value>>> {
    let mut shown = Map::new();
    let mut show = |name: &str, value: Value| {
        if fields.has(name) {
            shown.insert(name.to_owned(), value);
        }
    };
    for name in ["HTTP", "Method", "Body", "TLSServerName", "TCP", "UDP", "GRPC", "OSService"] {
        show(name, fields.get::<String>(name)?.into());
    }
    for name in ["TLSSkipVerify", "TCPUseTLS", "GRPCUseTLS"] {
        show(name, fields.get::<bool>(name)?.into());
    }
    show("Header", fields.get::<BTreeMap<String, Vec<String>>>("Header")?.into_iter().collect());
    for name in ["Interval", "Timeout", "DeregisterCriticalServiceAfter"] {
        shown.extend(fields.duration(name)?.map(|it| (name.to_owned(), duration::format(it).into())));
    }
    Ok((!shown.is_empty()).then(|| Box::new(shown.into())))
}

fn lone(fields: Fields<'_>, check: Check) -> Result<LoneCheck> {
    refuse_tenants(fields)?;
    let id = fields.first(&["ID", "CheckID", "Name"])?;
    let service = fields.get::<String>("ServiceID")?;
    if id.is_empty() {
        return Err(invalid("Missing check name"));
    }
    Ok(LoneCheck { id, service: Some(service).filter(|id| !id.is_empty()), check })
}

pub fn status(text: &str) -> Option<Health> {
    [Health::Passing, Health::Warning, Health::Critical].into_iter().find(|health| health.name() == text)
}

fn check(fields: Fields<'_>, is_from_file: bool) -> Result<Check> {
    let status = match &*fields.get::<String>("Status")? {
        "" => Health::Critical,
        // GitLab's files say `failing`.
        text if is_from_file => status(text).unwrap_or(Health::Critical),
        text => status(text).ok_or_else(|| invalid("Bad check status: use passing, warning or critical"))?,
    };
    Ok(Check {
        name: fields.get("Name")?,
        status,
        notes: fields.get("Notes")?,
        is_from_file,
        ..Check::default()
    })
}

/// In a file, a check that Consul accepts and Bramah cannot run stays critical, and its output says why.
fn defined_check(fields: Fields<'_>, is_from_file: bool) -> Result<Check> {
    let check = check(fields, is_from_file)?;
    let runnable = probe_of(fields).and_then(|probe| {
        probe::address_of(&probe).map_err(|why| invalid(format_args!("Invalid check: {why}")))?;
        Ok(probe)
    });
    let probe = match runnable {
        Err(Problem { text, .. }) if is_from_file => {
            return Ok(Check { status: Health::Critical, output: text, ..check });
        }
        runnable => runnable?,
    };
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
    Ok(Check { definition: Some(Box::new(definition)), ..check })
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
