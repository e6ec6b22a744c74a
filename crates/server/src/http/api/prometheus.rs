//! The registry in the format of Prometheus' HTTP service discovery.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::services::{Registered, instances, readable};
use crate::http::call::Call;
use crate::http::problem::Result;
use crate::http::route::Route;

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
    // The commas at both ends let a regular expression match any tag, as with Consul.
    let tags = format!(",{},", instance.tags.join(","));
    let zone = instance.zone.as_deref().unwrap_or_default();
    let fixed = [
        ("service", service),
        ("instance", id),
        ("health", instance.health.name()),
        ("zone", zone),
        ("tags", &tags),
    ];
    let metadata = instance.metadata.iter().map(|(name, value)| {
        (
            format!("metadata_{}", name.replace(|char: char| !char.is_ascii_alphanumeric(), "_")),
            value.as_str(),
        )
    });
    let labels = fixed.into_iter().map(|(name, value)| (name.to_owned(), value)).chain(metadata);
    let labels = labels.map(|(name, value)| (format!("__meta_bramah_{name}"), value.to_owned())).collect();
    TargetGroup { targets: vec![instance.authority()], labels }
}
