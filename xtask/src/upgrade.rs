//! `cargo xtask upgrade`: upgrades a cell under load from the program of the last release to the present one.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use lexopt::Arg::Long;
use lexopt::ValueExt;

use crate::processes::{self, Process, lock};
use crate::suite::tally::Missing;
use crate::{shared_build, workspace};

/// The commit of the last release, which must be updated with each release. The APIs of the Go, Python and Java
/// clients are compared with it too.
pub(crate) const RELEASED: &str = "68e6f148";

/// Timeout of a build, and of the test.
const LIMIT: Duration = Duration::from_secs(60 * 60);

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let mut commit = RELEASED.to_owned();
    let mut program = None;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("from") => commit = arguments.value()?.string()?,
            Long("program") => program = Some(PathBuf::from(arguments.value()?)),
            other => return Err(other.unexpected().into()),
        }
    }
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let program = match program {
        Some(program) => {
            program.canonicalize().with_context(|| format!("{} does not exist", program.display()))?
        }
        None => build(&root, &commit)?,
    };
    let mut test = shared_build::build(&root, &["build", "--package", "bramah", "--test", "it"])?
        .program("bramah/it")?
        .command();
    test.args(["real::upgrade", "--nocapture"]).env("BRAMAH_OLD_PROGRAM", program);
    Ok(if succeeds(test)? { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The program of the last release. Suites that run at the same time share one build.
pub(crate) fn released(root: &Path) -> Result<PathBuf> {
    static BUILDING: Mutex<()> = Mutex::new(());
    let _turn = lock(&BUILDING);
    let mut git = Command::new("git");
    git.arg("-C").arg(root).args(["cat-file", "-e", RELEASED]);
    if !succeeds(git).unwrap_or(false) {
        bail!(Missing(format!(
            "git does not have release {RELEASED}; in a shallow clone, run `git fetch --unshallow`"
        )));
    }
    build(root, RELEASED)
}

/// Builds the commit in a separate work tree, which is kept for the next time.
fn build(root: &Path, commit: &str) -> Result<PathBuf> {
    let folder = workspace::target(root)?.join("released");
    let source = folder.join("source");
    let mut git = Command::new("git");
    match source.join(".git").exists() {
        true => git.arg("-C").arg(&source).args(["checkout", "--quiet", "--detach", commit]),
        // With --force, because git remembers a work tree that `cargo clean` removed.
        false => {
            git.arg("-C").arg(root).args(["worktree", "add", "--force", "--detach"]).arg(&source).arg(commit)
        }
    };
    if !succeeds(git)? {
        bail!("git cannot check out {commit} (see above); in a shallow clone, fetch it first");
    }
    let target = folder.join("target");
    let mut cargo = workspace::cargo(&source, &["build", "--locked", "--package", "bramah"]);
    cargo.env("CARGO_TARGET_DIR", &target);
    if !succeeds(cargo)? {
        bail!("{commit} does not build (see above)");
    }
    Ok(target.join("debug").join("bramah"))
}

fn succeeds(command: Command) -> Result<bool> {
    Process::spawn(command)?.wait(LIMIT)
}
