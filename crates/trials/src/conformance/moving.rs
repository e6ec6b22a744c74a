//! The way from etcd to Bramah with `bramah etcd import`, and the way back with a snapshot and etcdutl.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use xtask::ports::free_addresses;
use xtask::processes::{Output, Process};
use xtask::suite::programs::{isolated, within};
use xtask::suite::setting::Setting;
use xtask::suite::stores::{Cluster, Store};
use xtask::suite::tally::Tally;
use xtask::{go_programs, http};

use super::control::{Control, contains};

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let etcd = setting.etcd()?;
    let back = snapshot(setting, &etcd, tally);
    tally.failures.extend(back.err().map(|error| format!("{error:#}")));
    match &setting.store {
        Store::Bramah(_) => import(setting, &etcd, tally).and_then(|()| import_from_kine(setting, tally)),
        _ => {
            tally.leave_out(&[("import", "it is a command of Bramah")]);
            Ok(())
        }
    }
}

fn snapshot(setting: &Setting, etcd: &Store, tally: &mut Tally) -> Result<()> {
    let ours = setting.cluster(3)?;
    let control = Control::new(setting, ours.address(0))?;
    let lease = fill(&control)?;
    tally.step("etcdctl snapshot save", || control.prints("snapshot save saved.db", "Snapshot saved"))?;
    tally.step("etcdutl snapshot status", || {
        let status = control.etcdutl("snapshot status saved.db --write-out json")?;
        contains(&status, &format!("\"revision\":{},", ours.revision(0)?))
    })?;
    let restored = Cluster::new(etcd, &setting.folder.join("restored"), 1, "")?;
    let peers = format!("http://{}", restored.members[0].peers);
    tally.step("etcdutl snapshot restore", || {
        control.etcdutl(&format!(
            "snapshot restore saved.db --data-dir restored/data-1 --name m1 --initial-cluster m1={peers} \
             --initial-advertise-peer-urls {peers}"
        ))
    })?;
    // Only now, because it changes the file.
    tally.step("etcdutl hashkv", || {
        let (hash, _) = ours.hash(0, ours.revision(0)?)?;
        contains(&control.etcdutl("hashkv saved.db")?, &format!("{hash}, "))
    })?;
    tally.step("etcd serves the same from it", || same(setting, &ours, &restored.started()?, &lease))
}

fn import(setting: &Setting, etcd: &Store, tally: &mut Tally) -> Result<()> {
    let theirs = Cluster::start(etcd, &setting.folder.join("source"), 1)?;
    let control = Control::new(setting, theirs.address(0))?;
    let lease = fill(&control)?;
    let ours = Cluster::start(&setting.store, &setting.folder.join("imported"), 3)?;
    tally.step("bramah etcd import", || {
        let mut import = isolated(setting.store.program(), &setting.folder);
        import.args(["etcd", "import", "--from", &theirs.urls(), "--addresses", ours.address(0)]);
        control.finish(import, true)
    })?;
    tally.step("Bramah serves the same from it", || {
        ours.same_history()?;
        same(setting, &theirs, &ours, &lease)
    })
}

/// kine makes no snapshots, and accepts only the transactions of Kubernetes.
fn import_from_kine(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let mut kine = isolated(setting.with_go(go_programs::kine)?.join("kine"), &setting.folder);
    let address = free_addresses(1)?.remove(0);
    kine.args([
        "--listen-address",
        &address,
        "--metrics-bind-address",
        "0",
        "--endpoint",
        "sqlite://kine.db",
    ]);
    let _kine = Process::start(kine, &setting.folder.join("kine.log"), Output::Log)?;
    let theirs = Control::new(setting, &address)?;
    let list = "get /registry/ --prefix --write-out json";
    within(60, || theirs.run(list))?;
    // More than a page, and one key with a lease.
    for number in 0..520 {
        let lease = if number == 7 { " --lease e10" } else { "" };
        theirs.txn(&format!(
            "mod(\"/registry/{number}\") = \"0\"\n\nput /registry/{number} v{number}{lease}\n\n\n"
        ))?;
    }
    theirs.run("put outside 1")?;
    let ours = Cluster::start(&setting.store, &setting.folder.join("from-kine"), 1)?;
    tally.step("bramah etcd import from kine", || {
        contains(
            &setting.bramah(&format!("etcd import --from {address} --addresses {}", ours.address(0)))?,
            "no snapshots",
        )
    })?;
    tally.step("Bramah has the keys of kine, with their revisions and leases", || {
        let copy = Control::new(setting, ours.address(0))?;
        let keys = |control: &Control| {
            let listed = http::json(&control.run(list)?)?;
            let facts = |kv: &Value| {
                ["key", "value", "create_revision", "mod_revision", "lease"].map(|it| kv[it].to_string())
            };
            anyhow::Ok(Vec::from_iter(listed["kvs"].as_array().context("no keys")?.iter().map(facts)))
        };
        let expected = keys(&theirs)?;
        let got = keys(&copy)?;
        ensure!(expected.len() >= 520 && expected == got, "{} keys for {}", got.len(), expected.len());
        copy.prints("get outside", "outside\n1")?;
        copy.prints("lease timetolive e10", "granted with TTL(3600s)")
    })
}

/// Writes a history with a compaction at revision 6, and returns the id of a lease.
fn fill(control: &Control) -> Result<String> {
    let granted = control.run("lease grant 3600")?;
    let lease = granted.split(' ').nth(1).context("no lease")?;
    for line in ["put old 1", "put gone 1", "put old 2", "del gone", "put a 1", "put a 2", "put b 1"] {
        control.run(line)?;
    }
    control.txn("\nput c 1\ndel b\nput d 1\n\n\n")?;
    control.run(&format!("put large {}", "x".repeat(100_000)))?;
    control.run(&format!("put leased 1 --lease {lease}"))?;
    control.run("compaction 6 --physical")?;
    control.run("put b 2")?;
    Ok(lease.to_owned())
}

fn same(setting: &Setting, original: &Cluster, copy: &Cluster, lease: &str) -> Result<()> {
    let facts = |cluster: &Cluster| {
        let revision = cluster.revision(0)?;
        anyhow::Ok((revision, cluster.hash(0, revision)?))
    };
    let expected = facts(original)?;
    let got = facts(copy)?;
    ensure!(expected == got, "revision, HashKV and compaction are {got:?} instead of {expected:?}");
    let control = Control::new(setting, copy.address(0))?;
    control.prints("get a --rev 6", "a\n1\n")?;
    control.prints("get old", "old\n2\n")?;
    control.fails("get a --rev 5", "compacted")?;
    control.prints(&format!("lease timetolive {lease} --keys"), "attached keys([leased])")?;
    control.prints("put a 3 --write-out fields", &format!("\"Revision\" : {}\n", expected.0 + 1))
}
