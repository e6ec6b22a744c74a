//! The map of a cell: the other cells that it knows, and the directories that it shares with them (guarantee M-1).
//!
//! The map is a text in an [internal](Path::is_internal) file. `docs/protocol.md` specifies it.

use crate::names::path::{Path, shortened};
use crate::results::outcome::Refusal;

/// The name under which clients read and write the map. No cell name contains an underscore.
pub const MAP_PATH: &str = "/ls/_map";

pub(crate) const MAX_CELLS: usize = 256;
const MAX_ADDRESSES: usize = 16;
/// Each command is compared with all mounts.
const MAX_MOUNTS: usize = 256;
const MAX_CELLS_PER_MOUNT: usize = 32;
const MAX_MOUNT_PATH_BYTES: usize = 1024;

/// Whether a path is in `/acl` or `/services`. Replicas read these from their own state, so no other cell can take them over.
pub(crate) fn is_always_own(path: &Path) -> bool {
    matches!(path.as_str().split('/').nth(1), Some("acl" | "services"))
}

/// What a cell knows of other cells.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CellMap {
    /// The name of this cell; empty until the map is first written.
    pub name: String,
    /// The other cells.
    pub cells: Vec<KnownCell>,
    /// The mounts in which this cell takes part, or once did.
    pub mounts: Vec<Mount>,
}

/// Another cell.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KnownCell {
    /// Its name.
    pub name: String,
    /// The id of its [`History`](crate::History).
    pub history: u64,
    /// Client addresses of its replicas. They begin with `https://` if it uses TLS.
    pub addresses: Vec<String>,
}

/// A directory whose children are spread over one or more cells.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mount {
    /// The directory, which has the same path in all cells.
    pub path: Path,
    /// The cell that had the directory before the mount, and gets it back afterwards.
    pub home: String,
    /// The cells that store the children. The first also owns the directory itself.
    pub cells: Vec<String>,
    /// Whether the mount is in use.
    pub state: MountState,
}

/// The state of a mount in one cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MountState {
    /// The mount is being added or removed, or this cell was restored. It serves none of the mount.
    Closed,
    /// This cell serves its part.
    Active,
    /// The home has the directory again. The record stays, because clients may still have the old map.
    Removed,
}

impl MountState {
    /// All states.
    pub const ALL: [MountState; 3] = [MountState::Closed, MountState::Active, MountState::Removed];

    /// The word in the map.
    pub fn name(self) -> &'static str {
        match self {
            MountState::Closed => "closed",
            MountState::Active => "active",
            MountState::Removed => "removed",
        }
    }
}

/// How much a read or a watch covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Extent {
    /// The node alone.
    Node,
    /// The node and its children.
    Children,
    /// The node and everything below it.
    Subtree,
    /// Only what this cell stores. A client that merges the parts gives the [digest](CellMap::digest) of its map.
    Part(Option<u64>),
}

/// FNV-1a, and a final mix, without which the low bits would depend only on the low bits of the bytes.
fn hash(text: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325, step);
    (hash ^ hash >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32
}

impl Mount {
    /// Whether the path is the directory, or below it.
    pub fn contains(&self, path: &Path) -> bool {
        *path == self.path || path.is_below(&self.path)
    }

    /// Whether the path is in the mount, or above it.
    pub fn overlaps(&self, path: &Path) -> bool {
        self.contains(path) || self.path.is_below(path)
    }

    /// The cell that owns a path in this mount; `None` while the mount is closed.
    pub fn owner(&self, path: &Path) -> Option<&str> {
        let child = path.as_str().get(self.path.as_str().len() + 1..).and_then(|rest| rest.split('/').next());
        match self.state {
            MountState::Closed => None,
            MountState::Active => Some(&self.cells[child.map_or(0, hash) as usize % self.cells.len()]),
            MountState::Removed => Some(&self.home),
        }
    }

    /// Whether a cell is its home, or stores a part of it.
    pub(crate) fn includes(&self, cell: &str) -> bool {
        self.home == cell || self.cells.iter().any(|it| it == cell)
    }

    /// Whether both are the same mount, in any state.
    pub(crate) fn is(&self, other: &Mount) -> bool {
        (&self.path, &self.home, &self.cells) == (&other.path, &other.home, &other.cells)
    }

    fn line(&self) -> String {
        format!("mount {} {} {} {}\n", self.state.name(), self.home, self.cells.join(","), self.path)
    }
}

impl CellMap {
    /// The file that stores the map.
    pub(crate) fn path() -> Path {
        Path::internal(MAP_PATH)
    }

    /// The other cell with this name.
    pub fn cell(&self, name: &str) -> Option<&KnownCell> {
        self.cells.iter().find(|cell| cell.name == name)
    }

    /// The mounts that are not removed.
    pub fn live_mounts(&self) -> impl Iterator<Item = &Mount> {
        self.mounts.iter().filter(|mount| mount.state != MountState::Removed)
    }

    /// A mount in which the map of another cell gives this cell a part, although this map lacks it.
    #[doc(hidden)]
    pub fn unknown_mount_in<'a>(&self, other: &'a CellMap) -> Option<&'a Mount> {
        let mut shared = other.live_mounts().filter(|it| it.includes(&self.name));
        shared.find(|mount| !self.live_mounts().any(|own| own.is(mount)))
    }

    /// The mount that decides who owns a path.
    pub fn mount_at(&self, path: &Path) -> Option<&Mount> {
        let around = self.mounts.iter().filter(|mount| mount.contains(path));
        around.min_by_key(|mount| mount.state == MountState::Removed)
    }

    /// Identifies the mounts at and below a path. A client that merges the parts of several cells sends it to each.
    pub fn digest(&self, path: &Path) -> u64 {
        let within = self.live_mounts().filter(|mount| mount.path == *path || mount.path.is_below(path));
        within.fold(0, |digest, mount| digest ^ hash(&mount.line()))
    }

    /// The text of the map, without its first line.
    pub fn entries(&self) -> String {
        let line = |it: &KnownCell| format!("cell {} {:x} {}\n", it.name, it.history, it.addresses.join(","));
        self.cells.iter().map(line).chain(self.mounts.iter().map(Mount::line)).collect()
    }

    /// Reads the text of a map.
    ///
    /// # Errors
    /// If it is malformed, or breaks a rule for mounts.
    #[doc(hidden)]
    pub fn parse(text: &[u8]) -> Result<CellMap, Refusal> {
        let text = str::from_utf8(text).map_err(|_| Refusal::invalid("the map of a cell must be UTF-8"))?;
        let mut map = CellMap::default();
        for line in text.lines() {
            map.add_line(line).map_err(Refusal::invalid)?;
        }
        check_name(&map.name).map_err(Refusal::invalid)?;
        Ok(map)
    }

    fn add_line(&mut self, line: &str) -> Result<(), String> {
        let malformed = || format!("{:?} is not a line of a cell's map", shortened(line));
        let list = |text: &str| text.split(',').take(MAX_CELLS).map(str::to_owned).collect();
        match (self.name.is_empty(), &line.splitn(5, ' ').collect::<Vec<_>>()[..]) {
            (true, &["self", name, _]) => check_name(name).map(|()| self.name = name.to_owned()),
            (false, &["cell", name, history, addresses]) => {
                let history = u64::from_str_radix(history, 16).map_err(|_| malformed())?;
                self.add_cell(KnownCell { name: name.to_owned(), history, addresses: list(addresses) })
            }
            (false, &["mount", state, home, cells, path]) => {
                let state =
                    MountState::ALL.into_iter().find(|it| it.name() == state).ok_or_else(malformed)?;
                let path = Path::parse(path).map_err(|error| error.to_string())?;
                let mount = Mount { path, home: home.to_owned(), cells: list(cells), state };
                self.check_place(&mount)?;
                self.check_cells(&mount)?;
                self.mounts.push(mount);
                Ok(())
            }
            _ => Err(malformed()),
        }
    }

    fn add_cell(&mut self, cell: KnownCell) -> Result<(), String> {
        check_name(&cell.name)?;
        if cell.name == self.name || self.cell(&cell.name).is_some() {
            return Err(format!("two cells are named {}; each needs its own name", cell.name));
        }
        if self.cells.len() == MAX_CELLS || cell.addresses.len() > MAX_ADDRESSES {
            return Err(format!("a cell can know {MAX_CELLS} others, with {MAX_ADDRESSES} addresses each"));
        }
        if let Some(wrong) = cell.addresses.iter().find(|address| !is_address(address)) {
            return Err(format!("{:?} is not a replica address; write HOST:PORT", shortened(wrong)));
        }
        self.cells.push(cell);
        Ok(())
    }

    fn check_place(&self, Mount { path, home, state, .. }: &Mount) -> Result<(), String> {
        if self.mounts.len() == MAX_MOUNTS || path.as_str().len() > MAX_MOUNT_PATH_BYTES {
            return Err(format!(
                "a cell can have {MAX_MOUNTS} mounts, including removed ones, with paths of {MAX_MOUNT_PATH_BYTES} bytes"
            ));
        }
        if path.is_root() || is_always_own(path) {
            return Err(format!("{path} cannot be mounted: each cell needs its own /, /acl and /services"));
        }
        let conflicts = |other: &&Mount| {
            let replaces = [*state, other.state].contains(&MountState::Removed) && *home == other.home;
            other.path == *path || (other.overlaps(path) && !replaces)
        };
        let Some(other) = self.mounts.iter().find(conflicts) else { return Ok(()) };
        Err(format!(
            "{path} overlaps the {} mount {} of the cell {}; mounts cannot be nested or form a cycle",
            other.state.name(),
            other.path,
            other.home
        ))
    }

    fn check_cells(&self, Mount { path, home, cells, state }: &Mount) -> Result<(), String> {
        let is_distinct = || cells.iter().enumerate().all(|(index, cell)| !cells[..index].contains(cell));
        if cells.len() > MAX_CELLS_PER_MOUNT || !is_distinct() || cells.iter().all(|cell| cell == home) {
            return Err(format!(
                "a mount needs 1 to {MAX_CELLS_PER_MOUNT} different cells, and not only its home"
            ));
        }
        cells.iter().chain([home]).try_for_each(|cell| check_name(cell))?;
        let is_live = *state != MountState::Removed;
        if if *home == self.name { !is_live } else { !cells.contains(&self.name) } {
            return Err(format!("the cell {} has no part in the mount {path}", self.name));
        }
        let mut needed = cells.iter().chain([home]).filter(|_| is_live);
        match needed.find(|cell| **cell != self.name && self.cell(cell).is_none()) {
            Some(cell) => Err(format!("the {} mount {path} needs {cell} in the list of cells", state.name())),
            None => Ok(()),
        }
    }
}

pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
    if (1..=64).contains(&name.len()) && name.bytes().all(is_allowed) && name != "local" {
        return Ok(());
    }
    Err(format!(
        "{:?} cannot name one of several cells; use 1 to 64 of a-z, 0-9, '-' and '.', other than \"local\"",
        shortened(name)
    ))
}

fn is_address(address: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]%".contains(&byte);
    let parts = address.strip_prefix("https://").unwrap_or(address).rsplit_once(':');
    parts.is_some_and(|(host, port)| {
        (1..=255).contains(&host.len()) && host.bytes().all(is_allowed) && port.parse::<u16>().is_ok()
    })
}
