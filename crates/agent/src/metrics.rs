//! The metrics of an agent. They need no token, so they name no service.

use std::sync::atomic::Ordering::Relaxed;

use bramah_consul::answer::Answer;
use bramah_consul::request::Target;
use bramah_metrics::{Kind, MetricsText};
use serde_json::{Value, json};

use crate::host::Host;

const PREFIX: &str = "bramah_agent_";

/// Each with its kind, its description and its value.
fn all(host: &Host) -> [(&'static str, Kind, &'static str, u64); 5] {
    let is_present = host.link.borrow().is_present;
    let services = host.remembered.lock().as_ref().map_or(0, |holdings| holdings.services.len());
    let refused = host.refusals.lock().refused.len();
    let pending = host.ledger.as_ref().map_or(0, |ledger| ledger.lock().pending.len());
    let dropped = host.dropped.load(Relaxed);
    [
        ("has_session", Kind::Gauge, "Whether the agent has a session in the cell", is_present.into()),
        ("services", Kind::Gauge, "Services that the cell last had on the node", services as u64),
        ("refused_services", Kind::Gauge, "Services in the files that the cell refuses", refused as u64),
        ("pending_changes", Kind::Gauge, "Changes that wait for the cell", pending as u64),
        ("dropped_changes_total", Kind::Counter, "Accepted changes that the cell has refused later", dropped),
    ]
}

/// For Prometheus.
pub(crate) fn text(host: &Host) -> Answer {
    let mut text = MetricsText::new(PREFIX);
    for (name, kind, help, value) in all(host) {
        text.single(name, kind, help, value);
    }
    Answer { media_type: Some(MetricsText::CONTENT_TYPE), ..Answer::text(text.finish()) }
}

/// Answers `agent/metrics`. Consul's counters cover only its last interval, so a total is a gauge in its JSON.
pub(crate) fn answer(host: &Host, target: &Target) -> Answer {
    if target.text("format") == Some("prometheus") {
        return text(host);
    }
    let gauges = all(host).map(
        |(name, _, _, value)| json!({ "Name": format!("{PREFIX}{name}"), "Value": value, "Labels": {} }),
    );
    Answer::json(json!({ "Gauges": Value::from_iter(gauges), "Points": [], "Counters": [], "Samples": [] }))
}
