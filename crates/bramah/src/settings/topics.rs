//! Arranges the settings by topic, for the help and the reference page.

use super::table::{SETTINGS, Setting};

/// Each topic with the beginnings of its keys. A setting belongs to the longest one that fits.
const TOPICS: [(&str, &[&str]); 11] = [
    (
        "Cell and members",
        &["cell", "replica", "members", "bootstrap", "join", "replace", "hold_version", "mirror_"],
    ),
    (
        "Addresses and connections",
        &["clients.", "peers.", "max_connections", "http.", "principal_rates", "stop_timeout"],
    ),
    ("Elections", &["heartbeat", "election_", "leader_priority"]),
    ("Disk and memory", &["data", "memory_limit", "slow_disk", "digest_interval", "log.", "snapshot."]),
    ("TLS and identity", &["tls.", "clients.tls_", "require_", "token_"]),
    ("etcd's protocol", &["etcd."]),
    ("Consul's API", &["consul."]),
    ("DNS", &["dns."]),
    ("Backups", &["backup."]),
    ("Restoring", &["restore."]),
    ("Logs and traces", &["log_", "audit.", "traces."]),
];

fn topic_of(setting: &Setting) -> Option<&'static str> {
    let beginnings = TOPICS.iter().flat_map(|(topic, keys)| keys.iter().map(move |key| (*topic, *key)));
    let fitting = beginnings.filter(|(_, key)| setting.key.starts_with(key));
    fitting.max_by_key(|(_, key)| key.len()).map(|(topic, _)| topic)
}

/// All settings. A test of the flags fails for one that has no topic.
pub fn by_topic() -> impl Iterator<Item = (&'static str, Vec<&'static Setting>)> {
    let settings = |topic| SETTINGS.iter().filter(|setting| topic_of(setting) == Some(topic)).collect();
    TOPICS.into_iter().map(move |(topic, _)| (topic, settings(topic)))
}
