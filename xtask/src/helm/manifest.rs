//! Generates the plain manifest for Kubernetes from the chart.

use anyhow::{Context, Result};

use super::program::Helm;

pub const MANIFEST: &str = "packaging/kubernetes/bramah.yaml";

const HEAD: &str = "\
# A cell of three replicas, for Kubernetes 1.31 and later: kubectl apply --filename packaging/kubernetes/bramah.yaml
# `cargo xtask helm --write` generates this file from packaging/helm/bramah. docs/kubernetes.md explains both.

";

/// The order of the objects. The guard comes before the StatefulSet, whose change may start an update.
const KINDS: [&str; 6] = [
    "Service",
    "PodDisruptionBudget",
    "NetworkPolicy",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionPolicyBinding",
    "StatefulSet",
];

pub(super) fn generate(helm: &Helm) -> Result<String> {
    arrange(&helm.template(&["--set", "plainManifest=true"])?)
}

/// Removes what differs between the versions of `helm`: its remarks, empty lines, and the order of kinds.
fn arrange(rendered: &str) -> Result<String> {
    let mut objects = Vec::new();
    for document in format!("\n{rendered}").split("\n---\n").filter(|text| !text.trim().is_empty()) {
        let lines = || document.lines().filter(|line| !line.is_empty() && !line.starts_with("# Source: "));
        let kind = lines().find_map(|line| line.strip_prefix("kind: ")).context("an object has no kind")?;
        let place = KINDS.iter().position(|known| *known == kind);
        let place = place.with_context(|| format!("the manifest has no place for a {kind}"))?;
        objects.push((place, lines().flat_map(|line| [line, "\n"]).collect::<String>()));
    }
    objects.sort_by_key(|(place, _)| *place);
    Ok(HEAD.to_owned() + &Vec::from_iter(objects.into_iter().map(|(_, text)| text)).join("---\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_sorted_and_keep_their_comments() {
        let rendered = "---\n# Source: a\nkind: StatefulSet\n\n---\n# Source: b\n# Why.\nkind: Service\n";
        assert_eq!(
            arrange(rendered).unwrap(),
            format!("{HEAD}# Why.\nkind: Service\n---\nkind: StatefulSet\n")
        );
        assert!(arrange("---\nkind: Secret\n").is_err());
    }
}
