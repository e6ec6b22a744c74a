//! A live move from etcd and back, while clients work and leaders are killed on both sides.

use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use xtask::relay::Relay;
use xtask::suite::programs::{new_folder, read, within};
use xtask::suite::setting::{Setting, on_path};
use xtask::suite::stores::{Cluster, Store};
use xtask::suite::tally::Tally;
use xtask::{go_programs, http};

use super::control::{Control, Running, contains};
use super::history::History;
use super::pair::Pair;

/// How long clients write to etcd as fast as it lets them.
const FULL_LOAD: Duration = Duration::from_secs(10);

/// How long the tokens of the distant etcd live.
const JWT_LIFE: Duration = Duration::from_secs(15);

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    if let Store::Etcd(_) = setting.store {
        tally.leave_out(&[("the live move", "it is a command of Bramah")]);
        return Ok(());
    }
    super::busy_standby::run(&Setting { folder: setting.folder.join("busy"), ..setting.clone() }, tally)?;
    let mut pair = tally.step("bramah etcd follow", || {
        Pair::follow(setting, Cluster::start(&setting.etcd()?, &setting.folder.join("etcd"), 3)?)
    })?;
    follow_full_load(setting, &pair, tally)?;
    move_there_and_back(setting, &mut pair, "etcd 3.7", tally)?;
    drop(pair);
    move_from_distant_etcd(&Setting { folder: setting.folder.join("distant"), ..setting.clone() }, tally)?;
    move_with_wrong_file(&Setting { folder: setting.folder.join("wrong-file"), ..setting.clone() }, tally)?;

    let older = setting.with_go(go_programs::older_etcds)?;
    let is_oldest = |etcd: &PathBuf| {
        Command::new(etcd)
            .arg("--version")
            .output()
            .is_ok_and(|it| it.stdout.starts_with(b"etcd Version: 3.4."))
    };
    let newest = setting.etcd()?.program().to_owned();
    let programs = [
        on_path("etcd").filter(is_oldest),
        Some(older.join("etcd-3.5")),
        Some(older.join("etcd-3.6")),
        Some(newest),
    ];
    for (minor, program) in (4..).zip(programs) {
        let name = format!("etcd 3.{minor} with TLS and Auth");
        let Some(program) = program.filter(|_| !setting.quick || minor == 5) else {
            tally.left_out.push(format!(
                "{name}: {}",
                if setting.quick { "--quick" } else { "needs that `etcd` on the PATH" }
            ));
            continue;
        };
        let setting = Setting {
            folder: setting.folder.join(format!("secured-3.{minor}")),
            ..Setting::new(&setting.root, &setting.store)
        };
        new_folder(&setting.folder)?;
        let mut pair = tally.step(&name, || {
            Pair::follow(&setting, Pair::secured_etcd(&setting, &Store::Etcd(program.clone()))?)
        })?;
        if minor == 4 {
            tally.step("etcd 3.4 needs its bcrypt cost, which the cell remembers", || {
                contains(&refusal(pair.order("switch"))?, "give its --bcrypt-cost")?;
                contains(&refusal(pair.order("switch --bcrypt-cost 10"))?, "--no-root-certificate")
            })?;
        }
        move_there_and_back(&setting, &mut pair, &name, tally)?;
        drop(pair);
        if minor == 4 {
            let setting = Setting {
                folder: setting.folder.join("upgraded"),
                ..Setting::new(&setting.root, &setting.store)
            };
            move_during_upgrade(&setting, program.clone(), older.join("etcd-3.5"), tally)?;
        }
        let setting = Setting { folder: setting.folder.join("slow"), ..setting };
        move_from_slow_etcd(&setting, &Store::Etcd(program), minor, tally)?;
    }
    Ok(())
}

fn locks_at_all_replicas(pair: &Pair<'_>, ttl: u32) -> Result<Vec<Running>> {
    let hold = |replica: usize| {
        let control = pair.client_of(replica)?;
        let name = format!("held-{ttl}-{replica}");
        let holder = control.start(&name, &format!("lock {name} --ttl {ttl}"))?;
        holder.prints(&format!("{name}/")).map(|()| holder)
    };
    (0..3).map(hold).collect()
}

fn all_hold(holders: &[Running]) -> Result<()> {
    holders.iter().try_for_each(|it| {
        ensure!(it.process.is_alive()?, "{}", read(&it.log));
        Ok(())
    })
}

/// A round trip to this etcd takes 300 ms, so a keep-alive for the shortest lease has no time to sign in.
fn move_from_distant_etcd(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let mut etcd = Cluster::new(&setting.etcd()?, &setting.folder.join("etcd"), 1, "")?;
    let mut relay = Relay::with_delay(Duration::from_millis(150));
    let distant = relay.forward_to(etcd.address(0))?;
    etcd.options = format!(
        "--advertise-client-urls http://{distant} --auth-token jwt,sign-method=HS256,priv-key=../password,ttl={}s",
        JWT_LIFE.as_secs()
    );
    let etcd = Pair::with_auth(setting, etcd)?;
    let pair = Pair::follow_at(setting, etcd, format!("--from {distant}"))?;
    tally.step(
        "a distant etcd: the first client of each replica keeps a lease of 2 s, while tokens end",
        || {
            let holders = locks_at_all_replicas(&pair, 2)?;
            sleep(2 * JWT_LIFE);
            all_hold(&holders)?;
            contains(&refusal(pair.order("switch"))?, "far from each other or from etcd")?;
            all_hold(&holders)
        },
    )?;
    tally.step("a distant etcd: the shortest lease that is allowed survives three switches", || {
        let holders = locks_at_all_replicas(&pair, 6)?;
        within(60, || pair.order("switch"))?;
        pair.order("switch --back").and_then(|_| pair.order("switch"))?;
        all_hold(&holders)?;
        (0..3).try_for_each(|replica| {
            pair.client_of(0)?.prints("get held --prefix", &format!("held-6-{replica}/"))
        })
    })
}

/// A replica that was kept out by the fence could not sign in to this etcd before the shortest lease ends.
fn move_with_wrong_file(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let etcd = Cluster::new(&setting.etcd()?, &setting.folder.join("etcd"), 1, "--bcrypt-cost 15")?;
    let mut etcd = Pair::with_auth(setting, etcd)?;
    // etcdctl signs in again for its keep-alives, so only the password of root may be costly.
    etcd.options.clear();
    etcd.crash(0)?;
    let root = Control::new(setting, &etcd.urls())?.with_flags("--user root:secret");
    for line in ["user delete application", "user add application:secret", "user grant-role application all"]
    {
        root.run(line)?;
    }
    let mut pair = Pair::follow(setting, etcd)?;
    tally.step("a replica with a wrong password of the fence keeps its locks in a switch back", || {
        // All replicas and etcd hash that password at first.
        pair.order("switch --timeout 60s")?;
        pair.restart_follower_with_wrong_password()?;
        let holders = locks_at_all_replicas(&pair, 2)?;
        pair.order("switch --back")?;
        sleep(Duration::from_secs(3));
        all_hold(&holders)
    })?;
    tally.step("that replica keeps the next switch from beginning", || {
        contains(&refusal(pair.order("switch --timeout 60s"))?, "fence-password differs")
    })
}

/// The cell first talks to the only member that runs etcd 3.5. Some of its calls would crash the others, or empty their passwords.
fn move_during_upgrade(setting: &Setting, old: PathBuf, new: PathBuf, tally: &mut Tally) -> Result<()> {
    let mut etcd = Cluster::start(&Store::Etcd(old), &setting.folder.join("etcd"), 3)?;
    etcd.store = Store::Etcd(new);
    etcd.restart(0)?;
    let mut pair = Pair::follow(setting, etcd)?;
    tally.step("an etcd that is half upgraded from 3.4 gets the same fence at all members", || {
        pair.order("switch --bcrypt-cost 10")?;
        for member in 0..3 {
            let control = Control::new(setting, pair.etcd.address(member))?;
            control.fails("put straggler 1", "user name is empty")?;
            control.with_flags("--user bramah-fence:conformance").run("get straggler")?;
        }
        pair.order("switch --back").and_then(|_| pair.etcd.all_alive())
    })?;
    tally.step("the move goes on after the upgrade", || {
        (1..3).try_for_each(|member| pair.etcd.restart(member))?;
        // The version of the cluster follows within seconds.
        within(60, || contains(&http::get_text(pair.etcd.address(0), "/version")?, r#""etcdcluster":"3.5"#))?;
        pair.until_current()?;
        pair.order("switch").and_then(|_| pair.order("switch --back")).map(drop)
    })?;
    tally.step("a change of Auth that may be a password needs --force", || {
        let [direct, _] = pair.clients()?;
        direct.run("role add brief").and_then(|_| direct.run("role delete brief"))?;
        contains(&refusal(pair.order("switch"))?, "a password was changed")?;
        pair.order("switch --force").map(drop)
    })
}

/// This etcd takes about as long to hash a password as the shortest lease lasts. In the end it loses its data.
fn move_from_slow_etcd(setting: &Setting, store: &Store, minor: u32, tally: &mut Tally) -> Result<()> {
    // etcd 3.4 serves nobody while it hashes, so it can only keep longer leases.
    let (options, ttl) = if minor == 4 { ("--bcrypt-cost 14", 24) } else { ("--bcrypt-cost 15", 2) };
    let folder = setting.folder.join("etcd");
    let mut pair = Pair::follow(setting, Cluster::new(store, &folder, 3, options)?.started()?)?;
    let [direct, control] = pair.clients()?;
    if minor == 4 {
        tally.step("etcd 3.4: a lease of 2 s keeps the switch from hashing", || {
            let holder = control.start("brief", "lock brief --ttl 2")?;
            holder.prints("brief/")?;
            contains(&refusal(pair.order(&format!("switch {options}")))?, "a lease of 2 s")?;
            ensure!(holder.process.is_alive()?, "{}", read(&holder.log));
            control.prints("get brief --prefix", "brief/")?;
            drop(holder);
            within(60, || direct.prints("lease list", "found 0 leases"))
        })?;
    }
    tally.step(&format!("etcd 3.{minor}: a lease of {ttl} s survives three switches"), || {
        let holder = control.start("holder", &format!("lock held --ttl {ttl}"))?;
        holder.prints("held/")?;
        for order in ["switch", "switch --back", "switch"] {
            pair.order(order)?;
        }
        ensure!(holder.process.is_alive()?, "{}", read(&holder.log));
        control.prints("get held --prefix", "held/")
    })?;
    let open = tally.step("an etcd that returns empty is blocked, and the cell goes on", || {
        pair.etcd.kill_all();
        (1..=3).try_for_each(|member| std::fs::remove_dir_all(folder.join(format!("data-{member}"))))?;
        pair.etcd.spawn_missing()?;
        let began = Instant::now();
        within(60, || direct.fails("put straggler 1", "corrupt"))?;
        let open = began.elapsed();
        control.run("put alone 1")?;
        pair.order("finish").map(|_| open)
    })?;
    tally.notes.push(format!("an empty etcd 3.{minor} was blocked {} ms after its start", open.as_millis()));
    Ok(())
}

fn follow_full_load(setting: &Setting, pair: &Pair<'_>, tally: &mut Tally) -> Result<()> {
    let [direct, _] = pair.clients()?;
    let history = History::start(setting, &direct, "-clients 128 -pause 0s")?;
    let began = Instant::now();
    let mut most = 0;
    let first = pair.etcd.revision(0)?;
    while began.elapsed() < FULL_LOAD {
        let theirs = pair.etcd.revision(0)?;
        let ours = pair.cell.status(0)?["header"]["revision"]
            .as_str()
            .and_then(|it| it.parse().ok())
            .context("no revision")?;
        most = most.max(theirs.saturating_sub(ours));
        sleep(Duration::from_millis(100));
    }
    let rate = (pair.etcd.revision(0)? - first) / FULL_LOAD.as_secs();
    tally.notes.push(format!("at {rate} revisions a second, the copy was at most {most} behind"));
    history.check("at etcd: ", tally)?;
    tally.step("the copy keeps up with etcd", || pair.until_current())
}

fn move_there_and_back(setting: &Setting, pair: &mut Pair<'_>, name: &str, tally: &mut Tally) -> Result<()> {
    let [direct, control] = pair.clients()?;
    let holder = control.start("holder", "lock held --ttl 15")?;
    holder.prints("held/")?;
    let waiter = control.start("waiter", "lock held --ttl 15")?;
    let history = History::start(setting, &control, "")?;
    tally.step("a direct client keeps the switch from beginning", || {
        // A member of etcd sometimes refuses a token that another has just issued.
        let _forgotten = within(60, || {
            let watch = direct.start("forgotten", "watch history/ --prefix")?;
            watch.prints("PUT").map(|()| watch)
        })?;
        contains(&refusal(pair.order("switch"))?, "watch streams: 1")
    })?;
    let mut switch = "switch";
    if let Some(root) = pair.certified_root()? {
        switch = "switch --no-root-certificate";
        tally.step("so does the chance of a certificate for root", || {
            root.run("put root 1")?;
            within(60, || contains(&refusal(pair.order("switch"))?, "--no-root-certificate"))
        })?;
        tally.step("replicas notice a missing certificate although their connections are open", || {
            pair.without_certificate(|| {
                within(60, || contains(&pair.status()?["not_ready"].to_string(), "cannot use etcd"))
            })
        })?;
    }
    for order in [switch, "switch --back"] {
        tally.step("leaders are killed on both sides", || pair.kill_leaders())?;
        tally.step("a lock has a long lease", || {
            let ttl = if order == switch { 300 } else { 400 };
            control.start("long", &format!("lock long-{ttl} --ttl {ttl}"))?.prints("long-")
        })?;
        tally.step("a lease with many keys ends", || delete_many(&control))?;
        // A call that a killed leader had may fail only now.
        let began = SystemTime::now();
        let slowest = tally.step(order, || {
            pair.order(order)?;
            control.run("put moved 1")?;
            let (slowest, failed) = history.since(began);
            ensure!(failed.is_empty(), "calls have failed: {failed:?}");
            let straggler = direct.run("put straggler 1");
            ensure!(straggler.is_err() == (order == switch), "a direct client was told {straggler:?}");
            Ok(slowest)
        })?;
        tally.notes.push(format!("{name}: during `{order}`, no call took more than {} ms", slowest.max(50)));
    }
    history.check(&format!("{name}: "), tally)?;
    tally.step("the lock has kept its holder", || {
        ensure!(holder.process.is_alive()? && !read(&waiter.log).contains("held/"), "{}", read(&waiter.log));
        drop(holder);
        waiter.prints("held/")
    })?;
    drop(waiter);
    tally.step("a cell that returns after its fence was lifted accepts no write", || {
        lose_cell(pair, [&direct, &control])
    })
}

fn refusal(answer: Result<String>) -> Result<String> {
    answer.err().map(|error| format!("{error:#}")).context("the command has succeeded")
}

fn lose_cell(pair: &mut Pair<'_>, [direct, control]: [&Control; 2]) -> Result<()> {
    // This compares both sides.
    pair.order("switch --force")?;
    pair.cell.running().try_for_each(|(_, replica)| replica.suspend())?;
    contains(&refusal(pair.unfence())?, "still accepts connections")?;
    pair.cell.kill_all();
    pair.unfence()?;
    direct.run("put alone 1")?;
    pair.cell.spawn_missing()?;
    ensure!(control.run("put second 1").is_err(), "both sides accept writes");
    within(60, || contains(&pair.status()?.to_string(), "unfenced"))
}

/// Makes two revisions with more deletions than a transaction of etcd may have.
fn delete_many(control: &Control) -> Result<()> {
    let granted = control.run("lease grant 60")?;
    let lease = granted.split(' ').nth(1).context("no lease")?;
    for part in 0..3 {
        let puts = (0..100).map(|number| format!("put many/{number}-{part}-a 1 --lease {lease}\n"));
        let others = (0..100).map(|number| format!("put many/{number}-{part}-b 1\n"));
        for lines in [String::from_iter(puts), String::from_iter(others)] {
            control.txn(&format!("\n{lines}\n\n"))?;
        }
    }
    control.run(&format!("lease revoke {lease}"))?;
    control.prints("del many/ --prefix", "300")
}
