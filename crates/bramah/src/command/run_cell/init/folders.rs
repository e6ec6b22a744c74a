//! Writes the folders. They are prepared out of sight, so that a mistake leaves nothing behind.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bramah_server::internal::access::AGENT;
use tempfile::TempDir;

use super::host::Host;
use super::texts::{self, Cell, Entrance, OTHER_CELLS};
use crate::command::helpers::new_file;
use crate::command::helpers::new_file::{PUBLIC, SECRET};
use crate::command::secure::cert;
use crate::command::secure::cert::{AUTHORITY, AUTHORITY_KEY, DAY, PLAN, cannot_write};
use crate::command::secure::token;
use crate::input;
use crate::output::Failure;

/// The administrator's folder.
pub(super) const ADMIN: &str = "admin";
/// The principal of Prometheus.
pub(super) const MONITOR: &str = "prometheus";
/// The principal of a replica in other cells.
pub(super) const MIRROR: &str = "mirror";

/// How long the certificate of a replica lasts.
pub(super) const MEMBER_VALID: Duration = Duration::from_secs(365 * DAY.as_secs());

const KEY: &str = "cell.key";
const ADMIN_TOKEN: &str = "admin.token";
const AGENT_TOKEN: &str = "agent.token";
const MONITOR_TOKEN: &str = "prometheus/prometheus.token";
/// In the administrator's folder: a file for each replica, named by its number, with its client address.
const REPLICAS: &str = "replicas";

/// Where a new cell gets its authority and its token key.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    New,
    /// From the administrator's folder of another cell, with this name.
    Sibling(&'a Path, &'a str),
    /// From the administrator's folder of the cell that it restores. Its tokens are copied, because the backup may revoke others.
    Restored(&'a Path),
}

pub(super) struct Folders {
    pub(super) cell: Cell,
    out: PathBuf,
    prepared: TempDir,
    /// Where the administrator's folder is now.
    admin: PathBuf,
}

fn cannot_read(path: &Path, why: impl ToString) -> Failure {
    Failure::usage(format!("cannot read {}: {}", path.display(), why.to_string())).with_next(
        "--out names a folder that `bramah init` has written, and --like the folder `admin` in one",
    )
}

fn read_text(path: &Path) -> Result<String, Failure> {
    let bytes = fs::read(path).map_err(|error| cannot_read(path, error))?;
    input::text(&bytes).map_err(|why| cannot_read(path, why))
}

/// What an administrator's folder remembers of its cell.
pub(super) fn cell_of(admin: &Path) -> Result<Cell, Failure> {
    let file = admin.join(PLAN);
    let mut cell: Cell =
        serde_json::from_str(&read_text(&file)?).map_err(|error| cannot_read(&file, error))?;
    // Release 0.1.2 has not recorded this number.
    cell.last_replica = replica_numbers(admin)?.into_iter().fold(cell.last_replica, u64::max);
    Ok(cell)
}

fn replica_numbers(admin: &Path) -> Result<Vec<u64>, Failure> {
    let folder = admin.join(REPLICAS);
    let names = names_in(&folder).map_err(|error| cannot_read(&folder, error))?;
    Ok(names.iter().filter_map(|name| name.to_str()?.parse::<u32>().ok()).map(u64::from).collect())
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
        Folders::prepare(out, cell_of(&out.join(ADMIN))?)
    }

    /// Begins with the administrator's folder.
    pub(super) fn of_new(
        out: &Path,
        cell: Cell,
        replicas: &[Host],
        origin: Origin<'_>,
    ) -> Result<Folders, Failure> {
        let mut this = Folders::prepare(out, cell)?;
        this.admin = this.begin(ADMIN)?;
        this.write_credentials(origin)?;
        let Folders { cell, admin, .. } = &this;
        write(admin, "env", PUBLIC, texts::shell_script(&cell.variables_of_admin(), &this.out.join(ADMIN)))?;

        let prometheus = admin.join("prometheus");
        write(&prometheus, "prometheus.yml", PUBLIC, cell.prometheus(replicas))?;
        write(&prometheus, "alerts.yml", PUBLIC, include_str!("alerts.yml"))?;
        copy(admin, &prometheus, AUTHORITY, PUBLIC)?;
        Ok(this)
    }

    fn write_credentials(&self, origin: Origin<'_>) -> Result<(), Failure> {
        let admin = &self.admin;
        match origin {
            Origin::New => {
                cert::create_authority(admin)?;
                token::make_key(&admin.join(KEY))?;
            }
            Origin::Sibling(other, _) | Origin::Restored(other) => {
                for (name, mode) in [(AUTHORITY, PUBLIC), (AUTHORITY_KEY, SECRET), (KEY, SECRET)] {
                    copy(other, admin, name, mode)?;
                }
                copy_other_cells(other, admin)?;
            }
        }
        for (name, principal) in
            [(ADMIN_TOKEN, &*self.cell.admin), (AGENT_TOKEN, AGENT), (MONITOR_TOKEN, MONITOR)]
        {
            match origin {
                Origin::Restored(other) => copy(other, admin, name, SECRET)?,
                Origin::New | Origin::Sibling(..) => write(admin, name, SECRET, self.token(principal)?)?,
            }
        }
        if let Origin::Sibling(_, name) = origin {
            self.let_read(admin, name)?;
        }
        Ok(())
    }

    fn token(&self, principal: &str) -> Result<String, Failure> {
        let token = token::key(&self.admin.join(KEY))?.create(principal, None);
        token.map(|token| token + "\n").map_err(|error| Failure::usage(error.to_string()))
    }

    /// Gives an administrator's folder the token with which its replicas read another cell, unless it has one.
    pub(super) fn let_read(&self, admin: &Path, other_cell: &str) -> Result<(), Failure> {
        let name = format!("{OTHER_CELLS}/{other_cell}/token");
        if admin.join(&name).exists() { Ok(()) } else { write(admin, &name, SECRET, self.token(MIRROR)?) }
    }

    /// The hosts of the replicas so far.
    pub(super) fn known_replicas(&self) -> Result<Vec<Host>, Failure> {
        let mut hosts = Vec::new();
        for number in replica_numbers(&self.admin)? {
            let file = self.admin.join(REPLICAS).join(number.to_string());
            let url = read_text(&file)?;
            let host = input::address(url.trim().trim_start_matches("https://"))
                .and_then(|(host, _)| Host::parse(host));
            hosts.push(host.map_err(|why| cannot_read(&file, why))?);
        }
        Ok(hosts)
    }

    /// Gives each host a number that no replica has had.
    pub(super) fn number(&mut self, hosts: &[Host]) -> Vec<(u64, Host)> {
        let first = self.cell.last_replica + 1;
        self.cell.last_replica += hosts.len() as u64;
        (first..).zip(hosts.iter().cloned()).collect()
    }

    pub(super) fn replica(&self, number: u64, host: &Host, entrance: Entrance<'_>) -> Result<(), Failure> {
        let folder = self.begin(&host.to_string())?;
        let names = [&[host.to_string()][..], &self.cell.plan.cert_names].concat();
        let signed = cert::authority(&self.admin)?.sign_member(&self.cell.name, &names, MEMBER_VALID)?;
        write(
            &folder,
            "bramah.toml",
            PUBLIC,
            self.cell.settings(number, host, entrance).map_err(Failure::usage)?,
        )?;
        write(&folder, "member.pem", SECRET, signed.certificate + &signed.key)?;
        copy(&self.admin, &folder, AUTHORITY, PUBLIC)?;
        copy(&self.admin, &folder, KEY, SECRET)?;
        copy_other_cells(&self.admin, &folder)?;
        for name in [texts::FURTHER_KEYS, OTHER_CELLS] {
            create_folder(&folder.join(name)).map_err(|error| cannot_write(&folder, &error))?;
        }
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
        copy(&self.admin, &folder, AUTHORITY, PUBLIC)?;
        copy(&self.admin, &folder, AGENT_TOKEN, SECRET)?;
        Ok(name)
    }

    /// Moves all that was prepared to its place, and returns the new folders and files.
    pub(super) fn publish(self) -> Result<Vec<String>, Failure> {
        let publish = || {
            create_folder(&self.out)?;
            if self.prepared.path().join(ADMIN).join(REPLICAS).exists() {
                // The numbers are recorded first, because it does no harm to skip one.
                new_file::replace_secret(
                    &self.admin.join(PLAN),
                    format!("{:#}\n", serde_json::json!(self.cell)),
                )?;
            }
            move_into(self.prepared.path(), &self.out)
        };
        publish().map_err(|error| cannot_write(&self.out, &error))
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
}

fn copy(from: &Path, to: &Path, name: &str, mode: u32) -> Result<(), Failure> {
    let original = from.join(name);
    write(to, name, mode, fs::read(&original).map_err(|error| cannot_read(&original, error))?)
}

/// Copies the credentials for other cells, of which there may be none.
fn copy_other_cells(from: &Path, to: &Path) -> Result<(), Failure> {
    let names = |folder: &Path| match from.join(folder) {
        place if place.is_dir() => names_in(&place).map_err(|error| cannot_read(&place, error)),
        _ => Ok(Vec::new()),
    };
    for cell in names(Path::new(OTHER_CELLS))? {
        let folder = Path::new(OTHER_CELLS).join(cell);
        for file in names(&folder)? {
            copy(from, to, &folder.join(file).to_string_lossy(), SECRET)?;
        }
    }
    Ok(())
}

fn write(folder: &Path, name: &str, mode: u32, contents: impl AsRef<[u8]>) -> Result<(), Failure> {
    let file = folder.join(name);
    create_folder(file.parent().unwrap_or(folder))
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
