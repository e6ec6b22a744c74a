//! Why an instance that was registered through Consul's API is unhealthy. Its checks are in its own file and in that of
//! its node (docs/formats.md).

use bramah_machine::internal::consul::NODES;
use bramah_machine::{Path, Permissions};
use bramah_wire::registry::ROOT;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The output of a node's check is repeated for each of its instances.
const SHOWN_BYTES: usize = 512;

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct FailingCheck {
    name: String,
    /// `warning` or `critical`.
    status: String,
    /// The first 512 bytes of its output. Without output, those of its notes, such as the reason for maintenance.
    #[serde(default)]
    output: String,
}

/// Leaves out the checks of a node that the caller may not read.
pub(super) fn failing(permissions: &Permissions<'_>, service: &str, id: &str) -> Option<Vec<FailingCheck>> {
    let checks = |directory: &str, name: &str, pointer: &str| {
        let path = Path::parse(&format!("{ROOT}/{directory}/{name}")).ok()?;
        let file = permissions.read(&path).ok()?.contents().ok()?;
        serde_json::from_slice::<Value>(&file.contents).ok()?.pointer(pointer)?.as_object().cloned()
    };
    let (node, _) = id.trim_start_matches('.').split_once('@')?;
    let own = checks(service, id, "/consul/service/checks")?;
    let all = checks(NODES, node, "/checks").into_iter().flatten().chain(own);
    let shown = all.filter_map(|(_, stored)| {
        let mut check = FailingCheck::deserialize(&stored).ok().filter(|check| check.status != "passing")?;
        if check.output.is_empty() {
            check.output.extend(stored["notes"].as_str());
        }
        check.output.truncate(check.output.floor_char_boundary(SHOWN_BYTES));
        Some(check)
    });
    Some(shown.collect())
}
