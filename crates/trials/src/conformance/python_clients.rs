//! The test suites of three Python packages, as these publish them: etcd3gw, tooz and python-etcd3.

use std::env;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use xtask::go_programs;
use xtask::suite::programs::{self, isolated, port, read};
use xtask::suite::setting::{Setting, command};
use xtask::suite::stores::Cluster;
use xtask::suite::tally::{LeftOut, Tally};

const LIMIT: Duration = Duration::from_secs(20 * 60);

/// The same version as in `python/etcd3.txt`.
const ETCD3: &str = "0.12.0";

const ETCD3GW_LEFT_OUT: LeftOut =
    &[("test_watch_unicode", "calls only a mock, and fails if the machine stalls for a second")];

const STOPS_PROCESSES: &str = "stops processes that it finds by their name";

const ETCD3_LEFT_OUT: LeftOut = &[
    ("TestEtcd3::test_get_key_serializable", STOPS_PROCESSES),
    ("TestEtcd3::test_get_prefix_serializable", STOPS_PROCESSES),
    ("TestEtcd3::test_member_list", "fails on etcd, too: expects members that are named pifpaf"),
    ("TestEtcd3::test_snapshot", "fails on etcd, too: etcdctl 3.7 has no `snapshot status`"),
    ("TestClient::test_user_pwd_auth", "fails on etcd, too: imports a module that does not exist"),
];

pub(super) fn etcd3gw(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let python = setting.python("openstack")?;
    let cluster = setting.cluster(1)?;
    let mut pytest = pytest(setting, &python);
    pytest.args(["--pyargs", "etcd3gw.tests.test_etcd3gw"]);
    let others = Vec::from_iter(ETCD3GW_LEFT_OUT.iter().map(|(test, _)| format!("not {test}")));
    pytest.arg("-k").arg(others.join(" and "));
    tally.leave_out(ETCD3GW_LEFT_OUT);
    pytest.env("TOOZ_TEST_HTTP_URL", cluster.urls()).env("TOOZ_TEST_ETCD_PORT", port(cluster.address(0)));
    count(pytest, setting, &cluster, tally)
}

pub(super) fn tooz(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let python = setting.python("openstack")?;
    let cluster = setting.cluster(3)?;
    let mut pytest = pytest(setting, &python);
    pytest.args(["--pyargs", "tooz.tests.test_coordination", "tooz.tests.test_partitioner"]);
    pytest.env("TOOZ_TEST_URL", format!("etcd3+http://{}", cluster.address(0)));
    count(pytest, setting, &cluster, tally)
}

pub(super) fn etcd3(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let etcd = setting.with_go(go_programs::etcd)?;
    let python = setting.python("etcd3")?;
    // Only the source package contains the tests.
    let downloads = setting.cache()?.join("python");
    let archive = downloads.join(format!("etcd3-{ETCD3}.tar.gz"));
    if !archive.exists() {
        let mut pip = command(&python, &["-m", "pip", "download", "--no-deps", "--no-binary", "etcd3"]);
        pip.arg(format!("etcd3=={ETCD3}")).current_dir(&downloads);
        setting.install(pip)?;
    }
    let mut tar = command("tar", &["--extract", "--strip-components=1", "--file"]);
    tar.arg(&archive).arg(format!("etcd3-{ETCD3}/tests")).current_dir(&setting.folder);
    setting.install(tar)?;

    let cluster = setting.cluster(3)?;
    let mut pytest = pytest(setting, &python);
    pytest.args(["-p", "etcd3_defaults", "tests/test_etcd3.py"]);
    pytest.args(ETCD3_LEFT_OUT.iter().map(|(test, _)| format!("--deselect=tests/test_etcd3.py::{test}")));
    tally.leave_out(ETCD3_LEFT_OUT);
    let path = env::var_os("PATH").unwrap_or_default();
    pytest.env("PATH", env::join_paths([etcd].into_iter().chain(env::split_paths(&path)))?);
    pytest.env("ETCDCTL_ENDPOINTS", cluster.address(0)).env("TEST_ETCD_VERSION", "v3.7");
    count(pytest, setting, &cluster, tally)
}

fn pytest(setting: &Setting, python: &Path) -> Command {
    let mut pytest = isolated(python, &setting.folder);
    pytest.args(["-m", "pytest", "--rootdir=.", "-p", "no:cacheprovider", "-p", "verdicts"]);
    pytest.env("PYTHONPATH", setting.source("python")).env("PYTHONDONTWRITEBYTECODE", "1");
    pytest
}

fn count(pytest: Command, setting: &Setting, cluster: &Cluster, tally: &mut Tally) -> Result<()> {
    let log = setting.folder.join("pytest.log");
    let ended = programs::run(pytest, &log, LIMIT);
    tally.read("", &read(&setting.folder.join("verdicts.txt")));
    ensure!(ended?.succeeded || !tally.failures.is_empty(), "pytest failed: see {}", log.display());
    cluster.all_alive()
}
