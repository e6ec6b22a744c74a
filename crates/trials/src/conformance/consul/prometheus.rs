//! Prometheus finds its targets in the catalog.

use std::fs;

use anyhow::Result;
use serde_json::json;
use xtask::http;
use xtask::ports::free_address;
use xtask::suite::setting::Setting;
use xtask::suite::tally::Tally;

use super::site::{Site, becomes, sorted, text};
use super::tool::Tool;

pub(crate) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let prometheus = Tool::from_conda(setting, "prometheus=2.34.0", "prometheus")?;
    let mut site = Site::at_follower(setting)?;
    let address = free_address()?;
    let discovery = json!({ "server": site.http, "tags": ["metrics"], "refresh_interval": "1s" });
    let job = json!({ "job_name": "web", "scrape_interval": "1s", "consul_sd_configs": [discovery] });
    fs::write(setting.folder.join("prometheus.yml"), json!({ "scrape_configs": [job] }).to_string())?;
    let _prometheus = prometheus.start("prometheus", &format!("--web.listen-address {address}"))?;
    let has_targets = |expected| {
        becomes(expected, || {
            Ok(sorted(&http::get(&address, "/api/v1/targets")?["data"]["activeTargets"], |target| {
                let label = |name| text(&target["discoveredLabels"][format!("__meta_consul_{name}")]);
                [label("dc"), label("service_metadata_colour"), label("health"), text(&target["health"])]
                    .join("/")
            }))
        })
    };
    site.register("untagged", &[])?;
    let blue = site.register("blue", &["metrics"])?;
    tally.step("the instance with the tag is scraped", || has_targets("dc1/blue/passing/up"))?;
    tally.step("the leader is killed", || site.kill_leader())?;
    site.register("green", &["metrics"])?;
    blue.set_healthy(false);
    tally.step("a new instance and a failed check are seen", || {
        has_targets("dc1/blue/critical/up dc1/green/passing/up")
    })?;
    site.put("agent/service/deregister/blue", "")?;
    tally.step("a deregistered instance is dropped", || has_targets("dc1/green/passing/up"))
}
