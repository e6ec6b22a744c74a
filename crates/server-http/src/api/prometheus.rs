//! The registry in the format of Prometheus' HTTP service discovery.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::services::{Registered, instances, readable};
use crate::call::Call;
use crate::problem::Result;
use crate::route::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/prometheus/targets", targets)
            .named("prometheus_targets", "List instances for Prometheus `http_sd_configs`"),
    ]
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct TargetOptions {
    /// Only instances of this service. Default: all services that the caller may read.
    service: Option<String>,
    /// Only instances with this tag.
    tag: Option<String>,
    /// Omit instances whose health is critical.
    healthy: bool,
}

/// One instance.
#[derive(Serialize, JsonSchema)]
struct TargetGroup {
    targets: Vec<String>,
    /// The labels `service`, `instance`, `health`, `zone`, `tags` and `metadata_NAME`, each prefixed with
    /// `__meta_bramah_`.
    labels: BTreeMap<String, String>,
}

async fn targets(call: Call, wanted: TargetOptions, (): ()) -> Result<Vec<TargetGroup>> {
    let reading = call.read_many(move |call, state| {
        let permissions = &state.permissions(call.principal());
        let services = match &wanted.service {
            Some(service) => vec![(service.clone(), instances(permissions, service)?)],
            None => readable(permissions)?.collect(),
        };
        let is_wanted = |Registered { instance, .. }: &&Registered| {
            (!wanted.healthy || instance.health.serves())
                && wanted.tag.as_ref().is_none_or(|tag| instance.tags.contains(tag))
        };
        Ok(services
            .iter()
            .flat_map(|(service, all)| all.iter().filter(is_wanted).map(|one| group(service, one)))
            .collect())
    });
    reading.await
}

fn group(service: &str, Registered { id, instance, .. }: &Registered) -> TargetGroup {
    let mut labels = BTreeMap::new();
    let mut label =
        |name: &str, value: &str| labels.insert(format!("__meta_bramah_{name}"), value.to_owned());
    label("service", service);
    label("instance", id);
    label("health", instance.health.name());
    label("zone", instance.zone.as_deref().unwrap_or_default());
    // The commas at both ends let a regular expression match any tag, as with Consul.
    label("tags", &format!(",{},", instance.tags.join(",")));
    for (name, value) in &instance.metadata {
        label(&format!("metadata_{}", name.replace(|char: char| !char.is_ascii_alphanumeric(), "_")), value);
    }
    TargetGroup { targets: vec![instance.authority()], labels }
}
