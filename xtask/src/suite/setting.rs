//! What each suite is given, and how it gets the programs that it needs.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::condition::Condition;
use super::programs::isolated;
use super::stores::{Cluster, Store};
use super::tally::Missing;
use crate::go_programs;
use crate::processes::output;

pub const INSTALL_WITHIN: Duration = Duration::from_secs(30 * 60);

#[derive(Clone)]
pub struct Setting {
    pub root: PathBuf,
    /// What is tested.
    pub store: Store,
    /// An empty folder for this suite, which keeps its logs.
    pub folder: PathBuf,
    pub quick: bool,
    /// The condition in which a `TestCell` starts.
    pub condition: Condition,
    /// The program of the last release, if it need not be built.
    pub released: Option<PathBuf>,
}

impl Setting {
    /// `suite::run` chooses the folder.
    pub fn new(root: &Path, store: &Store) -> Self {
        Setting {
            root: root.to_owned(),
            store: store.clone(),
            folder: PathBuf::new(),
            quick: false,
            condition: Condition::USUAL,
            released: None,
        }
    }

    /// Runs the command line in the suite's folder, and returns its output. The arguments contain no spaces.
    pub fn bramah(&self, line: &str) -> Result<String> {
        let mut command = isolated(self.store.program(), &self.folder);
        command.args(line.split(' '));
        self.install(command).with_context(|| format!("bramah {line}"))
    }

    pub fn cluster(&self, size: usize) -> Result<Cluster> {
        Cluster::start(&self.store, &self.folder.join("store"), size)
    }

    /// A file or folder in `tests/conformance`.
    pub fn source(&self, name: &str) -> PathBuf {
        self.root.join("tests/conformance").join(name)
    }

    pub fn cache(&self) -> Result<PathBuf> {
        go_programs::cache(&self.root)
    }

    /// Calls a function of `go_programs`.
    pub fn with_go(&self, install: fn(&Path) -> Result<PathBuf>) -> Result<PathBuf> {
        if !go_programs::has_go() {
            bail!(Missing(go_programs::NOT_INSTALLED.to_owned()));
        }
        install(&self.root)
    }

    /// The real etcd, to compare with.
    pub fn etcd(&self) -> Result<Store> {
        Ok(Store::Etcd(self.with_go(go_programs::etcd)?.join("etcd")))
    }

    /// Runs a command that installs something, and returns its output.
    pub fn install(&self, command: Command) -> Result<String> {
        let log = self.folder.join("install.log");
        fs::write(&log, "")?;
        output(command, &log, INSTALL_WITHIN)
    }

    /// Returns the interpreter of a virtual environment with the packages of `python/NAME.txt`.
    pub fn python(&self, name: &str) -> Result<PathBuf> {
        self.python_with(name, &self.source(&format!("python/{name}.txt")))
    }

    /// The same with any requirements file.
    pub(crate) fn python_with(&self, name: &str, requirements: &Path) -> Result<PathBuf> {
        let script = "import ensurepip, sys, venv; print(sys.version); sys.exit(sys.version_info < (3, 11))";
        let Ok(version) = self.install(command("python3", &["-c", script])) else {
            bail!(Missing(
                "needs `python3` 3.11 or newer with its module venv (Debian: python3-venv)".to_owned()
            ));
        };
        let wanted = version + &fs::read_to_string(requirements)?;
        // All checkouts share the cache, and none may clear an environment that another one installs or uses.
        let mut hasher = DefaultHasher::new();
        hasher.write(wanted.as_bytes());
        let venv = self.cache()?.join("python").join(format!("{name}-{:016x}", hasher.finish()));
        let lock = File::create(self.cache()?.join(format!("python-{name}.lock")))?;
        lock.lock().context("cannot lock the cache")?;
        let python = venv.join("bin/python");
        let installed = venv.join("installed.txt");
        if !python.exists() || !fs::read_to_string(&installed).is_ok_and(|text| text == wanted) {
            eprintln!("xtask: installing the Python packages for {name}");
            let mut create = command("python3", &["-m", "venv", "--clear"]);
            create.arg(&venv);
            self.install(create)?;
            let mut pip = command(&python, &["-m", "pip", "install", "--no-compile", "--requirement"]);
            pip.arg(requirements);
            self.install(pip).context("pip failed")?;
            fs::write(installed, wanted)?;
        }
        Ok(python)
    }

    /// Returns what `find` finds. If that is nothing, root installs a Debian package first.
    pub fn debian(&self, package: &str, find: impl Fn() -> Option<PathBuf>) -> Result<PathBuf> {
        if find().is_none() && rustix::process::geteuid().is_root() && on_path("apt-get").is_some() {
            eprintln!("xtask: installing {package}");
            for arguments in [&["update"][..], &["install", "--yes", "--no-install-recommends", package]] {
                let mut apt = command("apt-get", arguments);
                apt.env("DEBIAN_FRONTEND", "noninteractive");
                self.install(apt).context("apt-get failed")?;
            }
        }
        Ok(find().ok_or_else(|| Missing(format!("needs the Debian package {package}, or its like")))?)
    }
}

/// A command with the variables of the user, which may say where packages come from.
pub fn command(program: impl AsRef<Path>, arguments: &[&str]) -> Command {
    let mut command = Command::new(program.as_ref());
    command.args(arguments);
    command
}

pub fn on_path(program: &str) -> Option<PathBuf> {
    let folders = std::env::var_os("PATH")?;
    std::env::split_paths(&folders).map(|folder| folder.join(program)).find(|path| path.is_file())
}
