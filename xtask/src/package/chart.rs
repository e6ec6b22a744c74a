//! Packages the Helm chart.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::tools::Tool;
use super::{built, output, version};
use crate::helm::CHART;

pub(super) fn tools() -> Vec<Tool> {
    vec![Tool::new("Helm", "helm", &["version"])]
}

/// Writes the chart's archive into `folder`, and returns its path.
pub(super) fn build(root: &Path, folder: &Path) -> Result<PathBuf> {
    output(Command::new("helm").arg("package").arg(root.join(CHART)).arg("--destination").arg(folder))?;
    built(folder.join(format!("bramah-{}.tgz", version(root)?)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::package::testing::{folder_for, printed};
    use crate::workspace;

    #[test]
    fn the_chart_names_this_version_and_contains_the_alerts() {
        let Some(folder) = folder_for("chart", tools()) else { return };
        let root = workspace::root().unwrap();
        let chart = build(&root, &folder).unwrap();

        let file = |name: &str| printed(Command::new("tar").arg("-xzOf").arg(&chart).arg(name));
        let description = file("bramah/Chart.yaml");
        assert!(description.contains(&format!("appVersion: {}\n", version(&root).unwrap())), "{description}");
        // In the repository, this file is a symbolic link that leads out of the chart.
        assert_eq!(
            file("bramah/files/alerts.yml"),
            fs::read_to_string(root.join("monitoring/alerts.yml")).unwrap()
        );
    }
}
