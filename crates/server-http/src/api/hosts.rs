//! The nodes of Consul's catalog with their checks. They are called hosts here, because a node is a part of the tree.

use std::collections::BTreeMap;

use bramah_machine::NodeKind;
use bramah_machine::internal::consul::NODES;
use bramah_server_front::reports::stores::Page;
use bramah_wire::registry::{ROOT, is_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::consul::page;
use super::consul_checks::{CheckResult, node_of, record, results, service};
use super::services::children;
use crate::call::Call;
use crate::problem::Result;
use crate::route::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/consul/hosts", list)
            .named("list_hosts", "List the nodes of Consul's catalog with their checks"),
    ]
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct HostsOptions {
    /// The id of the last host on the previous page.
    after: String,
    /// Maximum number of hosts. A page never has more than 1000.
    limit: Option<u32>,
}

#[derive(Serialize, JsonSchema)]
struct Host {
    /// The name of its file in `/services/.nodes`.
    id: String,
    name: String,
    address: String,
    /// The number of its instances that the caller may read.
    instances: usize,
    /// Those of the host, and then those of these instances.
    checks: Vec<CheckResult>,
}

async fn list(call: Call, HostsOptions { after, limit }: HostsOptions, (): ()) -> Result<Page<Host>> {
    let reading = call.read_many(move |call, state| {
        let permissions = &state.permissions(call.principal());
        let ids = children(permissions, &format!("{ROOT}/{NODES}"), NodeKind::File)?;
        let mut by_host =
            BTreeMap::from_iter(ids.into_iter().filter(|id| *id > after).map(|id| (id, Vec::new())));
        let directories = children(permissions, ROOT, NodeKind::Directory)?;
        for directory in directories.iter().filter(|name| is_name(name)) {
            for file in
                children(permissions, &format!("{ROOT}/{directory}"), NodeKind::File).unwrap_or_default()
            {
                if let Some(files) = node_of(&file).and_then(|id| by_host.get_mut(id)) {
                    files.push((directory, file));
                }
            }
        }
        let hosts = by_host.into_iter().filter_map(|(id, files)| {
            let node = record(permissions, NODES, &id);
            let records = files.iter().map(|(directory, file)| record(permissions, directory, file));
            let instances = Vec::from_iter(records.filter(|it| service(it).is_object()));
            Some(Host {
                id,
                name: node["name"].as_str()?.to_owned(),
                address: node["address"].as_str()?.to_owned(),
                instances: instances.len(),
                checks: results(&node).chain(instances.iter().map(service).flat_map(results)).collect(),
            })
        });
        let (rows, more) = page(hosts, limit);
        Ok(Page { rows, more })
    });
    reading.await
}
