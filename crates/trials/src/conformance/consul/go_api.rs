//! The tests that Go's client of Consul has for itself. Each starts a server of its own, in a network with only loopback.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use xtask::go_programs;
use xtask::suite::programs::{self, isolated};
use xtask::suite::setting::{Setting, command, on_path};
use xtask::suite::stores::Store;
use xtask::suite::tally::{LeftOut, Missing, Tally};

use crate::conformance::go_tests;

const API: (&str, &str) = ("github.com/hashicorp/consul/api", "v1.34.5");
const SDK: (&str, &str) = ("github.com/hashicorp/consul/sdk", "v0.18.2");

/// The folders of the packages, and their files with tests of keys, sessions, locks and discovery.
const PACKAGES: [(&str, &[&str]); 2] = [
    ("", &["kv", "txn", "session", "lock", "semaphore", "catalog", "health", "agent", "status"]),
    ("/watch", &["funcs"]),
];

/// The arguments of `unshare`. Some tests name hosts on the internet.
const ONLY_LOOPBACK: [&str; 6] =
    ["--map-root-user", "--net", "sh", "-c", r#"ip link set lo up && exec "$@""#, "sh"];

const MESH: &str = "there is no mesh";
const PROXY: &str = "it also registers a proxy of the mesh";

const LEFT_OUT: LeftOut = &[
    ("TestAPI_AgentConnectAuthorize", MESH),
    ("TestAPI_AgentConnectCALeaf", MESH),
    ("TestAPI_AgentConnectCARoots_empty", MESH),
    ("TestAPI_AgentConnectCARoots_list", MESH),
    ("TestAPI_AgentServices_ExternalConnectProxy", MESH),
    ("TestAPI_AgentServices_SidecarService", MESH),
    ("TestAPI_CatalogConnect", MESH),
    ("TestAPI_CatalogConnectNative", MESH),
    ("TestAPI_CatalogConnect_Filter", MESH),
    ("TestAPI_CatalogGatewayServices_Ingress", MESH),
    ("TestAPI_CatalogGatewayServices_Terminating", MESH),
    ("TestAPI_CatalogServiceUnmanagedProxy", MESH),
    ("TestAPI_HealthConnect", MESH),
    ("TestAPI_HealthConnect_Filter", MESH),
    ("TestAPI_HealthIngress", MESH),
    ("TestAgentService_ExposeChecks", MESH),
    ("TestAgentService_Register_MeshGateway", MESH),
    ("TestAgentService_Register_TerminatingGateway", MESH),
    ("TestConnectLeafWatch", MESH),
    ("TestConnectRootsWatch", MESH),
    ("TestAPI_CatalogNode", PROXY),
    ("TestAPI_CatalogNodeServiceList", PROXY),
    ("TestAPI_CatalogRegistration", PROXY),
    ("TestAPI_AgentJoin", "there is no gossip"),
    ("TestAPI_AgentMonitor", "the log is not served over HTTP"),
    ("TestAPI_AgentMonitorJSON", "the log is not served over HTTP"),
    ("TestAPI_AgentServices_MultiPort", "a service has one port"),
    ("TestAPI_AgentUpdateToken", "the tokens of an agent come from its files"),
    ("TestAgent_ServiceRegisterOpts_Token", "it needs Consul's ACL system"),
    ("TestAPI_CatalogNodes", "it expects the node id from the configuration of a Consul server"),
    ("TestAPI_CatalogServiceCached", "no answer comes from a cache"),
    ("TestAPI_ClientTxn", "a transaction has only keys"),
    ("TestAPI_ClientTxnWrite", "a transaction has only keys"),
    ("TestAPI_AgentChecks_Docker", "there are no Docker checks"),
    ("TestAPI_AgentHost", "the host's resources are not served over HTTP"),
    ("TestAPI_AgentLeave", "it joins two servers by gossip"),
    ("TestAPI_AgentMembersOpts", "it joins two datacenters by gossip"),
    ("TestAPI_AgentMetrics", "metrics are at /metrics of the replicas"),
    ("TestAPI_AgentReload", "a replica reads no files of Consul; only an agent does"),
    ("TestAPI_AgentReload_MultiPort", "a service has one port"),
    ("TestAPI_AgentScriptCheck", "scripts are never allowed over HTTP"),
    ("TestAPI_AgentService", "it expects the very hash that Consul computes"),
    ("TestEventWatch", "there are no events"),
];

pub(crate) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let Store::Bramah(bramah) = &setting.store else {
        bail!(Missing("these tests need a current Consul".to_owned()))
    };
    let confined = |program: &Path| {
        let mut command = isolated("unshare", &setting.folder);
        command.args(ONLY_LOOPBACK).arg(program);
        command
    };
    let probe = programs::run(
        confined(Path::new("true")),
        &setting.folder.join("unshare.log"),
        Duration::from_secs(10),
    );
    if !probe.is_ok_and(|ended| ended.succeeded) || ["jq", "curl"].iter().any(|it| on_path(it).is_none()) {
        bail!(Missing("needs `jq`, `curl`, `ip`, `unshare`, and the right to use that".to_owned()));
    }
    let module = module(setting)?;
    let sources = go_programs::download(&module, &format!("{}@{}", API.0, API.1), "Dir")?;
    let path = format!("{}:{}", setting.source("consul-go-api").display(), std::env::var("PATH")?);
    for (package, files) in PACKAGES {
        let texts = files
            .iter()
            .map(|file| fs::read_to_string(format!("{}{package}/{file}_test.go", sources.display())));
        let text = texts.collect::<Result<String, _>>()?;
        let tests =
            text.lines().filter_map(|line| line.strip_prefix("func ")?.strip_suffix("(t *testing.T) {"));
        let tests = Vec::from_iter(
            tests.filter(|test| test.starts_with("Test") && LEFT_OUT.iter().all(|(other, _)| other != test)),
        );
        let mut test = confined(&go_tests::build(&module, &format!("{}{package}", API.0))?);
        // The tests spend most of their time waiting.
        test.args(["-test.parallel=4", "-test.timeout=5m"])
            .env("PATH", &path)
            .env("PROGRAM", bramah)
            .env("TMPDIR", &setting.folder);
        go_tests::run_tests(test, setting, &format!("api{}", package.replace('/', "-")), &tests, tally)?;
    }
    tally.leave_out(LEFT_OUT);
    Ok(())
}

/// A module of ours with the client. Its test servers do not wait for the certificate authority of the mesh.
fn module(setting: &Setting) -> Result<PathBuf> {
    let folder = setting.with_go(go_programs::cache)?.join("modules").join(format!("consul-api-{}", API.1));
    let manifest = folder.join("go.mod");
    if manifest.exists() {
        return Ok(folder);
    }
    programs::new_folder(&folder)?;
    let mut copy = command("cp", &["-R", "--no-preserve=mode"]);
    copy.arg(go_programs::download(&folder, &format!("{}@{}", SDK.0, SDK.1), "Dir")?).arg(folder.join("sdk"));
    setting.install(copy)?;
    let server = folder.join("sdk/testutil/server.go");
    let text = fs::read_to_string(&server)?;
    let waiting = "WaitForActiveCARoot(t testing.TB) {";
    ensure!(text.contains(waiting), "{} has changed", server.display());
    fs::write(server, text.replace(waiting, &format!("{waiting} return;")))?;
    fs::write(
        manifest,
        format!("module peers\n\ngo 1.26.0\n\nrequire {} {}\n\nreplace {} => ./sdk\n", API.0, API.1, SDK.0),
    )?;
    Ok(folder)
}
