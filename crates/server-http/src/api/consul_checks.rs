//! What the files of the registry tell of an instance or a host that was registered through Consul's API (docs/formats.md).

use bramah_machine::internal::consul::NODES;
use bramah_machine::{Path, Permissions};
use bramah_wire::registry::ROOT;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The output of a node's check is repeated for each of its instances.
const SHOWN_BYTES: usize = 512;

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FailingCheck")]
pub(super) struct CheckResult {
    name: String,
    /// `passing`, `warning` or `critical`.
    status: String,
    /// The first 512 bytes of its output. Without output, those of its notes, such as the reason for maintenance.
    #[serde(default)]
    output: String,
}

/// A file of the registry; null unless the caller may read it.
pub(super) fn record(permissions: &Permissions<'_>, directory: &str, name: &str) -> Value {
    let path = Path::parse(&format!("{ROOT}/{directory}/{name}")).ok();
    let file = path.and_then(|path| permissions.read(&path).ok()?.contents().ok());
    file.and_then(|file| serde_json::from_slice(&file.contents).ok()).unwrap_or_default()
}

/// What was registered in the file of an instance.
pub(super) fn service(record: &Value) -> &Value {
    &record["consul"]["service"]
}

/// The name of the file of an instance's node.
pub(super) fn node_of(id: &str) -> Option<&str> {
    Some(id.trim_start_matches('.').split_once('@')?.0)
}

/// The checks of a node or a service.
pub(super) fn results(owner: &Value) -> impl Iterator<Item = CheckResult> {
    owner["checks"].as_object().into_iter().flatten().filter_map(|(_, stored)| {
        let mut check = CheckResult::deserialize(stored).ok()?;
        if check.output.is_empty() {
            check.output.extend(stored["notes"].as_str());
        }
        check.output.truncate(check.output.floor_char_boundary(SHOWN_BYTES));
        Some(check)
    })
}

/// Leaves out the checks of a node that the caller may not read.
pub(super) fn failing(permissions: &Permissions<'_>, directory: &str, id: &str) -> Option<Vec<CheckResult>> {
    let node = record(permissions, NODES, node_of(id)?);
    let instance = Some(record(permissions, directory, id)).filter(|it| service(it).is_object())?;
    Some(
        results(&node).chain(results(service(&instance))).filter(|check| check.status != "passing").collect(),
    )
}

/// The name that the owner of an instance has given to its service, if the directory has another.
pub(super) fn given_name(permissions: &Permissions<'_>, directory: &str, id: &str) -> Option<String> {
    let instance = record(permissions, directory, id);
    // A mirror may have another name than its source.
    let name = service(&instance)["name"]
        .as_str()
        .filter(|name| bramah_consul::names::of_service(name) == directory)?;
    (name != directory).then(|| name.to_owned())
}
