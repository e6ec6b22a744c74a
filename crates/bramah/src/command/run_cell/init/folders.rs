//! Writes the folders. They are prepared out of sight, so that a mistake leaves nothing behind.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bramah_server::internal::access::AGENT;
use tempfile::TempDir;

use super::host::Host;
use super::texts::{self, Cell, Entrance};
use crate::command::helpers::new_file;
use crate::command::helpers::new_file::{PUBLIC, SECRET};
use crate::command::secure::cert;
use crate::command::secure::cert::{AUTHORITY, DAY, cannot_write};
use crate::command::secure::token;
use crate::input;
use crate::output::Failure;

/// The administrator's folder.
pub(super) const ADMIN: &str = "admin";
/// The principal of Prometheus.
pub(super) const MONITOR: &str = "prometheus";

/// How long the certificate of a replica lasts.
pub(super) const MEMBER_VALID: Duration = Duration::from_secs(365 * DAY.as_secs());

const PLAN: &str = "cell.json";
const KEY: &str = "cell.key";
const AGENT_TOKEN: &str = "agent.token";
/// In the administrator's folder: a file for each replica, named by its number, with its client address.
const REPLICAS: &str = "replicas";

pub(super) struct Folders {
    pub(super) cell: Cell,
    out: PathBuf,
    prepared: TempDir,
    /// Where the administrator's folder is now.
    admin: PathBuf,
}

fn cannot_read(path: &Path, why: impl ToString) -> Failure {
    Failure::usage(format!("cannot read {}: {}", path.display(), why.to_string()))
        .with_next("--out must name the folder that `bramah init` has written, with `admin` in it")
}

fn read_text(path: &Path) -> Result<String, Failure> {
    let bytes = fs::read(path).map_err(|error| cannot_read(path, error))?;
    input::text(&bytes).map_err(|why| cannot_read(path, why))
}

fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

impl Folders {
    fn prepare(out: &Path, cell: Cell) -> Result<Folders, Failure> {
        let prepare = || {
            let out = std::path::absolute(out)?;
            // The folders are renamed later, which needs the same file system.
            let prepared = TempDir::with_prefix_in(
                ".bramah-init-",
                out.ancestors().find(|it| it.exists()).unwrap_or(&out),
            )?;
            Ok(Folders { cell, admin: out.join(ADMIN), out, prepared })
        };
        prepare().map_err(|error| cannot_write(out, &error))
    }

    pub(super) fn of_existing(out: &Path) -> Result<Folders, Failure> {
        let file = out.join(ADMIN).join(PLAN);
        Folders::prepare(
            out,
            serde_json::from_str(&read_text(&file)?).map_err(|error| cannot_read(&file, error))?,
        )
    }

    /// Begins with the administrator's folder.
    pub(super) fn of_new(out: &Path, cell: Cell, replicas: &[Host]) -> Result<Folders, Failure> {
        let mut this = Folders::prepare(out, cell)?;
        this.admin = this.begin(ADMIN)?;
        let Folders { cell, admin, .. } = &this;
        cert::create_authority(admin)?;
        token::make_key(&admin.join(KEY))?;
        let key = token::key(&admin.join(KEY))?;
        let token = |principal: &str| {
            key.create(principal, None)
                .map(|token| token + "\n")
                .map_err(|error| Failure::usage(error.to_string()))
        };
        write(admin, "admin.token", SECRET, token(&cell.admin)?)?;
        write(admin, AGENT_TOKEN, SECRET, token(AGENT)?)?;
        write(admin, PLAN, PUBLIC, format!("{:#}\n", serde_json::json!(cell)))?;
        write(admin, "env", PUBLIC, texts::shell_script(&cell.variables_of_admin(), &this.out.join(ADMIN)))?;

        let prometheus = admin.join("prometheus");
        write(&prometheus, "prometheus.yml", PUBLIC, cell.prometheus(replicas))?;
        write(&prometheus, "alerts.yml", PUBLIC, include_str!("alerts.yml"))?;
        write(&prometheus, "prometheus.token", SECRET, token(MONITOR)?)?;
        this.copy(&prometheus, AUTHORITY, PUBLIC)?;
        Ok(this)
    }

    /// The number for the next replica, and the hosts of those so far.
    pub(super) fn known_replicas(&self) -> Result<(u64, Vec<Host>), Failure> {
        let folder = self.admin.join(REPLICAS);
        let names = names_in(&folder).map_err(|error| cannot_read(&folder, error))?;
        let mut next = 1;
        let mut hosts = Vec::new();
        for number in names.iter().filter_map(|name| name.to_str()?.parse::<u32>().ok()) {
            let file = folder.join(number.to_string());
            let url = read_text(&file)?;
            let host = input::address(url.trim().trim_start_matches("https://"))
                .and_then(|(host, _)| Host::parse(host));
            hosts.push(host.map_err(|why| cannot_read(&file, why))?);
            next = next.max(u64::from(number) + 1);
        }
        Ok((next, hosts))
    }

    pub(super) fn replica(&self, number: u64, host: &Host, entrance: Entrance<'_>) -> Result<(), Failure> {
        let folder = self.begin(&host.to_string())?;
        let signed =
            cert::authority(&self.admin)?.sign_member(&self.cell.name, &[host.to_string()], MEMBER_VALID)?;
        write(
            &folder,
            "bramah.toml",
            PUBLIC,
            self.cell.settings(number, host, entrance).map_err(Failure::usage)?,
        )?;
        write(&folder, "member.pem", SECRET, signed.certificate + &signed.key)?;
        self.copy(&folder, AUTHORITY, PUBLIC)?;
        self.copy(&folder, KEY, SECRET)?;
        create_folder(&folder.join(texts::FURTHER_KEYS)).map_err(|error| cannot_write(&folder, &error))?;
        write(
            &self.prepared.path().join(ADMIN).join(REPLICAS),
            &number.to_string(),
            PUBLIC,
            self.cell.url(host) + "\n",
        )
    }

    /// Returns the name of the folder. A host may also have a replica.
    pub(super) fn agent(&self, host: &Host, replicas: &[Host]) -> Result<String, Failure> {
        let name = format!("agent-{host}");
        let folder = self.begin(&name)?;
        let variables = self.cell.variables_of_agent(host, replicas);
        write(&folder, "env", PUBLIC, texts::shell_script(&variables, &self.out.join(&name)))?;
        write(&folder, "unit.env", PUBLIC, texts::unit_file(&variables))?;
        self.copy(&folder, AUTHORITY, PUBLIC)?;
        self.copy(&folder, AGENT_TOKEN, SECRET)?;
        Ok(name)
    }

    /// Moves all that was prepared to its place, and returns the new folders and files.
    pub(super) fn publish(self) -> Result<Vec<String>, Failure> {
        create_folder(&self.out)
            .and_then(|()| move_into(self.prepared.path(), &self.out))
            .map_err(|error| cannot_write(&self.out, &error))
    }

    fn begin(&self, name: &str) -> Result<PathBuf, Failure> {
        let folder = self.prepared.path().join(name);
        let place = self.out.join(name);
        if place.symlink_metadata().is_ok() || folder.exists() {
            let failure =
                Failure::refused(format!("{} exists already, and nothing is overwritten", place.display()));
            return Err(failure.with_next(
                "move it away, or choose another --out; --add-replica and --add-agent extend a cell",
            ));
        }
        create_folder(&folder).map_err(|error| cannot_write(&place, &error))?;
        Ok(folder)
    }

    /// Copies a file from the administrator's folder.
    fn copy(&self, folder: &Path, name: &str, mode: u32) -> Result<(), Failure> {
        let original = self.admin.join(name);
        write(folder, name, mode, fs::read(&original).map_err(|error| cannot_read(&original, error))?)
    }
}

fn write(folder: &Path, name: &str, mode: u32, contents: impl AsRef<[u8]>) -> Result<(), Failure> {
    let file = folder.join(name);
    create_folder(folder)
        .and_then(|()| new_file::create(&file, mode, contents))
        .map_err(|error| cannot_write(&file, &error))
}

fn names_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names =
        folder.read_dir()?.map(|entry| Ok(entry?.file_name().into())).collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// Adds the contents of one folder to another. A file that both have is an error, because it cannot be listed.
fn move_into(from: &Path, to: &Path) -> io::Result<Vec<String>> {
    let mut moved = Vec::new();
    for name in names_in(from)? {
        let place = to.join(&name);
        if place.exists() {
            moved.extend(move_into(&from.join(&name), &place)?);
        } else {
            fs::rename(from.join(&name), &place)?;
            moved.push(place.display().to_string());
        }
    }
    Ok(moved)
}
