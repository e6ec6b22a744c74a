//! Tries the alerts and the dashboard in a Prometheus that scrapes a real cell.
//!
//! A query with a wrong name or label is valid, and merely finds nothing. Only real metrics show such mistakes.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::Result;
use serde_json::Value;
use xtask::{processes, workspace};

use super::prometheus::{JOB, Prometheus};
use crate::bench::Scratch;
use crate::bench::bramah::Bramah;
use crate::bench::cell::{Cell, REPLICAS};

/// How long Prometheus may take to show what is expected.
const LIMIT: Duration = Duration::from_secs(60);

/// The alerts that the loss of a majority raises. Others, such as that for a slow disk, depend on the machine.
const OUTAGE_ALERTS: [&str; 2] = ["BramahReplicaDown", "BramahNoLeader"];

pub(super) fn problems(root: &Path, program: &Path) -> Result<Vec<String>> {
    // Only a cell with backups has all metrics.
    let bramah = Bramah::at(program)?.with_archive();
    let scratch = Scratch::new(&workspace::target(root)?)?;
    let mut cell = Cell::start(&bramah, &scratch.folder.join("cell"))?;
    let addresses = cell.addresses();
    let targets: Vec<&str> = addresses.split(',').collect();
    let prometheus = Prometheus::start(&scratch.folder, &root.join("monitoring/alerts.yml"), &targets)?;
    let dashboard = serde_json::from_slice(&fs::read(root.join("monitoring/grafana-dashboard.json"))?)?;
    let queries = dashboard_queries(&dashboard);

    let mut problems = lasting(|| {
        // Quantiles need requests between two scrapes.
        let mut write = Command::new(&bramah.program);
        write.args(["set", "/file", "contents", "--addresses", &addresses]);
        processes::output(write, &scratch.folder.join("set.log"), LIMIT)?;
        Ok([without_data(&prometheus, &queries)?, wrong_alerts(&prometheus, false)?].concat())
    })?;
    // The leader remains, and must notice that it leads nobody.
    let leader = cell.leader()?;
    (0..REPLICAS).filter(|replica| *replica != leader).for_each(|replica| cell.kill(replica));
    problems.extend(lasting(|| wrong_alerts(&prometheus, true))?);
    println!(
        "monitoring: tried {} alerts and {} queries on a cell",
        prometheus.rules()?.len(),
        queries.len()
    );
    Ok(problems)
}

/// The problems that are still there after [`LIMIT`].
fn lasting(find: impl Fn() -> Result<Vec<String>>) -> Result<Vec<String>> {
    let ends = Instant::now() + LIMIT;
    loop {
        let found = find();
        if found.as_ref().is_ok_and(Vec::is_empty) || Instant::now() > ends {
            return found;
        }
        thread::sleep(Duration::from_secs(1));
    }
}

/// Those of the queries, and of the selectors in all rules, that find nothing.
fn without_data(prometheus: &Prometheus, queries: &[String]) -> Result<Vec<String>> {
    let rules = prometheus.rules()?;
    let of_rules = rules.iter().filter_map(|rule| rule["query"].as_str()).flat_map(selectors);
    let mut problems = Vec::new();
    for query in queries.iter().map(String::as_str).chain(of_rules) {
        if !prometheus.has_data(query)? {
            problems.push(format!("no data for {query}"));
        }
    }
    Ok(problems)
}

fn wrong_alerts(prometheus: &Prometheus, is_outage: bool) -> Result<Vec<String>> {
    let rules = prometheus.rules()?;
    let failed = rules.iter().filter(|rule| rule["health"] != "ok");
    let failed = failed.map(|rule| format!("{} was not evaluated: {}", rule["name"], rule["lastError"]));
    let is_raised = |name: &str| rules.iter().any(|rule| rule["name"] == name && rule["state"] != "inactive");
    let wrong = OUTAGE_ALERTS.into_iter().filter(|name| is_raised(name) != is_outage);
    let mistake = if is_outage { "is not raised without a majority" } else { "is raised in a healthy cell" };
    Ok(failed.chain(wrong.map(|name| format!("{name} {mistake}"))).collect())
}

/// The queries of all panels and variables, with the values that Grafana would insert.
fn dashboard_queries(part: &Value) -> Vec<String> {
    let of_variable = || {
        let arguments = part["query"].as_str()?.strip_prefix("label_values(")?.strip_suffix(')')?;
        arguments.rsplit_once(',').map(|(selector, _)| selector)
    };
    if let Some(query) = part["expr"].as_str().or_else(of_variable) {
        return vec![query.replace("$job", JOB).replace("$instance", ".*").replace("$__rate_interval", "1m")];
    }
    match part {
        Value::Array(items) => items.iter().flat_map(dashboard_queries).collect(),
        Value::Object(fields) => fields.values().flat_map(dashboard_queries).collect(),
        _ => Vec::new(),
    }
}

/// Each metric of Bramah in a query, with the labels that it must have.
fn selectors(query: &str) -> impl Iterator<Item = &str> {
    query.match_indices("bramah_").map(|(start, _)| {
        let text = &query[start..];
        let rest = text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
        let labels = rest.strip_prefix('{').and_then(|labels| labels.split_once('}'));
        &text[..text.len() - labels.map_or(rest, |(_, rest)| rest).len()]
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn selectors_keep_their_labels() {
        let found: Vec<&str> = selectors(r#"rate(bramah_a{kind="b"}[5m]) / up{c="d"} > bramah_e"#).collect();
        assert_eq!(found, [r#"bramah_a{kind="b"}"#, "bramah_e"]);
    }

    #[test]
    fn queries_are_found_in_rows_and_variables() {
        let dashboard = json!({
            "panels": [{ "panels": [{ "targets": [{ "expr": "a{job=~'$job'}[$__rate_interval]" }] }] }],
            "templating": { "list": [{ "query": "prometheus" }, { "query": { "query": "label_values(b, job)" } }] },
        });
        assert_eq!(dashboard_queries(&dashboard), ["a{job=~'bramah'}[1m]", "b"]);
    }
}
