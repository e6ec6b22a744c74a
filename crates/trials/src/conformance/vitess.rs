//! The tests that Vitess has for its topology server on etcd.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::Result;
use xtask::go_programs;
use xtask::suite::programs::isolated;
use xtask::suite::setting::Setting;
use xtask::suite::stores::Member;
use xtask::suite::tally::Tally;

use super::go_tests::{build, run_tests};

const TESTS: [&str; 3] = ["TestEtcd2Topo", "TestEtcd2TopoServerClosed", "TestWatchTopoVersion"];

/// The tests start `etcd` from the PATH, with the URLs for clients and peers and the data folder at these places.
const STAND_IN: &str = "#!/bin/sh\nclients=127.0.0.1:${8##*:} peers=127.0.0.1:${10##*:}\ncd \"${14}\" && exec \"$STORE_PROGRAM\"";

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let module = setting.with_go(go_programs::vitess_module)?;
    let mut test = isolated(build(&module, "vitess.io/vitess/go/vt/topo/etcd2topo")?, &setting.folder);
    let script = setting.folder.join("etcd");
    let arguments = setting.store.arguments(&[Member::new("$clients", "$peers")], 0);
    fs::write(&script, format!("{STAND_IN} {arguments}\n"))?;
    fs::set_permissions(script, fs::Permissions::from_mode(0o755))?;
    test.env("PATH", &setting.folder).env("STORE_PROGRAM", setting.store.program());
    tally.leave_out(&[
        ("TestEtcd2TLS", "it passes flags of etcd; the suite `secured` covers TLS"),
        ("TestEtcd2TopoGetTabletsPartialResults", "it tests the program vtctldclient"),
    ]);
    run_tests(test, setting, "etcd2topo", &TESTS, tally).map(drop)
}
