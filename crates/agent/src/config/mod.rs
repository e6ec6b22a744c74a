//! Reads Consul's configuration files.

mod report;
mod definitions;
mod templates;
mod watches;
mod values;
mod network;
mod others;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use bramah_consul::agent_calls::{DnsPolicy, Join};
use bramah_consul::duration;
use bramah_consul::fields::{Fields, is_same_name};
use bramah_consul::probe::CheckTls;
use bramah_consul::registrations::meta;
use bramah_dns::internal::Recursion;
use serde_json::Value;

use self::definitions::{Definitions, with_merged_blocks};
pub use self::network::{Https, Listen};
pub use self::report::{Remark, Verdict};
pub use self::templates::Interface;
use self::values::{Values, text};
pub(crate) use self::watches::{Handler, Watch};
use crate::hcl;

/// What any file may set.
const DEFINITIONS: [&str; 6] = ["Service", "Services", "Check", "Checks", "NodeName", "NodeMeta"];

/// A file in JSON or HCL.
pub struct File {
    pub name: String,
    pub text: String,
    /// Whether its other settings count too. They can open a port, lend a token and run a program.
    pub has_settings: bool,
}

/// What decides the meaning of the files.
#[derive(Default)]
pub struct Context {
    pub interfaces: Vec<Interface>,
    /// Looks up a `HOST:PORT`. Without it, only addresses are accepted.
    pub look_up: Option<fn(&str) -> Option<SocketAddr>>,
    pub allows_scripts: bool,
    /// The settings that are not to count, each with the flag that says so.
    pub overridden: Vec<(String, &'static str)>,
}

#[derive(Clone, Debug, Default)]
pub struct Config {
    pub node_name: Option<String>,
    pub advertise: Option<IpAddr>,
    /// The client addresses of some replicas.
    pub replicas: Vec<String>,
    pub listen: Listen,
    pub check_tls: Option<CheckTls>,
    pub data_dir: Option<PathBuf>,
    pub leaves_on_terminate: bool,
    pub report: Vec<Remark>,
    /// The agent does not join a cell that serves another.
    pub(crate) datacenter: Option<String>,
    pub(crate) definitions: Definitions,
    /// For the callers that send none.
    pub(crate) default_token: Option<String>,
    pub(crate) dns_token: Option<String>,
    pub(crate) dns_policy: DnsPolicy,
    pub(crate) recursion: Option<Arc<Recursion>>,
    pub(crate) watches: Vec<Watch>,
}

impl Config {
    /// Fails for a mistake in a file. What is only refused is in the `report`.
    pub fn read(files: &[File], context: &Context) -> Result<Config, String> {
        let mut config = Config::default();
        let mut values = Values::default();
        for file in files {
            config.add(file, &mut values).map_err(|why| format!("{}: {why}", file.name))?;
        }
        for (name, flag) in &context.overridden {
            let why = format!("{flag} wins");
            values.dismiss(name, Verdict::Unneeded, &why);
            if name == "node_name" && config.node_name.is_some() && *flag == "--node" {
                values.revise(Verdict::Unneeded.on(name, why));
            }
        }
        config.take_settings(&mut values, context);
        let allows_all_scripts = values.switch(&["enable_script_checks"]);
        if allows_all_scripts {
            values.revise(
                Verdict::Ignored
                    .on("enable_script_checks", "it allows scripts in the files, but none over HTTP"),
            );
        }
        let allows_scripts = values.switch(&["enable_local_script_checks"]) || allows_all_scripts;
        for id in config.definitions.scripts.keys().filter(|_| !allows_scripts && !context.allows_scripts) {
            let why = "it runs a script; allow that with --enable-local-script-checks";
            values.revise(Verdict::Refused.on(format!("check {id}"), why));
        }
        let others = values.take_rest().into_iter().map(|(name, value)| others::judge(name, &value));
        config.report = values.report.into_iter().chain(others).collect();
        config.report.sort_by_key(|remark| remark.verdict);
        Ok(config)
    }

    fn add(&mut self, file: &File, values: &mut Values) -> Result<(), String> {
        let parsed = hcl::parse(&file.text)?;
        let mut add_definitions = || {
            let fields = Fields::of(&parsed)?;
            if fields.has("NodeName") {
                self.node_name = Some(fields.get("NodeName")?);
                values.report.push(Verdict::Obeyed.on("node_name", ""));
            }
            for (key, value) in meta(Fields::of(&with_merged_blocks(&parsed))?, "NodeMeta")? {
                values.report.push(Verdict::Obeyed.on(format!("node_meta.{key}"), ""));
                self.definitions.join.meta.insert(key, value);
            }
            self.definitions.add(fields, &mut values.report)
        };
        add_definitions().map_err(|problem| problem.text)?;
        let all = parsed.as_object().into_iter().flatten();
        for (name, value) in
            all.filter(|(name, _)| !DEFINITIONS.iter().any(|known| is_same_name(name, known)))
        {
            if file.has_settings {
                values.add(name.to_lowercase(), value);
            } else {
                values.report.push(Verdict::Ignored.on(name, "only --consul-config reads settings"));
            }
        }
        Ok(())
    }

    fn take_settings(&mut self, values: &mut Values, Context { interfaces, look_up, .. }: &Context) {
        self.advertise = network::advertise(values, interfaces);
        self.replicas = network::replicas(values, interfaces);
        self.check_tls = network::check_tls(values);
        self.listen = Listen::of(values, interfaces);
        self.data_dir = values.text(&["data_dir"]).map(PathBuf::from);
        self.datacenter = values.text(&["datacenter"]);
        self.leaves_on_terminate = values.switch(&["leave_on_terminate"]);
        self.default_token = values.secret(&["acl.tokens.default", "acl_token"]);
        self.dns_token = values.secret(&["acl.tokens.dns"]).or_else(|| self.default_token.clone());
        if let Some(token) = values.secret(&["acl.tokens.config_file_service_registration"]) {
            let Join { services, tokens, .. } = &mut self.definitions.join;
            services.iter().for_each(|it| _ = tokens.entry(it.id.clone()).or_insert_with(|| token.clone()));
        }
        let recursors = network::recursors(values, interfaces, *look_up);
        self.recursion = (!recursors.is_empty()).then(|| Arc::new(Recursion::new(recursors)));
        self.dns_policy = dns_policy(values);
        for (_, all) in values.take_all("watches") {
            for definition in all.as_array().map_or(std::slice::from_ref(&all), Vec::as_slice) {
                match Fields::of(&with_merged_blocks(definition))
                    .and_then(|it| Watch::of(it, self.datacenter.as_deref()))
                {
                    Ok(watch) => {
                        values
                            .report
                            .push(Verdict::Obeyed.on("watches", watch.name.escape_debug().to_string()));
                        self.watches.push(watch);
                    }
                    Err(problem) => values.report.push(Verdict::Refused.on("watches", problem.text)),
                }
            }
        }
    }
}

fn dns_policy(values: &mut Values) -> DnsPolicy {
    let seconds = |value: &Value| match duration::parse(&text(value)?) {
        Some(ttl) => Ok(ttl.as_secs().min(i32::MAX as u64) as u32),
        None => Err("expected a duration such as \"10s\"".to_owned()),
    };
    let mut policy = DnsPolicy {
        only_passing: values.switch(&["dns_config.only_passing"]),
        node_ttl: values.obey(&["dns_config.node_ttl"], seconds, |ttl| format!("{ttl} s")).unwrap_or(0),
        ..DnsPolicy::default()
    };
    for (name, value) in values.take_all("dns_config.service_ttl") {
        let service = name
            .splitn(3, '.')
            .nth(2)
            .ok_or_else(|| "expected a TTL for each service, or for \"*\"".to_owned());
        match service.and_then(|service| Ok((service.to_lowercase(), seconds(&value)?))) {
            Ok((service, ttl)) => {
                values.report.push(Verdict::Obeyed.on(name, format!("{ttl} s")));
                policy.service_ttls.insert(service, ttl);
            }
            Err(why) => values.report.push(Verdict::Refused.on(name, why)),
        }
    }
    policy
}

#[cfg(test)]
mod tests;
