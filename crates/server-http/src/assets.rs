//! The files of the dashboard, compiled into the program.

macro_rules! assets {
    ($($path:literal,)*) => {
        &[$(($path, include_str!(concat!("../dashboard/", $path))),)*]
    };
}

/// The path of each file below `dashboard/`, and its contents.
pub(crate) static ASSETS: &[(&str, &str)] = assets![
    "files/changes.js",
    "files/contents.js",
    "files/directory.js",
    "files/draft.js",
    "files/editor.js",
    "files/style.css",
    "files/tree.js",
    "files/view.js",
    "icon.svg",
    "index.html",
    "keyspace/consul.js",
    "keyspace/key.js",
    "keyspace/levels.js",
    "keyspace/list.js",
    "keyspace/style.css",
    "keyspace/view.js",
    "lib/api.js",
    "lib/format.js",
    "lib/json.js",
    "lib/paths.js",
    "lib/poll.js",
    "lib/scan.js",
    "lists/cells.js",
    "lists/hosts.js",
    "lists/locks.js",
    "lists/rights.js",
    "lists/routes.js",
    "lists/services.js",
    "lists/session.js",
    "lists/sessions.js",
    "lists/stores.js",
    "lists/usage.js",
    "main.js",
    "overview/charts.js",
    "overview/counters.js",
    "overview/facts.js",
    "overview/findings.js",
    "overview/replica.js",
    "overview/replicas.js",
    "overview/style.css",
    "overview/timeline.js",
    "overview/verdict.js",
    "overview/view.js",
    "parts/account.js",
    "parts/contents.js",
    "parts/dialog.js",
    "parts/filter.js",
    "parts/go-to.js",
    "parts/live.js",
    "parts/lock.js",
    "parts/own-data.js",
    "parts/table.js",
    "parts/text.js",
    "style.css",
    "vendor/preact.js",
];

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn no_file_of_the_dashboard_is_missing() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("dashboard");
        let mut paths = vec![root.clone()];
        while let Some(path) = paths.pop() {
            let extension = path.extension().and_then(|extension| extension.to_str());
            if path.is_dir() {
                paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            } else if matches!(extension, Some("html" | "js" | "css" | "svg")) {
                let is_listed = ASSETS.iter().any(|(listed, _)| root.join(listed) == path);
                assert!(is_listed, "add {} to ASSETS", path.display());
            }
        }
    }
}
