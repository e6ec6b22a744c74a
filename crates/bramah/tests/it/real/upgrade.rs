//! An upgrade under load: replicas of an old program and of this one side by side, with each kind leading.
//!
//! `cargo xtask upgrade` names the program of the last release, which then is the old one. Without it the old one is this
//! program, told to hold the first version.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::process::Command;

use super::cell::{Plan, RealCell, eventually};
use super::load::Load;
use super::network::Host;
use super::tool::{say, with_arguments_of};

/// Names the old program.
const PROGRAM: &str = "BRAMAH_OLD_PROGRAM";
/// The version that this program holds when it plays the old one.
const OLD_VERSION: u32 = 1;
/// An old program that finds newer data, and one that is told to hold a version which the cell has left behind.
const REFUSALS: [&str; 3] = ["newer program", "newer binary", "that the other replicas run"];

fn old_program() -> Option<OsString> {
    std::env::var_os(PROGRAM)
}

/// The same command, run by the old program.
pub(crate) fn by_old_program(mut command: Command) -> Command {
    match old_program() {
        Some(program) => with_arguments_of(&command, Command::new(program)),
        None => {
            command.args(["--hold-version", &OLD_VERSION.to_string()]);
            command
        }
    }
}

impl RealCell {
    /// Stops a replica, and starts the old program or the new one on the folder that it has.
    async fn restart(&mut self, replica: Host, old: bool) {
        self.stop(replica);
        if old {
            self.old.insert(replica)
        } else {
            self.old.remove(&replica)
        };
        self.spawn(replica);
        self.leader().await;
    }

    /// Has a replica with the old program elected, or one with the new, by killing leaders.
    async fn let_lead(&mut self, old: bool, load: &Load) {
        loop {
            let leader = self.leader().await;
            if self.old.contains(&leader) == old {
                return;
            }
            // A follower of the leader's kind might win every time. With a shorter log it cannot.
            let rival = self.others(leader).into_iter().find(|other| self.old.contains(other) != old);
            if let Some(rival) = rival {
                self.kill(rival);
                load.progresses(100).await;
            }
            self.kill(leader);
            rival.into_iter().for_each(|rival| self.spawn(rival));
            self.leader().await;
            self.spawn(leader);
        }
    }

    /// What each replica says that the cell works at, when all answer.
    async fn versions(&self) -> Vec<u32> {
        let mut versions = Vec::new();
        eventually("all replicas answer", async || {
            versions.clear();
            for replica in 1..=self.count() {
                versions.extend(self.status(replica, false).await.map(|status| status.cell_version));
            }
            versions.len() == self.count()
        })
        .await;
        versions
    }
}

/// Old and new programs apply all entries alike, whichever of them leads: no replica's digest differs, and nothing is lost,
/// doubled or stale. Until the last one is updated each may go back. If the new program has newer rules, the cell then goes on
/// to them, and the old program is refused. Otherwise all replicas can still go back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_under_load_loses_nothing() {
    say(&match old_program() {
        Some(program) => format!("the old program is {}", program.display()),
        None => "the old program is this one, told to hold its version".to_owned(),
    });
    let all = BTreeSet::from([1, 2, 3]);
    let Some(mut cell) = RealCell::start_with_old(Plan::default(), all).await else { return };
    let load = Load::start(&cell).await;
    load.progresses(100).await;
    let old_version = cell.answer(1).await.newest_version;
    eventually("the cell works at the old program's version", async || {
        cell.versions().await == [old_version; 3]
    })
    .await;
    for replica in 1..=cell.count() {
        if replica < cell.count() {
            for old in [false, true] {
                cell.restart(replica, old).await;
                load.progresses(100).await;
            }
        }
        assert_eq!(cell.versions().await, [old_version; 3], "the old program runs at {:?}", cell.old);
        cell.restart(replica, false).await;
        load.progresses(100).await;
        cell.let_lead(false, &load).await;
        load.progresses(100).await;
        if !cell.old.is_empty() {
            cell.let_lead(true, &load).await;
            load.progresses(100).await;
        }
    }
    let newest = cell.answer(1).await.newest_version;
    eventually("the cell works at the newest version", async || cell.versions().await == [newest; 3]).await;
    load.progresses(100).await;
    if newest == old_version {
        assert!(old_program().is_some(), "this program did not hold its version");
        say("both programs have the same rules, so the cell can go back to the old one");
        for replica in 1..=cell.count() {
            cell.restart(replica, true).await;
            load.progresses(100).await;
        }
        assert_eq!(cell.versions().await, [old_version; 3]);
        return cell.finish(load).await;
    }

    cell.stop(1);
    cell.old.insert(1);
    cell.spawn(1);
    let (status, log) = cell.wait(1);
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(REFUSALS.iter().any(|refusal| log.contains(refusal)), "{log}");
    cell.old.remove(&1);
    cell.spawn(1);
    cell.finish(load).await;
}
