//! The control plane of Kubernetes on loopback, with nodes that kwok simulates. docs/etcd-kubernetes.md has a smaller version.

use std::fs;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use xtask::go_programs;
use xtask::http;
use xtask::ports::free_addresses;
use xtask::processes::{self, Output, Process};
use xtask::suite::programs::{isolated, port, within};
use xtask::suite::setting::{Setting, command, on_path};

/// What simulated nodes and pods do, below `kustomize/stage` in the sources of kwok.
const STAGES: [&str; 4] = [
    "node/fast/node-initialize",
    "node/heartbeat-with-lease/node-heartbeat-with-lease",
    "pod/fast/pod-ready",
    "pod/fast/pod-delete",
];

/// Real nodes renew their leases independently of each other. By default kwok renews only four at a time. The
/// other values are its defaults, which it does not apply once it has such a file.
const KWOK_SETTINGS: &str = "\
apiVersion: config.kwok.x-k8s.io/v1alpha1
kind: KwokConfiguration
options:
  nodeLeaseParallelism: 64
  nodePlayStageParallelism: 4
  podPlayStageParallelism: 4
  podsOnNodeSyncParallelism: 1
  enablePodsOnNodeSyncListPager: true
";

const API_SERVER: &str = "kube-apiserver";

const CONTROLLER_MANAGER: &str = "kube-controller-manager";

const CLIENT_OPTIONS: &str =
    "--kubeconfig kubeconfig --secure-port 0 --kube-api-qps 200 --kube-api-burst 400";

/// How many nodes are created at the same time.
const CREATORS: usize = 8;

/// A node renews its lease every 10 s from its creation on, so this spreads the renewals of 1,000 nodes evenly.
const CREATION_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct ControlPlane {
    programs: PathBuf,
    /// The folder with kwok, if there are nodes.
    kwok: Option<PathBuf>,
    folder: PathBuf,
    secure: String,
    /// Where `kubectl proxy` offers the API as plain HTTP.
    pub(super) api: String,
    running: Vec<(&'static str, Process)>,
}

impl ControlPlane {
    /// Installs the programs, and writes their keys and settings.
    pub(super) fn prepare(setting: &Setting) -> Result<Self> {
        let programs = setting.with_go(go_programs::kubernetes)?;
        let kwok = Some(setting.with_go(go_programs::kwok)?);
        let stages = setting.with_go(go_programs::kwok_sources)?.join("kustomize/stage");
        for (number, stage) in STAGES.iter().enumerate() {
            let text = fs::read(stages.join(format!("{stage}.yaml")))?;
            fs::write(setting.folder.join(format!("stage-{number}.yaml")), text)?;
        }
        Ok(ControlPlane { kwok, ..Self::prepare_without_nodes(setting, programs)? })
    }

    /// Writes the keys and settings for the programs of Kubernetes in this folder.
    pub(super) fn prepare_without_nodes(setting: &Setting, programs: PathBuf) -> Result<Self> {
        let openssl = setting.debian("openssl", || on_path("openssl"))?;
        let mut key = command(&openssl, &["genrsa", "-out", "accounts.key", "2048"]);
        key.current_dir(&setting.folder);
        setting.install(key)?;
        let token = setting.install(command(&openssl, &["rand", "-hex", "16"]))?;
        let token = token.trim();
        let addresses = free_addresses(2)?;
        fs::write(setting.folder.join("tokens.csv"), format!("{token},admin,1,system:masters\n"))?;
        let cluster = json!({
            "server": format!("https://{}", addresses[0]),
            "certificate-authority": "certificates/apiserver.crt",
        });
        let settings = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{ "name": "test", "cluster": cluster }],
            "users": [{ "name": "admin", "user": { "token": token } }],
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "admin" } }],
        });
        fs::write(setting.folder.join("kubeconfig"), settings.to_string())?;
        let secure = addresses[0].clone();
        let api = addresses[1].clone();
        Ok(ControlPlane {
            programs,
            kwok: None,
            folder: setting.folder.clone(),
            secure,
            api,
            running: Vec::new(),
        })
    }

    pub(super) fn start(&mut self, store_urls: &str, options: &str) -> Result<()> {
        self.start_api(store_urls, options)?;
        self.start_controller_manager("")?;
        self.launch("kube-scheduler", CLIENT_OPTIONS)?;
        let mut kwok = "--kubeconfig kubeconfig --manage-all-nodes --node-lease-duration-seconds 40 \
                        --cidr 10.244.0.0/16 --config kwok.yaml"
            .to_owned();
        fs::write(self.folder.join("kwok.yaml"), KWOK_SETTINGS)?;
        for number in 0..STAGES.len() {
            kwok += &format!(" --config stage-{number}.yaml");
        }
        self.launch("kwok", &kwok)?;
        // Pods need this account, which the controller manager creates.
        within(180, || self.get("/api/v1/namespaces/default/serviceaccounts/default").map(drop))
    }

    /// Starts the API server, and the proxy through which `get` reaches it.
    pub(super) fn start_api(&mut self, store_urls: &str, options: &str) -> Result<()> {
        self.start_api_server(store_urls, options)?;
        self.launch("kubectl", &format!("proxy --kubeconfig kubeconfig --port {}", port(&self.api)))
    }

    /// Starts the controller manager, in the place of one that runs.
    pub(super) fn start_controller_manager(&mut self, options: &str) -> Result<()> {
        self.running.retain(|(name, _)| *name != CONTROLLER_MANAGER);
        let arguments = format!("{CLIENT_OPTIONS} --service-account-private-key-file accounts.key {options}");
        self.launch(CONTROLLER_MANAGER, &arguments)
    }

    pub(super) fn stop(&mut self) {
        self.running.clear();
    }

    /// Ends all programs, and starts an API server alone. It knows only what the store has.
    pub(super) fn restart_api_server_alone(&mut self, store_urls: &str, options: &str) -> Result<()> {
        self.running.retain(|(name, _)| *name == "kubectl");
        self.start_api_server(store_urls, options)
    }

    fn start_api_server(&mut self, store_urls: &str, options: &str) -> Result<()> {
        let arguments = format!(
            "--etcd-servers {store_urls} --bind-address 127.0.0.1 --secure-port {} --cert-dir certificates \
             --advertise-address 127.0.0.1 --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/24 \
             --token-auth-file tokens.csv --authorization-mode RBAC --service-account-issuer https://127.0.0.1 \
             --service-account-key-file accounts.key --service-account-signing-key-file accounts.key {options}",
            port(&self.secure)
        );
        self.launch(API_SERVER, &arguments)?;
        within(180, || self.kubectl("get --raw /readyz").map(drop))
    }

    fn launch(&mut self, name: &'static str, arguments: &str) -> Result<()> {
        let programs = self.kwok.as_ref().filter(|_| name == "kwok").unwrap_or(&self.programs);
        let mut command = isolated(programs.join(name), &self.folder);
        command.args(arguments.split_whitespace());
        let process = Process::start(command, &self.folder.join(format!("{name}.log")), Output::Log)?;
        self.running.push((name, process));
        Ok(())
    }

    /// The controller manager and the scheduler end if they cannot renew their leadership for 10 s.
    pub(super) fn all_alive(&self) -> Result<()> {
        for (name, process) in &self.running {
            ensure!(process.is_alive()?, "{name} ended: see its log in {}", self.folder.display());
        }
        Ok(())
    }

    pub(super) fn kubectl_command(&self, line: &str) -> std::process::Command {
        let mut command = isolated(self.programs.join("kubectl"), &self.folder);
        command.args(line.split(' ')).args(["--kubeconfig", "kubeconfig"]);
        command
    }

    pub(super) fn kubectl(&self, line: &str) -> Result<String> {
        let log = self.folder.join("last.log");
        fs::write(&log, "")?;
        processes::output(self.kubectl_command(line), &log, Duration::from_secs(120))
    }

    pub(super) fn get(&self, path: &str) -> Result<Value> {
        http::get(&self.api, path)
    }

    pub(super) fn list(&self, path: &str) -> Result<Vec<Value>> {
        match self.get(path)?["items"].take() {
            Value::Array(items) => Ok(items),
            _ => anyhow::bail!("{path} is not a list"),
        }
    }

    /// Creates nodes, and waits until all have a lease and take pods.
    pub(super) fn add_nodes(&self, count: usize) -> Result<()> {
        let began = Instant::now();
        let create = |number: usize| {
            thread::sleep((CREATION_INTERVAL * number as u32).saturating_sub(began.elapsed()));
            let room = json!({ "cpu": "32", "memory": "256Gi", "pods": "110" });
            let node = json!({
                "metadata": { "name": format!("node-{number}") },
                "status": { "allocatable": room, "capacity": room },
            });
            http::post(&self.api, "/api/v1/nodes", &node).map(drop)
        };
        thread::scope(|scope| {
            let creator = |first| scope.spawn(move || (first..count).step_by(CREATORS).try_for_each(create));
            let creators: Vec<_> = (0..CREATORS).map(creator).collect();
            creators.into_iter().try_for_each(|creator| creator.join().ok().context("a thread failed")?)
        })?;
        // An error inside of `Ok` ends the wait at once.
        within(600, || match self.all_alive() {
            Ok(()) => {
                self.nodes_are_ready(count).inspect_err(|_| thread::sleep(Duration::from_secs(2))).map(Ok)
            }
            ended => Ok(ended),
        })?
    }

    pub(super) fn nodes_are_ready(&self, count: usize) -> Result<()> {
        let leases = self.list("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases")?.len();
        ensure!(leases == count, "{leases} of {count} nodes have a lease");
        let nodes = self.list("/api/v1/nodes")?;
        let ready = nodes.iter().filter(|node| is_ready(node) && node["spec"]["taints"].is_null()).count();
        ensure!(ready == count, "{ready} of {count} nodes are ready");
        Ok(())
    }
}

/// Whether a node or a pod is ready.
pub(super) fn is_ready(object: &Value) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}
