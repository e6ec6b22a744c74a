//! The control file: the vote, the purge point, and which segments belong to the log.
//!
//! The file has two pages. Each contains the same data twice, in different sectors. Saving a vote takes only
//! one sync, because only the page with the older data is written: the other page stays intact, and the new
//! data is stored twice when the sync ends. The second page is written later, when the log has time, after
//! which even one damaged page loses nothing. Saving never needs new space on the disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use openraft::type_config::alias::{LeaderIdOf, VoteOf};
use tokio::time::Instant;

use super::record::{LogId, MAX_COUNT, leader_id};
use super::segment::{PAGE_BYTES, check_owner};
use super::{Identity, LogError};
use crate::consensus::TypeConfig;
use crate::storage::disk::{self, Access, Disk, DiskFile};
use crate::storage::head::{self, u64_at};

pub(super) type Vote = VoteOf<TypeConfig>;

pub(crate) const CONTROL_NAME: &str = "control";
const NEW_NAME: &str = "control.new";
const MAGIC: &[u8; 8] = b"bramctl\n";
const VERSION: u32 = 1;
const FIELDS: usize = 11;
const COPY_BYTES: usize = 16 + FIELDS * 8;
/// The offset of the second copy in its page, which is in another sector.
const TWIN: usize = PAGE_BYTES / 2;

/// The contents of the control file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ControlData {
    pub(super) vote: Option<Vote>,
    pub(super) purged: Option<LogId>,
    /// The oldest segment that belongs to the log.
    pub(super) first_segment: u64,
    /// The newest segment, or 0 if there is none yet.
    pub(super) last_segment: u64,
}

pub(super) struct Control {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    identity: Identity,
    generation: u64,
    /// The page with the newest data: 0 or 1.
    newest: u64,
    /// Whether the other page has older data.
    is_behind: bool,
    /// How long the last sync took.
    pub(super) took: Duration,
    /// The page that was saved last.
    saved: Vec<u8>,
    pub(super) data: ControlData,
}

impl Control {
    /// `newest` and `generation` belong to the page with the newest data.
    fn of(
        file: Arc<dyn DiskFile>,
        path: PathBuf,
        identity: Identity,
        (newest, generation): (u64, u64),
        data: ControlData,
    ) -> Self {
        let took = Duration::ZERO;
        let saved = Vec::new();
        Self { file, path, identity, generation, newest, is_behind: true, took, saved, data }
    }

    /// Creates the control file of a new log. The file is either complete or missing.
    pub(super) fn create(disk: &dyn Disk, folder: &Path, identity: Identity) -> Result<Self, LogError> {
        Self::create_with(disk, folder, identity, ControlData { first_segment: 1, ..ControlData::default() })
    }

    /// The same with this data, in place of any other control file.
    pub(super) fn create_with(
        disk: &dyn Disk,
        folder: &Path,
        identity: Identity,
        data: ControlData,
    ) -> Result<Self, LogError> {
        let path = folder.join(CONTROL_NAME);
        let new = folder.join(NEW_NAME);
        let file = disk.open(&new, Access::Create).map_err(LogError::io("create", &new))?;
        let mut control = Self::of(file, path.clone(), identity, (1, 0), data);
        control.save()?;
        disk.rename(&new, &path).map_err(LogError::io("create", &path))?;
        disk.sync_directory(folder).map_err(LogError::io("sync", folder))?;
        Ok(control)
    }

    /// Reads the control file and restores both pages.
    pub(super) fn open(disk: &dyn Disk, folder: &Path, identity: Identity) -> Result<Self, LogError> {
        let path = folder.join(CONTROL_NAME);
        let file = disk.open(&path, Access::Write).map_err(LogError::io("open", &path))?;
        let [first, second] = [0, 1].map(|page| read_page(&*file, &path, identity, page));
        let (newest, (generation, data)) = match (first?, second?) {
            (Some(first), Some(second)) if first.0 < second.0 => (1, second),
            (Some(first), Some(_)) => (0, first),
            (None, None) => {
                return Err(LogError::damaged(&path, 0, "no copy of the vote matches its checksum"));
            }
            (first, second) => {
                tracing::warn!(path = %path.display(), "one of the two control file pages was damaged or only partly written; using the other one");
                first.map(|first| (0, first)).or(second.map(|second| (1, second))).expect("one is whole")
            }
        };
        let mut control = Self::of(file, path, identity, (newest, generation), data);
        // The data that was read may exist only in the operating system's memory. Writing the same bytes
        // again can't damage it.
        let page = encode(identity, generation, &control.data);
        control.put(page, newest)?;
        let first = control.took;
        control.complete()?;
        control.took = control.took.min(first);
        Ok(control)
    }

    /// Returns when the data is in both pages.
    pub(super) fn save(&mut self) -> Result<(), LogError> {
        self.save_soon()?;
        self.complete()
    }

    /// Returns when the data is in one page, which takes one sync. [`Control::complete`] writes the other
    /// page.
    pub(super) fn save_soon(&mut self) -> Result<(), LogError> {
        self.generation += 1;
        let page = encode(self.identity, self.generation, &self.data);
        // Until the sync ends, the page that was saved before is needed and must stay intact.
        self.is_behind = true;
        self.put(page, 1 - self.newest)
    }

    fn put(&mut self, page: Vec<u8>, place: u64) -> Result<(), LogError> {
        self.write(&page, place)?;
        (self.newest, self.saved) = (place, page);
        Ok(())
    }

    /// Brings the second page up to date.
    pub(super) fn complete(&mut self) -> Result<(), LogError> {
        if self.is_behind {
            self.write(&self.saved.clone(), 1 - self.newest)?;
            self.is_behind = false;
        }
        Ok(())
    }

    pub(super) fn is_complete(&self) -> bool {
        !self.is_behind
    }

    fn write(&mut self, bytes: &[u8], page: u64) -> Result<(), LogError> {
        let began = Instant::now();
        self.file.write_all_at(bytes, page * PAGE_BYTES as u64).map_err(LogError::io("write", &self.path))?;
        self.file.sync_data().map_err(LogError::io("sync", &self.path))?;
        self.took = began.elapsed() + disk::simulated_delay();
        Ok(())
    }
}

/// Reads a control file that is in use, and returns whether one of its copies is intact. One page may be half written.
pub(super) fn is_readable(disk: &dyn Disk, folder: &Path, identity: Identity) -> Result<bool, LogError> {
    let path = folder.join(CONTROL_NAME);
    let file = disk.open(&path, Access::Read).map_err(LogError::io("open", &path))?;
    file.evict(0, 2 * PAGE_BYTES as u64);
    Ok(read_page(&*file, &path, identity, 0)?.or(read_page(&*file, &path, identity, 1)?).is_some())
}

/// The replica that the log in this folder belongs to, if its control file still says so.
pub(crate) fn identity_in(disk: &dyn Disk, folder: &Path) -> Option<Identity> {
    // No replica has the number 0.
    match is_readable(disk, folder, Identity { cell_id: 0, replica: 0 }) {
        Err(LogError::Foreign { found_cell, found_replica, .. }) => {
            Some(Identity { cell_id: found_cell, replica: found_replica })
        }
        _ => None,
    }
}

fn encode(identity: Identity, generation: u64, data: &ControlData) -> Vec<u8> {
    let vote = data
        .vote
        .map_or([0; 3], |vote| [1 + u64::from(vote.committed), vote.leader_id.term, vote.leader_id.node_id]);
    // Index + 1, so that 0 means "nothing".
    let purged = data
        .purged
        .map_or([0; 3], |purged| [purged.index + 1, purged.leader_id.term, purged.leader_id.node_id]);
    let fields = [identity.cell_id, identity.replica, generation, data.first_segment, data.last_segment];
    let fields: Vec<u8> = fields.into_iter().chain(vote).chain(purged).flat_map(u64::to_le_bytes).collect();
    let mut page = head::encode(MAGIC, VERSION, &[&fields]);
    page.resize(PAGE_BYTES, 0);
    page.copy_within(..COPY_BYTES, TWIN);
    page
}

/// Returns a page's data and its generation, or `None` if neither copy is intact.
fn read_page(
    file: &dyn DiskFile,
    path: &Path,
    identity: Identity,
    page: u64,
) -> Result<Option<(u64, ControlData)>, LogError> {
    let offset = page * PAGE_BYTES as u64;
    // An earlier version wrote no second copy. After a partial write, the second copy is older.
    let copies =
        [read_copy(file, path, identity, offset)?, read_copy(file, path, identity, offset + TWIN as u64)?];
    Ok(copies.into_iter().flatten().max_by_key(|(generation, _)| *generation))
}

/// Returns a copy's data and its generation, or `None` if the copy is not intact.
fn read_copy(
    file: &dyn DiskFile,
    path: &Path,
    identity: Identity,
    offset: u64,
) -> Result<Option<(u64, ControlData)>, LogError> {
    let length = file.length().map_err(LogError::io("read", path))?;
    if length < offset + COPY_BYTES as u64 {
        return Ok(None);
    }
    let mut page = [0; COPY_BYTES];
    // The other page cannot stand in for it, because that one may have an earlier vote.
    file.read_exact_at(&mut page, offset).map_err(LogError::read(path, offset))?;
    let (true, Some(version)) = (page.starts_with(MAGIC), head::checked_version(&page)) else {
        return Ok(None);
    };
    if version != VERSION {
        return Err(LogError::Version { path: path.to_owned(), found: version, known: VERSION });
    }
    let field = |number: usize| u64_at(&page, 16 + number * 8);
    check_owner(path, identity, field(0), field(1))?;
    if [2, 3, 4, 8].into_iter().any(|number| field(number) > MAX_COUNT) {
        return Err(LogError::damaged(path, offset, "a number is out of range"));
    }
    let vote = (field(5) > 0).then(|| Vote {
        leader_id: LeaderIdOf::<TypeConfig> { term: field(6), node_id: field(7) },
        committed: field(5) == 2,
    });
    let purged =
        (field(8) > 0).then(|| LogId { leader_id: leader_id(field(9), field(10)), index: field(8) - 1 });
    let data = ControlData { vote, purged, first_segment: field(3), last_segment: field(4) };
    Ok(Some((field(2), data)))
}
