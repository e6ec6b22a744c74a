//! The data folder of a replica. It records which replica it belongs to, and only one process at a time can
//! use it.

mod error;
mod successor;
mod first_contents;
mod inspection;
mod repairs;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub use self::error::FolderError;
pub(crate) use self::error::contradiction;
pub(crate) use self::first_contents::EmptyFolder;
pub use self::repairs::Repairs;
pub use self::successor::Succession;
use crate::storage::disk::{Access, Disk, Lock, Place, is_unreadable};
use crate::storage::log::{CONTROL_NAME, Identity, Log, LogError, LogOptions, Needed};
use crate::storage::snapshots::SnapshotStore;

const IDENTITY: &str = "identity";
const IDENTITY_NEW: &str = "identity.new";
const LOCK: &str = "lock";
/// The name of a marker file. While it exists, the replica may have forgotten something and does not take
/// part in everything.
const REPLACING: &str = "replacing";
const MARKER_NEW: &str = "replacing.new";
const ADDRESSES: &str = "addresses";
const ADDRESSES_NEW: &str = "addresses.new";
const LOG: &str = "log";
const SNAPSHOTS: &str = "snapshots";
const FORMAT: u32 = 1;
/// How much of a small file is read. Lock files and identities are never longer.
const MAX_BYTES: u64 = 4096;

/// How a replica with an empty folder joins its cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Entrance {
    /// It starts a new cell together with others, unless it finds out that the cell already exists.
    Founding,
    /// It is added to an existing cell under a new number.
    Joining,
    /// It has lost its folder and copies its data from the other members.
    Replacing,
}

impl Entrance {
    /// The text of the marker file, for people who read it. Only the first words matter to the program.
    fn text(self) -> &'static str {
        match self {
            Entrance::Founding => {
                "This replica is new and asks the others whether its cell is, too. Leave this file.\n"
            }
            Entrance::Joining => {
                "This replica joins a cell and has caught up with nobody yet. Leave this file.\n"
            }
            Entrance::Replacing => {
                "This replica lost its data and is being repaired from the others. Leave this file.\n"
            }
        }
    }

    fn of_text(text: &[u8]) -> Self {
        let begins = |entrance: &Entrance| text.starts_with(&entrance.text().as_bytes()[..20]);
        // Any other text gets the entrance that takes the most care.
        [Entrance::Founding, Entrance::Joining].into_iter().find(begins).unwrap_or(Entrance::Replacing)
    }
}

/// The state of a replica that the identity file records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// No log has been opened yet.
    New,
    InUse,
    /// The cell has removed the replica for good.
    Removed,
    /// The replica's state differed from that of the others after the entry with this index.
    Differs(u64),
    /// A leader lacked the committed entry with this index.
    Contradicted(u64),
}

/// The text before the index of that entry.
const CONTRADICTED: &str = "ahead of its cell at ";

/// The text before the index at which the state differed.
const DIFFERS: &str = "differs at ";

impl Stage {
    fn text(self) -> String {
        match self {
            Stage::New => "new".to_owned(),
            Stage::InUse => "in use".to_owned(),
            Stage::Removed => "removed".to_owned(),
            Stage::Differs(index) => format!("{DIFFERS}{index}"),
            Stage::Contradicted(index) => format!("{CONTRADICTED}{index}"),
        }
    }

    fn of_text(text: &str) -> Self {
        match (text, text.strip_prefix(DIFFERS)) {
            ("new", _) => Stage::New,
            ("removed", _) => Stage::Removed,
            (_, Some(index)) => Stage::Differs(index.parse().unwrap_or(0)),
            _ => match text.strip_prefix(CONTRADICTED) {
                Some(index) => Stage::Contradicted(index.parse().unwrap_or(0)),
                None => Stage::InUse,
            },
        }
    }
}

/// The replica that a data folder belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Owner {
    /// The cell's name.
    pub cell: String,
    /// The cell ID.
    pub cell_id: u64,
    /// The replica's number in its cell.
    pub replica: u64,
}

/// A replica's data folder. It stays locked against other processes until this value and everything opened
/// from it have been dropped.
pub struct DataFolder {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    owner: Owner,
    lock: Arc<dyn Lock>,
    /// No log has been opened in the folder yet.
    new: bool,
    /// What the replica still has to do before it takes part in everything.
    entrance: Option<Entrance>,
    /// The lock of a folder that was deleted and created again.
    later_lock: parking_lot::Mutex<Option<Arc<dyn Lock>>>,
    /// Tells this folder from earlier ones of its replica (`membership::folders`).
    id: AtomicU64,
    /// Where the path led when the folder was opened or created again.
    place: parking_lot::Mutex<Option<Place>>,
}

impl DataFolder {
    /// Returns the replica that the folder belongs to, or `None` if the folder is empty or missing. Takes no
    /// lock.
    pub fn owner_of(disk: &dyn Disk, path: &Path) -> Result<Option<Owner>, FolderError> {
        Ok(find_identity(disk, path)?.map(|(owner, ..)| owner))
    }

    /// Locks the folder and checks that it belongs to this replica of this cell. An empty or missing folder
    /// becomes the replica's. Blocks.
    pub fn open(
        disk: Arc<dyn Disk>,
        path: &Path,
        cell: &str,
        cell_id: u64,
        replica: u64,
    ) -> Result<Self, FolderError> {
        let owner = Owner { cell: cell.to_owned(), cell_id, replica };
        Self::open_by(disk, path, owner, None)
    }

    /// Like [`DataFolder::open`], for a replica that starts with an empty folder and joins its cell in this
    /// way. A new folder is marked, and [`DataFolder::entrance`] reports the mark until
    /// [`DataFolder::entered`] is called.
    ///
    /// # Errors
    /// [`FolderError::NotLost`] if the replica is to be replaced but the folder is in use.
    pub fn open_by(
        disk: Arc<dyn Disk>,
        path: &Path,
        owner: Owner,
        entrance: Option<Entrance>,
    ) -> Result<Self, FolderError> {
        disk.create_directory(path).map_err(io_error("create", path))?;
        let lock = lock(&*disk, path)?;
        let known = find_identity(&*disk, path)?;
        match &known {
            Some((found, stage, _)) => check_is_usable(path, found, *stage, owner.clone())?,
            None => check_is_empty(&*disk, path)?,
        }
        let new = matches!(known, None | Some((_, Stage::New, _)));
        match sync_path(&*disk, path) {
            Err(error) if new => return Err(error),
            // The path was synced before the folder was first used. Directories above it may be on another
            // disk, which may be failing.
            _ => {}
        }
        let marked = read_marker(&*disk, path)?;
        // An earlier process may have failed to sync a file that it created or removed here.
        disk.sync_directory(path).map_err(io_error("sync", path))?;
        let entrance = match (marked, entrance) {
            (None, Some(Entrance::Replacing)) if !new => {
                return Err(FolderError::NotLost { path: path.to_owned() });
            }
            // This comes first: without the mark, the next start would assume that the replica has forgotten
            // nothing.
            (None, Some(entrance)) if new => {
                write_marker(&*disk, path, entrance)?;
                Some(entrance)
            }
            (None, _) => None,
            (Some(_), Some(Entrance::Replacing)) => Some(Entrance::Replacing),
            (marked, _) => marked,
        };
        if known.is_none() {
            write_identity(&*disk, path, &owner, Stage::New, 0)?;
        }
        close_to_others(&*disk, path);
        Ok(Self {
            id: known.map_or(0, |(.., id)| id).into(),
            place: disk.place(path).into(),
            disk,
            path: path.to_owned(),
            owner,
            lock,
            new,
            entrance,
            later_lock: parking_lot::Mutex::default(),
        })
    }

    /// How the replica must still join its cell before it may take part fully. `None` means that no such step
    /// remains.
    pub fn entrance(&self) -> Option<Entrance> {
        self.entrance
    }

    /// Records that the replica takes part fully from now on. Blocks.
    pub fn entered(&self) -> io::Result<()> {
        match self.disk.remove(&self.path.join(REPLACING)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        self.disk.sync_directory(&self.path)
    }

    pub(crate) fn id(&self) -> u64 {
        self.id.load(Ordering::Relaxed)
    }

    /// Blocks.
    pub(crate) fn set_id(&self, id: u64) -> Result<(), FolderError> {
        write_identity(&*self.disk, &self.path, &self.owner, Stage::InUse, id)?;
        self.id.store(id, Ordering::Relaxed);
        Ok(())
    }

    fn record(&self, stage: Stage) -> Result<(), FolderError> {
        write_identity(&*self.disk, &self.path, &self.owner, stage, self.id())
    }

    /// Records that the cell has removed the replica. The folder is never used again. Blocks.
    pub fn removed(&self) -> Result<(), FolderError> {
        self.record(Stage::Removed)
    }

    /// Records that the replica's state was wrong after the entry `index`. The folder is never used again.
    /// Blocks.
    pub fn differs(&self, index: u64) -> Result<(), FolderError> {
        self.record(Stage::Differs(index))
    }

    /// The text of the latest [`DataFolder::store_addresses`]. It is only a hint, so it is empty if it cannot be
    /// read. Blocks.
    pub(crate) fn addresses(&self) -> String {
        let bytes = read_small(&*self.disk, &self.path.join(ADDRESSES)).unwrap_or_default();
        String::from_utf8(bytes).unwrap_or_default()
    }

    /// Stores where the other members were last found. Blocks.
    pub(crate) fn store_addresses(&self, text: &str) -> io::Result<()> {
        replace_file(&*self.disk, &self.path, (ADDRESSES_NEW, ADDRESSES), text)
    }

    /// Whether no log has been opened in the folder yet, which means that the replica is new.
    pub fn is_new(&self) -> bool {
        self.new
    }

    /// The folder's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The identity that the log in this folder carries.
    pub fn identity(&self) -> Identity {
        Identity { cell_id: self.owner.cell_id, replica: self.owner.replica }
    }

    /// Opens the log. A new folder gets an empty one; from then on, a missing log counts as damage.
    pub fn open_log(&mut self, options: LogOptions) -> Result<Log, LogError> {
        self.open_log_part(options, None)
    }

    /// The same by [`Log::open_part`].
    pub(crate) fn open_log_part(
        &mut self,
        options: LogOptions,
        needed: Option<Needed>,
    ) -> Result<Log, LogError> {
        let folder = self.path.join(LOG);
        let guard = Some(Arc::clone(&self.lock));
        let log =
            Log::open_part(self.disk.clone(), &folder, self.identity(), options, self.new, guard, needed)?;
        if self.new {
            let noted = self.record(Stage::InUse);
            noted.map_err(|error| LogError::Io {
                doing: "note in",
                path: self.path.join(IDENTITY),
                source: io::Error::other(error),
            })?;
            self.new = false;
        }
        Ok(log)
    }

    /// Opens the store of snapshots.
    pub fn open_snapshots(&self) -> io::Result<SnapshotStore> {
        SnapshotStore::open(self.disk.clone(), &self.path.join(SNAPSHOTS), self.identity())
    }
}

fn io_error(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FolderError {
    let path = path.to_owned();
    move |source| FolderError::Io { doing, path, source }
}

/// Whether a directory can't be synced because it belongs to somebody else or is on a read-only file system.
/// Such a directory existed before.
fn is_of_others(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    matches!(error.kind(), InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported)
}

/// Syncs the directories above the folder before its contents count: a replica whose folder disappeared after
/// a power cut would have forgotten its vote.
fn sync_path(disk: &dyn Disk, path: &Path) -> Result<(), FolderError> {
    for above in path.ancestors().skip(1) {
        let above = if above.as_os_str().is_empty() { Path::new(".") } else { above };
        match disk.sync_directory(above) {
            Err(error) if !is_of_others(&error) => return Err(io_error("sync", above)(error)),
            _ => {}
        }
    }
    Ok(())
}

/// Earlier releases let every user of the machine read what ACLs protect. The group's permissions are left
/// alone, because somebody may have chosen them.
fn close_to_others(disk: &dyn Disk, path: &Path) {
    let folder = path.display();
    match disk.close_to_others(path) {
        Ok(false) => {}
        Ok(true) => tracing::warn!(
            %folder,
            "all users of this machine could read the data folder: from now on, only its owner and its group can"
        ),
        Err(error) => tracing::warn!(
            %folder,
            %error,
            "all users of this machine may be able to read the data folder, regardless of the ACLs, and this \
             process cannot change that: make the user that runs it the owner of the folder with `chown -R`, \
             and then run `chmod o= {folder}`"
        ),
    }
}

fn lock(disk: &dyn Disk, path: &Path) -> Result<Arc<dyn Lock>, FolderError> {
    let file = path.join(LOCK);
    match disk.lock(&file) {
        Ok(lock) => {
            // The note only helps whoever finds the folder locked. A full disk may have no block for it,
            // which must not keep the replica from starting. In that case the file names nobody, rather than
            // the previous process.
            if lock.note(&format!("process {}\n", std::process::id())).is_err() {
                let _ = lock.note("");
            }
            Ok(lock.into())
        }
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            let holder = read_small(disk, &file).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            let holder = holder.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty());
            let holder = holder.unwrap_or_else(|| "another process".to_owned());
            Err(FolderError::InUse { path: path.to_owned(), holder })
        }
        Err(error) => Err(io_error("lock", &file)(error)),
    }
}

/// A folder without an identity must be empty, apart from files that an interrupted first start leaves
/// behind.
fn check_is_empty(disk: &dyn Disk, path: &Path) -> Result<(), FolderError> {
    let names = disk.list(path).map_err(io_error("list", path))?;
    let expected = [LOCK, IDENTITY_NEW, MARKER_NEW, REPLACING, "lost+found"];
    match names.into_iter().find(|name| !expected.contains(&name.as_str())) {
        _ if successor::is_ready(disk, path) => Err(FolderError::HalfRecovered { path: path.to_owned() }),
        Some(name) => Err(FolderError::Unknown { path: path.to_owned(), name }),
        None => Ok(()),
    }
}

/// Checks that `owner` may use a folder whose identity file says `found` and `stage`.
fn check_is_usable(path: &Path, found: &Owner, stage: Stage, owner: Owner) -> Result<(), FolderError> {
    let path = path.to_owned();
    match stage {
        _ if *found != owner => Err(FolderError::Foreign {
            path,
            found_cell: found.cell.clone(),
            found_cell_id: found.cell_id,
            found_replica: found.replica,
            cell: owner.cell,
            cell_id: owner.cell_id,
            replica: owner.replica,
        }),
        Stage::Removed => Err(FolderError::Removed { path, owner }),
        Stage::Differs(index) => Err(FolderError::Differs { path, owner, index }),
        // A recovery may use it.
        Stage::New | Stage::InUse | Stage::Contradicted(_) => Ok(()),
    }
}

fn read_marker(disk: &dyn Disk, folder: &Path) -> Result<Option<Entrance>, FolderError> {
    let path = folder.join(REPLACING);
    match read_small(disk, &path) {
        Ok(text) => Ok(Some(Entrance::of_text(&text))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("read", &path)(error)),
    }
}

fn write_marker(disk: &dyn Disk, folder: &Path, entrance: Entrance) -> Result<(), FolderError> {
    let path = folder.join(REPLACING);
    replace_file(disk, folder, (MARKER_NEW, REPLACING), entrance.text()).map_err(io_error("write", &path))
}

/// Writes a small file so that it is either complete or missing.
fn replace_file(
    disk: &dyn Disk,
    folder: &Path,
    (temporary, name): (&str, &str),
    text: &str,
) -> io::Result<()> {
    let temporary = folder.join(temporary);
    let file = disk.open(&temporary, Access::Create)?;
    file.write_all_at(text.as_bytes(), 0)?;
    file.sync_data()?;
    disk.rename(&temporary, &folder.join(name))?;
    disk.sync_directory(folder)
}

fn write_identity(
    disk: &dyn Disk,
    folder: &Path,
    owner: &Owner,
    stage: Stage,
    id: u64,
) -> Result<(), FolderError> {
    let path = folder.join(IDENTITY);
    let text = encode(owner, stage, id);
    replace_file(disk, folder, (IDENTITY_NEW, IDENTITY), &text).map_err(io_error("write", &path))
}

/// The format is text, so that people can read it. The last line is the checksum of the others.
fn encode(owner: &Owner, stage: Stage, id: u64) -> String {
    let Owner { cell, cell_id, replica } = owner;
    let state = stage.text();
    let id = if id > 0 { format!("folder id: {id}\n") } else { String::new() };
    let text = format!(
        "bramah data folder\nformat: {FORMAT}\ncell: {cell}\ncell id: {cell_id:016x}\nreplica: {replica}\nstate: {state}\n{id}"
    );
    let checksum = crc32c::crc32c(text.as_bytes());
    format!("{text}checksum: {checksum:08x}\n")
}

/// `None` if the folder or its identity file is missing.
fn find_identity(disk: &dyn Disk, folder: &Path) -> Result<Option<(Owner, Stage, u64)>, FolderError> {
    match read_identity(disk, folder) {
        Err(error) if error.is_missing() => {
            let has_vote = disk.open(&folder.join(LOG).join(CONTROL_NAME), Access::Read).is_ok();
            match has_vote && !successor::is_ready(disk, folder) {
                true => Err(FolderError::Damaged {
                    path: folder.join(IDENTITY),
                    what: "it is missing".to_owned(),
                }),
                false => Ok(None),
            }
        }
        read => read.map(Some),
    }
}

/// The number is the id of the folder.
fn read_identity(disk: &dyn Disk, folder: &Path) -> Result<(Owner, Stage, u64), FolderError> {
    let path = folder.join(IDENTITY);
    let damaged = |what: &str| FolderError::Damaged { path: path.clone(), what: what.to_owned() };
    let bytes = match read_small(disk, &path) {
        Err(error) if is_unreadable(&error) => {
            return Err(damaged(&format!("the disk cannot read it: {error}")));
        }
        bytes => bytes.map_err(io_error("read", &path))?,
    };
    let text = String::from_utf8(bytes).map_err(|_| damaged("it is not text"))?;
    let (body, checksum) = text.rsplit_once("checksum: ").ok_or_else(|| damaged("it has no checksum"))?;
    if checksum != format!("{:08x}\n", crc32c::crc32c(body.as_bytes())) {
        return Err(damaged("it does not match its checksum"));
    }
    let field = |name: &str| {
        let line = body.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        line.ok_or_else(|| damaged(&format!("it has no line `{name}`")))
    };
    let number =
        |text: &str, radix| u64::from_str_radix(text, radix).map_err(|_| damaged("a number is wrong"));
    let found = u32::try_from(number(field("format")?, 10)?).unwrap_or(u32::MAX);
    if found != FORMAT {
        return Err(FolderError::Version { path, found });
    }
    let owner = Owner {
        cell: field("cell")?.to_owned(),
        cell_id: number(field("cell id")?, 16)?,
        replica: number(field("replica")?, 10)?,
    };
    let stage = Stage::of_text(field("state")?);
    Ok((owner, stage, field("folder id").map_or(Ok(0), |id| number(id, 10))?))
}

fn read_small(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path, Access::Read)?;
    let mut bytes = vec![0; file.length()?.min(MAX_BYTES) as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}
