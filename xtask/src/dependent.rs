//! `cargo xtask dependent`: checks that a new crate can depend on the last commit. Cargo ignores our lock file there, and
//! takes the newest versions that our manifests allow.

use std::fs;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::processes::{self, Process};
use crate::suite::programs::new_folder;
use crate::{no_more, workspace};

/// Enough to download and check all dependencies on a busy machine.
const LIMIT: Duration = Duration::from_secs(60 * 60);

/// The test of docs/client.md.
const SOURCE: &str = "\
use bramah_client::Client;
use bramah_server::TestCell;

pub async fn connect() -> Result<(TestCell, Client), Box<dyn std::error::Error>> {
    let cell = TestCell::start(1).await?;
    let client = Client::connect(cell.addresses()).await?;
    Ok((cell, client))
}
";

pub(crate) fn run(arguments: lexopt::Parser) -> Result<ExitCode> {
    no_more(arguments)?;
    processes::end_all_on_signal()?;
    check(&workspace::root()?)?;
    println!("a new crate can depend on the last commit");
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn check(root: &Path) -> Result<()> {
    let folder = workspace::target(root)?.join("dependent");
    let clone = folder.join("bramah");
    let application = folder.join("application");
    new_folder(&clone)?;
    let mut git = Command::new("git");
    git.args(["clone", "--quiet"]).arg(root).arg(&clone);
    ensure!(Process::spawn(git)?.wait(LIMIT)?, "git cannot clone this checkout (see above)");

    new_folder(&application)?;
    fs::write(application.join("Cargo.toml"), manifest(&clone))?;
    fs::write(application.join("lib.rs"), SOURCE)?;
    let mut cargo = workspace::cargo(&application, &["check"]);
    cargo.env("CARGO_TARGET_DIR", folder.join("target")).stdin(Stdio::null());
    ensure!(
        Process::spawn(cargo)?.wait(LIMIT)?,
        "{} does not build (see above); compare its Cargo.lock with ours",
        application.display()
    );
    Ok(())
}

fn manifest(repository: &Path) -> String {
    let url = toml::Value::from(format!("file://{}", repository.display()));
    format!(
        r#"[package]
name = "application"
edition = "2024"

[lib]
path = "lib.rs"

[dependencies]
bramah-client = {{ git = {url} }}
bramah-server = {{ git = {url}, features = ["testing"] }}

# It is not a member of the workspace around it.
[workspace]
"#
    )
}
