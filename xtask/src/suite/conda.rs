//! Installs programs from conda-forge into the cache.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::setting::{INSTALL_WITHIN, command, on_path};
use super::tally::Missing;
use crate::go_programs;
use crate::processes::output;

/// Returns the program `name` of a package, which is given as `PACKAGE=VERSION`.
pub fn program(root: &Path, package: &str, name: &str) -> Result<PathBuf> {
    let cache = go_programs::cache(root)?;
    let prefix = cache.join("conda").join(package.replace('=', "-"));
    let program = prefix.join("bin").join(name);
    let lock = File::create(cache.join("conda.lock"))?;
    lock.lock().context("cannot lock the cache")?;
    if !program.is_file() {
        let micromamba = on_path("micromamba")
            .ok_or_else(|| Missing(format!("needs `micromamba`, to install {package}")))?;
        eprintln!("xtask: installing {package}");
        let mut create =
            command(micromamba, &["create", "--yes", "--override-channels", "-c", "conda-forge"]);
        create.arg("--prefix").arg(&prefix).arg(package);
        let log = cache.join("conda.log");
        fs::write(&log, "")?;
        output(create, &log, INSTALL_WITHIN).with_context(|| format!("cannot install {package}"))?;
    }
    Ok(program)
}
