//! Checks that the chart renders its examples as intended, and that it refuses wrong values.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use super::program::{CHART, Helm};

/// The examples in the folder `ci` of the chart: what their objects contain, and what they do not.
const EXAMPLES: [(&str, &[&str], &[&str]); 3] = [
    (
        "single",
        &[
            "type: OnDelete",
            "memory: 1024Mi",
            "claimName: \"backups\"",
            "args: [\"snapshot\", \"verify\", \"/backups\"]",
        ],
        &["2=bramah-2", "kind: ValidatingAdmissionPolicy", "kind: NetworkPolicy", "HTTPS", "BRAMAH_RESTORE"],
    ),
    (
        "production",
        &[
            "5=bramah-5.bramah.$(POD_NAMESPACE).svc:7502",
            "- \"member.west.bramah\"",
            "- bramah-5.bramah.test.svc",
            "path: /readyz, port: clients, scheme: HTTPS",
            "BRAMAH_REQUIRE_TLS",
            "key: AWS_SECRET_ACCESS_KEY",
            "alert: BramahNoLeader",
            "{{ $labels.instance }}",
            "BRAMAH_CONSUL_LISTEN value: \"0.0.0.0:8500\"",
            "BRAMAH_CONSUL_DATACENTER value: \"west\"",
            "BRAMAH_CONSUL_CHECK_NETWORKS value: \"192.0.2.0/24,2001:db8::/32\"",
            "name: consul containerPort: 8500",
            "name: consul port: 8500",
            // Without a rule for egress, the leader's probes get out.
            "policyTypes: [\"Ingress\"] ingress: - ports: - port: 7501 - port: 8500 from:",
        ],
        &["BRAMAH_BOOTSTRAP", "alert: BramahSlowDisk", "port: clients }"],
    ),
    (
        "restore",
        &[
            "BRAMAH_RESTORE_FROM value: \"s3://backups/west\"",
            "BRAMAH_RESTORE_UNTIL value: \"2026-12-22T10:00:00Z\"",
            "BRAMAH_RESTORE_HISTORY value: \"0123456789012345\"",
            "AWS_SHARED_CREDENTIALS_FILE",
            "mountPath: \"/etc/bramah/mirrors/east\"",
            "BRAMAH_TLS_ACCEPT_PLAIN_TEXT",
        ],
        &["BRAMAH_BACKUP_TO", "AWS_ACCESS_KEY_ID", "BRAMAH_REQUIRE_TLS", "name: data", "8500"],
    ),
];

/// Wrong values, and a part of the error.
const REFUSED: [(&str, &str); 18] = [
    ("replica=3", "replica"),
    ("replicas=2", "replicas"),
    ("cell=West", "cell"),
    ("persistence.size=10GB", "size"),
    ("consul.enabled=true,consul.datacenter=eu.west", "datacenter"),
    ("consul.enabled=true,consul.checkNetworks={pods}", "checkNetworks"),
    ("consul.checkNetworks={192.0.2.0/24}", "needs consul.enabled"),
    ("restore.form=s3://a/b", "form"),
    ("restore.until=yesterday", "until"),
    ("restore.until=revision:7", "need restore.from"),
    ("restore.from=s3://a/b", "needs keys"),
    ("backup.to=/backups2,backup.existingClaim=a", "is on no volume"),
    ("backup.existingClaim=a", "no backups would be made"),
    ("backup.verify.enabled=true", "needs backup.to"),
    ("tls.existingSecret=a,tls.certManager.enabled=true", "not both"),
    ("podDisruptionBudget.enabled=false", "updates.guard needs"),
    ("tls.acceptPlainText=true", "need tls.existingSecret"),
    ("monitoring.prometheusRule.enabled=true,monitoring.prometheusRule.disabled={Typo}", "no alert Typo"),
];

/// The names of the examples, and their files below the root.
pub fn examples() -> impl Iterator<Item = (&'static str, String)> {
    EXAMPLES.iter().map(|(name, ..)| (*name, file_of(name)))
}

fn file_of(example: &str) -> String {
    format!("{CHART}/ci/{example}-values.yaml")
}

pub(super) fn checks(root: &Path, helm: &Helm) -> Vec<Result<()>> {
    let mut checks = vec![helm.lint(&[]), has_all_alerts(root, helm)];
    for (name, present, absent) in EXAMPLES {
        let file = file_of(name);
        checks.push(renders(helm, &file, present, absent).context(file));
    }
    checks.extend(REFUSED.iter().map(|(values, part)| refuses(helm, values, part).context(*values)));
    checks
}

fn renders(helm: &Helm, file: &str, present: &[&str], absent: &[&str]) -> Result<()> {
    helm.lint(&["--values", file])?;
    // On one line, so that a check can span a name and its value.
    let text = Vec::from_iter(helm.template(&["--values", file])?.split_whitespace()).join(" ");
    let missing = Vec::from_iter(present.iter().filter(|part| !text.contains(**part)));
    let extra = Vec::from_iter(absent.iter().filter(|part| text.contains(**part)));
    ensure!(missing.is_empty() && extra.is_empty(), "the objects lack {missing:?}, and contain {extra:?}");
    Ok(())
}

fn refuses(helm: &Helm, values: &str, part: &str) -> Result<()> {
    let Err(error) = helm.template(&["--set", values]) else { bail!("the chart accepts it") };
    ensure!(error.to_string().contains(part), "the error does not say {part:?}: {error}");
    Ok(())
}

fn has_all_alerts(root: &Path, helm: &Helm) -> Result<()> {
    let names = |text: &str| {
        Vec::from_iter(text.lines().filter_map(|line| Some(line.split_once("- alert: ")?.1.to_owned())))
    };
    let rendered = names(&helm.template(&["--set", "monitoring.prometheusRule.enabled=true"])?);
    let stored = names(&fs::read_to_string(root.join("monitoring/alerts.yml"))?);
    ensure!(
        !stored.is_empty() && rendered == stored,
        "the chart has other alerts than monitoring/alerts.yml"
    );
    Ok(())
}
