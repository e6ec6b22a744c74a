//! Real `helm` installs, updates and restores a cell, against the API server and the controller of StatefulSets.

use std::env;
use std::fs;
use std::path::{self, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};
use xtask::helm::{self, CHART, MANIFEST};
use xtask::suite::programs::{isolated, within};
use xtask::suite::setting::{Setting, command, on_path};
use xtask::suite::tally::{Missing, Tally};
use xtask::{go_programs, http, processes};

use super::control_plane::ControlPlane;
use super::kubelet::{Kubelet, Pods, is_stopping, serves};

/// Each controller has its own account, as in real clusters. The controllers for nodes would remove the pods.
const CONTROLLERS: &str = "--leader-elect=false --use-service-account-credentials \
                           --controllers statefulset,disruption,garbagecollector,serviceaccount,pvc-protection";

const AS_CONTROLLER: &str = "--as system:serviceaccount:kube-system:statefulset-controller";

/// The custom resources that the chart uses: group, kind and plural.
const CUSTOM: [(&str, &str, &str); 4] = [
    ("cert-manager.io", "Certificate", "certificates"),
    ("cert-manager.io", "Issuer", "issuers"),
    ("monitoring.coreos.com", "PodMonitor", "podmonitors"),
    ("monitoring.coreos.com", "PrometheusRule", "prometheusrules"),
];

const INSTALL: &str = "install --set updates.minReadySeconds=1";

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    if on_path("helm").is_none() {
        bail!(Missing(helm::NOT_INSTALLED.to_owned()));
    }
    let mut plane = ControlPlane::prepare_without_nodes(setting, programs(setting)?)?;
    let cluster = setting.cluster(1)?;
    tally.step("the API server starts", || plane.start_api(&cluster.urls(), ""))?;

    // The controller updates in another way with this gate, whose default depends on the version.
    for gate in [true, false] {
        plane.start_controller_manager(&format!(
            "{CONTROLLERS} --feature-gates MaxUnavailableStatefulSet={gate}"
        ))?;
        println!("with MaxUnavailableStatefulSet={gate}:");
        let namespace = format!("gate-{gate}");
        life(&Release::new(setting, &plane, &namespace)?, tally)?;
    }
    tally.step("without the guard, the same update takes the majority down", || {
        let release = Release::new(setting, &plane, "unguarded")?;
        release.helm(&format!("{INSTALL} --set updates.guard=false"))?;
        release.settle()?;
        release.kubelet.report("bramah-1", false)?;
        release.seen_with_one_down()?;
        release.helm("upgrade --reuse-values --set image.tag=new")?;
        release.seen_with_one_down()?;
        ensure!(is_stopping(&release.kubelet.pods()?["bramah-3"]), "the controller waited by itself");
        Ok(())
    })?;
    plain_manifest(&Release::new(setting, &plane, "plain")?, tally)?;
    define_custom_resources(&plane)?;
    for (name, file) in helm::examples() {
        tally.step(&format!("the example {name} is installed, and its pods are admitted"), || {
            let release = Release::new(setting, &plane, name)?;
            fs::write(setting.folder.join("values.yaml"), fs::read(setting.root.join(&file))?)?;
            release.helm("install --values values.yaml")?;
            let replicas = release.kubelet.kubectl("get statefulsets --output jsonpath={..spec.replicas}")?;
            release.kubelet.wait_for(replicas.parse()?)?;
            for job in release.kubelet.kubectl("get cronjobs --output name")?.lines() {
                release.kubelet.kubectl(&format!("create job trial --from {job} --warnings-as-errors"))?;
            }
            Ok(())
        })?;
    }
    plane.all_alive()
}

/// `$BRAMAH_KUBERNETES` names a folder with the programs of another version.
fn programs(setting: &Setting) -> Result<PathBuf> {
    match env::var_os("BRAMAH_KUBERNETES").filter(|folder| !folder.is_empty()) {
        Some(folder) => Ok(path::absolute(folder)?),
        None => setting.with_go(go_programs::kubernetes),
    }
}

fn life(release: &Release<'_>, tally: &mut Tally) -> Result<()> {
    let kubelet = &release.kubelet;
    tally.step("all pods start although none is ready", || {
        release.helm(INSTALL)?;
        kubelet.wait_for(3)?;
        release.settle().map(drop)
    })?;
    tally.step("an update with one pod down deletes no other pod, and ends once it is back", || {
        release.update_with_one_down(|| release.helm("upgrade --reuse-values --set image.tag=second"))
    })?;
    tally.step("a pod that is stopping holds an update back, although it is still ready", || {
        let before = kubelet.pods()?;
        kubelet.kubectl("delete pod bramah-1 --wait=false")?;
        release.seen_with_one_down()?;
        release.helm("upgrade --reuse-values --set image.tag=third")?;
        release.seen_with_one_down()?;
        release.others_are_untouched(&before)?;
        release.finish_update()
    })?;
    tally.step("all pods come back when all are deleted at once", || {
        kubelet.kubectl("delete pods --all --force --grace-period 0 --wait=false")?;
        kubelet.wait_for(3)?;
        release.settle().map(drop)
    })?;
    tally.step("another number of replicas is refused", || {
        let Err(error) = release.helm("upgrade --reuse-values --set replicas=1") else { bail!("it is not") };
        ensure!(error.to_string().contains("the cell has 3 replicas"), error);
        Ok(())
    })?;
    tally.step("a restore starts all pods on new volumes, and keeps the old ones", || restore(release))?;
    tally.step("the cell can be scaled to no pods", || {
        kubelet.kubectl("scale statefulset bramah --replicas 0")?;
        release.wait_until_gone()
    })?;
    // An API server stops watching disruption budgets for good once no policy reads them, so one policy must stay.
    tally.step("the guard also holds after the release was removed and installed again", || {
        release.helm("uninstall")?;
        let kept = format!("validatingadmissionpolicybinding bramah-update-count.{}", kubelet.namespace);
        kubelet.kubectl(&format!("get {kept}"))?;
        release.helm(INSTALL)?;
        release.settle()?;
        release.update_with_one_down(|| release.helm("upgrade --reuse-values --set image.tag=fourth"))
    })
}

/// The steps of docs/kubernetes.md.
fn restore(release: &Release<'_>) -> Result<()> {
    let kubelet = &release.kubelet;
    let restores =
        |pod: &Value| pod["spec"]["containers"][0]["env"].to_string().contains("BRAMAH_RESTORE_FROM");
    release.helm("upgrade --reuse-values --set backup.to=s3://backups/main,backup.s3.existingSecret=s3")?;
    kubelet.kubectl("delete statefulset bramah --cascade=foreground --wait=false")?;
    release.wait_until_gone()?;
    kubelet.kubectl("delete statefulset bramah --cascade=foreground --ignore-not-found")?;
    release.helm("upgrade --reuse-values --set restore.from=s3://backups/main,persistence.name=restored")?;
    ensure!(kubelet.wait_for(3)?.values().all(restores), "a pod does not restore");
    let claims = kubelet.kubectl("get persistentvolumeclaims --output name")?;
    ensure!(claims.matches("/data-").count() == 3 && claims.matches("/restored-").count() == 3, "{claims}");
    release.settle()?;
    release.helm("upgrade --reuse-values --set restore.from=,restore.until=,restore.history=")?;
    release.finish_update()?;
    ensure!(!kubelet.pods()?.values().any(restores), "a pod would restore again");
    Ok(())
}

fn plain_manifest(release: &Release<'_>, tally: &mut Tally) -> Result<()> {
    let kubelet = &release.kubelet;
    let setting = release.kubelet.setting;
    tally.step("the plain manifest has the same guard", || {
        let text = fs::read_to_string(setting.root.join(MANIFEST))?;
        fs::write(
            setting.folder.join("plain.yaml"),
            text.replace("minReadySeconds: 10", "minReadySeconds: 1"),
        )?;
        kubelet.kubectl("apply --filename plain.yaml")?;
        release.settle()?;
        release.update_with_one_down(|| kubelet.kubectl("set image statefulset/bramah bramah=bramah:new"))
    })?;
    tally.step("a release takes over its cell, restarts no pod for that, and updates it", || {
        let before = kubelet.pods()?;
        let version = setting.install(command("helm", &["version", "--short"]))?;
        let client_side = if version.starts_with("v3.") { "" } else { " --server-side=false" };
        let values = "--set selectByInstance=false,image.tag=new";
        release.helm(&format!("{INSTALL} --take-ownership {values}{client_side}"))?;
        let after = release.settle()?;
        ensure!(before.values().map(uid).eq(after.values().map(uid)), "a pod was replaced");
        release.helm("upgrade --reset-then-reuse-values --set image.tag=newer")?;
        release.finish_update()
    })
}

/// Without their operators and schemas, the API server only stores such objects.
fn define_custom_resources(plane: &ControlPlane) -> Result<()> {
    for (group, kind, plural) in CUSTOM {
        let schema = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
        let version =
            json!({ "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": schema } });
        let names = json!({ "kind": kind, "plural": plural });
        let definition = json!({
            "metadata": { "name": format!("{plural}.{group}") },
            "spec": { "group": group, "scope": "Namespaced", "names": names, "versions": [version] },
        });
        http::post(&plane.api, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition)?;
        within(120, || plane.kubectl(&format!("get {plural}.{group}")))?;
    }
    Ok(())
}

fn uid(pod: &Value) -> &Value {
    &pod["metadata"]["uid"]
}

/// The release `bramah` in a namespace of its own.
struct Release<'a> {
    kubelet: Kubelet<'a>,
}

impl<'a> Release<'a> {
    /// Creates the namespace, which admits only pods that meet the strictest standard of Kubernetes.
    fn new(setting: &'a Setting, plane: &'a ControlPlane, namespace: &'a str) -> Result<Self> {
        let labels = json!({ "pod-security.kubernetes.io/enforce": "restricted" });
        let object = json!({ "metadata": { "name": namespace, "labels": labels } });
        within(120, || plane.get("/api/v1/namespaces"))?;
        http::post(&plane.api, "/api/v1/namespaces", &object)?;
        within(180, || plane.get(&format!("/api/v1/namespaces/{namespace}/serviceaccounts/default")))?;
        Ok(Release { kubelet: Kubelet { setting, plane, namespace } })
    }

    /// Runs a line such as `upgrade --reuse-values`, and adds the release and the chart.
    fn helm(&self, line: &str) -> Result<String> {
        let Kubelet { setting, namespace, .. } = self.kubelet;
        let mut command = isolated("helm", &setting.folder);
        command.args(line.split(' ')).args([
            "--kubeconfig",
            "kubeconfig",
            "--namespace",
            namespace,
            "bramah",
        ]);
        if line != "uninstall" {
            command.arg(setting.root.join(CHART));
        }
        let log = setting.folder.join("helm.log");
        fs::write(&log, "")?;
        processes::output(command, &log, Duration::from_secs(300))
    }

    fn stateful_set(&self) -> Result<Value> {
        self.kubelet
            .plane
            .get(&format!("/apis/apps/v1/namespaces/{}/statefulsets/bramah", self.kubelet.namespace))
    }

    /// The controller writes the status after it has acted, so it has then deleted what it wants to delete.
    fn seen_with_one_down(&self) -> Result<()> {
        within(120, || {
            let set = self.stateful_set()?;
            let status = &set["status"];
            let is_seen = status["observedGeneration"] == set["metadata"]["generation"];
            ensure!(is_seen, "{status}");
            let healthy =
                self.kubelet.kubectl("get pdb bramah --output jsonpath={.status.currentHealthy}")?;
            ensure!(healthy.parse::<u32>()? < 3, "the disruption budget counts all pods");
            Ok(())
        })
    }

    /// Plays the kubelets until all pods are current and available. Returns the fewest that served meanwhile.
    fn work_until_current(&self) -> Result<usize> {
        let mut fewest = 3;
        within(300, || {
            let serving = self.kubelet.work()?.values().filter(|pod| serves(pod)).count();
            fewest = fewest.min(serving);
            let set = self.stateful_set()?;
            let status = &set["status"];
            let is_seen = status["observedGeneration"] == set["metadata"]["generation"];
            let is_current = status["updatedReplicas"] == 3 && status["availableReplicas"] == 3;
            ensure!(serving == 3 && is_seen && is_current, "{status}");
            Ok(())
        })?;
        Ok(fewest)
    }

    fn settle(&self) -> Result<Pods> {
        self.work_until_current()?;
        self.kubelet.pods()
    }

    fn finish_update(&self) -> Result<()> {
        let fewest = self.work_until_current()?;
        ensure!(fewest >= 2, "only {fewest} of the pods served at one time");
        Ok(())
    }

    fn wait_until_gone(&self) -> Result<()> {
        within(300, || {
            let pods = self.kubelet.work()?;
            ensure!(pods.is_empty(), "there are {:?}", pods.keys());
            Ok(())
        })
    }

    /// Waits until the policies are in force, which takes a moment after their creation.
    fn guard_refuses(&self) -> Result<()> {
        within(120, || {
            match self.kubelet.kubectl(&format!("delete pod bramah-3 --dry-run=server {AS_CONTROLLER}")) {
                Ok(_) => bail!("the controller may delete bramah-3"),
                Err(error) if error.to_string().contains("this replica keeps running") => Ok(()),
                Err(error) => Err(error),
            }
        })
    }

    fn update_with_one_down(&self, update: impl Fn() -> Result<String>) -> Result<()> {
        let before = self.kubelet.pods()?;
        self.kubelet.report("bramah-1", false)?;
        self.seen_with_one_down()?;
        self.guard_refuses()?;
        update()?;
        self.seen_with_one_down()?;
        self.others_are_untouched(&before)?;
        // The controller creates a missing pod and deletes the next one in a single pass.
        for _ in 0..5 {
            self.kubelet.remove("bramah-1")?;
            within(120, || self.kubelet.report("bramah-1", false))?;
            self.others_are_untouched(&before)?;
        }
        self.finish_update()
    }

    fn others_are_untouched(&self, before: &Pods) -> Result<()> {
        let now = self.kubelet.pods()?;
        for name in ["bramah-2", "bramah-3"] {
            let is_same = now.get(name).is_some_and(|pod| serves(pod) && uid(pod) == uid(&before[name]));
            ensure!(is_same, "{name} was deleted");
        }
        Ok(())
    }
}
