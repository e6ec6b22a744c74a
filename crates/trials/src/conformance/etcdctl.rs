//! Every group of commands of etcdctl, on three replicas. Those for snapshots are in `moving`.

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use xtask::ports::free_addresses;
use xtask::suite::programs::{read, within};
use xtask::suite::setting::Setting;
use xtask::suite::stores::Cluster;
use xtask::suite::tally::{LeftOut, Tally};

use super::control::{Control, Running, contains};

const LEFT_OUT: LeftOut = &[
    ("member promote", "needs a new member that runs, which Bramah and etcd start in different ways"),
    ("downgrade", "a cell has its own versions"),
];

/// A command line and a part of its output. With `!` before it, it must fail.
pub(super) type Script = &'static [(&'static str, &'static str)];

/// Begins with an empty store, which has revision 1.
pub(super) const KEYS: Script = &[
    ("put fruit/apple red", "OK"),
    ("put fruit/pear green", "OK"),
    ("put fruit/apple yellow --prev-kv", "OK\nfruit/apple\nred\n"),
    ("put fruit/plum blue --write-out fields", "\"Revision\" : 5\n"),
    ("get fruit/apple", "fruit/apple\nyellow\n"),
    ("get fruit/apple --rev 2 --print-value-only", "red\n"),
    ("get fruit/apple --consistency s", "yellow"),
    ("get fruit/ --prefix --keys-only", "fruit/apple\n\nfruit/pear\n\nfruit/plum\n"),
    ("get fruit/ --prefix --stream", "fruit/apple\nyellow\nfruit/pear\ngreen\nfruit/plum\nblue\n"),
    ("get fruit/pear --from-key --count-only --write-out fields", "\"Count\" : 2\n"),
    ("get fruit/ --prefix --sort-by MODIFY --limit 1 --order ASCEND", "fruit/pear\ngreen\n"),
    ("get fruit/a fruit/q --min-mod-rev 5 --write-out json", r#""key":"ZnJ1aXQvcGx1bQ==""#),
    ("! get fruit/apple --rev 100", "required revision is a future revision"),
    ("! put fruit/fig --ignore-value", "key not found"),
    ("del fruit/plum --prev-kv", "1\nfruit/plum\nblue\n"),
    ("del fruit/plum", "0\n"),
    ("compaction 3 --physical", "compacted revision 3"),
    ("! get fruit/apple --rev 2", "required revision has been compacted"),
    ("! compaction 3", "required revision has been compacted"),
    ("! watch fruit/apple --rev 2", "required revision has been compacted"),
    ("defrag", "Finished defragmenting"),
    ("alarm list", ""),
    ("alarm disarm", ""),
];

const AUTH: Script = &[
    ("auth status", "Authentication Status: false"),
    ("user add root:first", "User root created"),
    ("user add shop:second", "User shop created"),
    ("user add robot --no-password", "User robot created"),
    ("! user add shop:again", "user name already exists"),
    ("role add seller", "Role seller created"),
    ("role grant-permission seller readwrite fruit/ --prefix", "Role seller updated"),
    ("role grant-permission seller read prices", "Role seller updated"),
    ("user grant-role shop seller", "Role seller is granted to user shop"),
    ("user list", "robot\nroot\nshop\n"),
    ("user get shop", "Roles: seller"),
    ("role list", "seller\n"),
    ("role get seller", "[fruit/, fruit0) (prefix fruit/)"),
    ("auth enable", "Authentication Enabled"),
    ("! get fruit/apple", "user name is empty"),
    ("! --user shop:wrong get fruit/apple", "authentication failed"),
    ("--user shop:second put fruit/fig purple", "OK"),
    ("--user shop:second get prices", ""),
    ("! --user shop:second put prices 1", "permission denied"),
    ("! --user shop:second user list", "permission denied"),
    ("--user root:first auth status", "Authentication Status: true"),
    ("--user root:first role revoke-permission seller prices", "is revoked from role seller"),
    ("! --user shop:second get prices", "permission denied"),
    ("--user root:first user revoke-role shop seller", "Role seller is revoked from user shop"),
    ("! --user shop:second get fruit/fig", "permission denied"),
    ("--user root:first role delete seller", "Role seller deleted"),
    ("--user root:first user delete shop", "User shop deleted"),
    ("! --user root:first user delete root", "invalid auth management"),
    ("--user root:first auth disable", "Authentication Disabled"),
    ("get fruit/fig", "purple"),
];

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let cluster = setting.cluster(3)?;
    // A follower, because it has more to do than the leader.
    let follower = (cluster.leader()? + 1) % 3;
    let control = Control::new(setting, cluster.address(follower))?;
    tally.leave_out(LEFT_OUT);
    play(&control, KEYS, tally);
    tally.check("txn", txn(&control));
    tally.check("watch", watch(&control));
    tally.check("lease", lease(&control));
    tally.check("lock", one_after_the_other(&control, "lock", ["lock door", "lock door"]));
    tally.check("lock with a command", control.prints("lock door printenv ETCD_LOCK_KEY", "door/"));
    tally.check("elect", elect(&control));
    tally.check("member list", members(&control, &cluster));
    tally.check("endpoint", endpoints(&control));
    tally.check("move-leader", move_leader(setting, &cluster));
    tally.check("make-mirror", mirror(setting, &control));
    tally.check("check datascale", control.prints("check datascale --load s", "PASS"));
    play(&control, AUTH, tally);
    tally.check("member add, update and remove", learner(&control));
    if setting.quick {
        tally.leave_out(&[("check perf", "--quick")]);
    } else {
        tally.check("check perf", performance(&control));
    }
    cluster.all_alive()
}

pub(super) fn play(control: &Control, script: Script, tally: &mut Tally) {
    for (line, expected) in script {
        let result = match line.strip_prefix("! ") {
            Some(line) => control.fails(line, expected),
            None => control.prints(line, expected),
        };
        tally.check(line, result);
    }
}

fn txn(control: &Control) -> Result<()> {
    let input = "value(\"fruit/pear\") = \"green\"\n\nput fruit/pear ripe\n\nget fruit/pear\n\n";
    contains(&control.txn(input)?, "SUCCESS\n\nOK\n")?;
    contains(&control.txn(input)?, "FAILURE\n\nfruit/pear\nripe\n")
}

fn watch(control: &Control) -> Result<()> {
    let watch = control.start("watch", "watch fruit/ --prefix --prev-kv --rev 4")?;
    watch.prints(
        "PUT\nfruit/apple\nred\nfruit/apple\nyellow\nPUT\nfruit/plum\nblue\nDELETE\nfruit/plum\nblue\n",
    )?;
    control.run("put fruit/cherry dark")?;
    watch.prints("PUT\nfruit/cherry\ndark\n")
}

fn lease(control: &Control) -> Result<()> {
    let grant = |seconds: u32| {
        let granted = control.run(&format!("lease grant {seconds}"))?;
        anyhow::Ok(granted.split(' ').nth(1).context("no lease")?.to_owned())
    };
    let id = grant(600)?;
    control.run(&format!("put leased one --lease {id}"))?;
    control.prints(&format!("lease timetolive {id} --keys"), "attached keys([leased])")?;
    control.prints("lease list", &format!("found 1 leases\n{id}"))?;
    control.prints(&format!("lease keep-alive {id} --once"), "keepalived with TTL(600)")?;
    control.prints(&format!("lease revoke {id}"), "revoked")?;
    control.prints(&format!("lease timetolive {id}"), "already expired")?;
    control.fails(&format!("put leased two --lease {id}"), "requested lease not found")?;

    // Renewed for longer than its TTL, and then no more.
    let id = grant(5)?;
    let renewing = control.start("keep-alive", &format!("lease keep-alive {id}"))?;
    control.run(&format!("put leased three --lease {id}"))?;
    renewing.prints(&format!("lease {id} keepalived with TTL(5)\n").repeat(5))?;
    control.prints("get leased", "three")?;
    drop(renewing);
    within(30, || control.prints("get leased --count-only --write-out fields", "\"Count\" : 0"))
}

/// Both commands print a key below `door/` once it is their turn, and give it up when they are interrupted.
fn one_after_the_other(control: &Control, name: &str, lines: [&str; 2]) -> Result<()> {
    let first = control.start(&format!("{name}-1"), lines[0])?;
    first.prints("door/")?;
    let second = control.start(&format!("{name}-2"), lines[1])?;
    let waiting = |count: u32| {
        let expected = format!("\"Count\" : {count}\n");
        within(30, || control.prints("get door/ --prefix --count-only --write-out fields", &expected))
    };
    waiting(2)?;
    ensure!(!read(&second.log).contains("door/"), "both have it");
    interrupt(&first)?;
    second.prints("door/")?;
    interrupt(&second)?;
    waiting(0)
}

fn interrupt(running: &Running) -> Result<()> {
    let pid = Pid::from_raw(running.process.pid().try_into()?).context("no process")?;
    Ok(kill_process(pid, Signal::INT)?)
}

fn elect(control: &Control) -> Result<()> {
    let observer = control.start("observer", "elect --listen door")?;
    one_after_the_other(control, "elect", ["elect door north", "elect door south"])?;
    observer.prints("south\n")
}

fn members(control: &Control, cluster: &Cluster) -> Result<()> {
    let list = control.run("member list")?;
    ensure!(list.matches(", started, ").count() == 3, "{list}");
    cluster.urls().split(',').try_for_each(|url| contains(&list, url))
}

/// The new member never starts.
fn learner(control: &Control) -> Result<()> {
    let addresses = free_addresses(2)?;
    let add = format!("member add fourth --learner --peer-urls http://{}", addresses[0]);
    // etcd refuses until its members have been connected for some seconds.
    let added = within(30, || control.run(&add))?;
    let id = added.split("Member ").nth(1).and_then(|rest| rest.split_whitespace().next());
    let id = id.with_context(|| format!("no member in {added:?}"))?;
    within(30, || control.prints("member list", &addresses[0]))?;
    control
        .prints(&format!("member update {id} --peer-urls http://{}", addresses[1]), "updated in cluster")?;
    within(30, || control.prints("member list", &addresses[1]))?;
    control.prints(&format!("member remove {id}"), "removed from cluster")?;
    control.fails(&format!("member remove {id}"), "member not found")
}

fn endpoints(control: &Control) -> Result<()> {
    let count = |line: &str, part: &str, expected: usize| {
        let output = control.run(line)?;
        ensure!(output.matches(part).count() == expected, "{line}: {output}");
        Ok(())
    };
    count("endpoint health --cluster", "is healthy", 3)?;
    count("endpoint status --cluster --write-out fields", "\"Version\" : \"3.7.", 3)?;
    count("endpoint status --cluster", ", true, false, ", 1)?;
    let hashes = control.run("endpoint hashkv --cluster --rev 5")?;
    let first = hashes.lines().next().and_then(|line| line.split_once(", ")).context("no hash")?.1;
    count("endpoint hashkv --cluster --rev 5", first, 3)
}

fn move_leader(setting: &Setting, cluster: &Cluster) -> Result<()> {
    let next = (cluster.leader()? + 2) % 3;
    let status = cluster.status(next)?;
    let id: u64 = status["header"]["member_id"].as_str().context("no member")?.parse()?;
    Control::new(setting, &cluster.urls())?
        .prints(&format!("move-leader {id:x}"), "Leadership transferred")?;
    ensure!(cluster.leader()? == next, "another member leads");
    Ok(())
}

fn mirror(setting: &Setting, control: &Control) -> Result<()> {
    let copy = Cluster::start(&setting.store, &setting.folder.join("mirror"), 1)?;
    let _mirror = control.start("mirror", &format!("make-mirror --prefix fruit/ {}", copy.address(0)))?;
    let reader = Control::new(setting, copy.address(0))?;
    within(30, || reader.prints("get fruit/apple", "yellow"))?;
    control.run("put fruit/lime sour")?;
    within(30, || reader.prints("get fruit/lime", "sour"))
}

/// A minute of writes. Its verdict on speed depends on the machine, so only errors count.
fn performance(control: &Control) -> Result<()> {
    let check = control.start("perf", "check perf --load s")?;
    check.process.wait(std::time::Duration::from_secs(5 * 60))?;
    let output = read(&check.log);
    contains(&output, "Throughput")?;
    ensure!(!output.contains("too many errors"), "see {}", check.log.display());
    Ok(())
}
