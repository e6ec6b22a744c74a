//! Plays the scheduler and the kubelets for the pods of one namespace, so that a test decides when each is ready.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use xtask::http;
use xtask::suite::programs::within;
use xtask::suite::setting::{Setting, command};

use super::control_plane::{ControlPlane, is_ready};

/// Pods by their names.
pub(super) type Pods = BTreeMap<String, Value>;

pub(super) struct Kubelet<'a> {
    pub(super) setting: &'a Setting,
    pub(super) plane: &'a ControlPlane,
    pub(super) namespace: &'a str,
}

impl Kubelet<'_> {
    pub(super) fn kubectl(&self, line: &str) -> Result<String> {
        self.plane.kubectl(&format!("{line} --namespace {}", self.namespace))
    }

    pub(super) fn pods(&self) -> Result<Pods> {
        let pods = self.plane.list(&format!("/api/v1/namespaces/{}/pods", self.namespace))?;
        let named = |pod: Value| Some((pod["metadata"]["name"].as_str()?.to_owned(), pod));
        pods.into_iter().map(named).collect::<Option<_>>().context("a pod has no name")
    }

    /// Waits until there are this many pods, of which none is stopping.
    pub(super) fn wait_for(&self, count: usize) -> Result<Pods> {
        within(120, || {
            let pods = self.pods()?;
            ensure!(pods.len() == count && !pods.values().any(is_stopping), "there are {:?}", pods.keys());
            Ok(pods)
        })
    }

    /// Runs a pod, and reports whether it is ready. Once it has a node, a deletion lasts until `remove`.
    pub(super) fn report(&self, name: &str, ready: bool) -> Result<()> {
        let path = format!("/api/v1/namespaces/{}/pods/{name}", self.namespace);
        if self.plane.get(&path)?["spec"]["nodeName"].is_null() {
            let binding = json!({ "metadata": { "name": name }, "target": { "name": "node" } });
            http::post(&self.plane.api, &format!("{path}/binding"), &binding)?;
        }
        let now = self.setting.install(command("date", &["-u", "+%Y-%m-%dT%H:%M:%SZ"]))?;
        let status = if ready { "True" } else { "False" };
        let condition = json!({ "type": "Ready", "status": status, "lastTransitionTime": now.trim() });
        let patch = json!({ "status": { "phase": "Running", "conditions": [condition] } });
        self.kubectl(&format!("patch pod {name} --subresource status --type merge --patch {patch}")).map(drop)
    }

    /// Removes a pod, as a kubelet does once its containers have ended.
    pub(super) fn remove(&self, name: &str) -> Result<()> {
        self.kubectl(&format!("delete pod {name} --force --grace-period 0 --wait=false")).map(drop)
    }

    /// Removes the pods that are stopping, and makes the others ready. Returns the pods as they were before.
    pub(super) fn work(&self) -> Result<Pods> {
        let pods = self.pods()?;
        for (name, pod) in &pods {
            if is_stopping(pod) {
                self.remove(name)?;
            } else if !is_ready(pod) {
                self.report(name, true)?;
            }
        }
        Ok(pods)
    }
}

pub(super) fn is_stopping(pod: &Value) -> bool {
    !pod["metadata"]["deletionTimestamp"].is_null()
}

pub(super) fn serves(pod: &Value) -> bool {
    is_ready(pod) && !is_stopping(pod)
}
