//! The map of a cell: the other cells that it knows, and its mounts. `docs/protocol.md` specifies its text.

use std::fmt;

use serde::Serialize;

/// The name under which a cell keeps its map.
pub(crate) const MAP_PATH: &str = "/ls/_map";

/// What a cell knows of other cells; see [`Client::cell_map`](crate::Client::cell_map).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CellMap {
    /// The name of the cell itself.
    pub name: String,
    /// The identity of the cell, which changes when it is restored or founded again.
    pub history: u64,
    /// The other cells.
    pub cells: Vec<KnownCell>,
    /// The mounts in which the cell takes part, or once did.
    pub mounts: Vec<Mount>,
    pub(crate) generation: u64,
}

/// An entry in the list of cells.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KnownCell {
    /// The name of the cell.
    pub name: String,
    /// Its identity when it was added.
    pub history: u64,
    /// The client addresses of its replicas.
    pub addresses: Vec<String>,
}

/// A directory whose children are spread over one or more cells.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Mount {
    /// The directory, which has the same path in all cells.
    pub path: String,
    /// The cell in which the mount was added.
    pub home: String,
    /// The cells that store the children. The first also owns the directory itself.
    pub cells: Vec<String>,
    /// Whether the mount is in use.
    pub state: MountState,
}

/// The state of a mount in one cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MountState {
    /// The mount is being added or removed, or the cell was restored. Calls wait.
    Closed,
    /// The mount is in use.
    Active,
    /// The home has the directory again, and this cell refers clients there.
    Removed,
}

impl fmt::Display for MountState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Closed => "closed",
            Self::Active => "active",
            Self::Removed => "removed",
        })
    }
}

fn hash(text: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325, step);
    (hash ^ hash >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32
}

fn is_within(path: &str, top: &str) -> bool {
    path.strip_prefix(top).is_some_and(|rest| top == "/" || rest.is_empty() || rest.starts_with('/'))
}

/// Splits `/ls/<cell>/a` into the cell and `/a`. Names that begin with an underscore are no cells.
pub(crate) fn split_cell(path: &str) -> (Option<&str>, &str) {
    match path.strip_prefix("/ls/").filter(|rest| !rest.is_empty() && !rest.starts_with(['/', '_'])) {
        Some(rest) => rest.find('/').map_or((Some(rest), "/"), |end| (Some(&rest[..end]), &rest[end..])),
        None => (None, path),
    }
}

/// The reverse of [`split_cell`].
pub(crate) fn in_cell(cell: &str, path: &str) -> String {
    ["/ls/", cell, if path == "/" { "" } else { path }].concat()
}

impl Mount {
    /// The cell that stores the child with this name, and everything below it.
    #[must_use]
    pub fn cell_of(&self, child: &str) -> &str {
        &self.cells[hash(child) as usize % self.cells.len()]
    }

    /// The owner of the directory, or of a path below it.
    pub(crate) fn owner(&self, path: &str) -> &str {
        path[self.path.len()..].split('/').nth(1).map_or(&self.cells[0], |child| self.cell_of(child))
    }

    fn line(&self) -> String {
        format!("mount {} {} {} {}\n", self.state, self.home, self.cells.join(","), self.path)
    }
}

impl CellMap {
    pub(crate) fn parse(text: &[u8], generation: u64) -> Option<Self> {
        let mut map = Self { generation, ..Self::default() };
        let list = |text: &str| text.split(',').map(str::to_owned).collect();
        let number = |text| u64::from_str_radix(text, 16).ok();
        for line in str::from_utf8(text).ok()?.lines() {
            match line.splitn(5, ' ').collect::<Vec<_>>()[..] {
                ["self", name, history] => (map.name, map.history) = (name.into(), number(history)?),
                ["cell", name, history, addresses] => {
                    map.cells.push(KnownCell {
                        name: name.into(),
                        history: number(history)?,
                        addresses: list(addresses),
                    });
                }
                ["mount", state, home, cells, path] => {
                    let all = [MountState::Closed, MountState::Active, MountState::Removed];
                    let state = all.into_iter().find(|it| it.to_string() == state)?;
                    map.mounts.push(Mount {
                        path: path.into(),
                        home: home.into(),
                        cells: list(cells),
                        state,
                    });
                }
                _ => return None,
            }
        }
        Some(map)
    }

    pub(crate) fn text(&self) -> String {
        let line = |it: &KnownCell| format!("cell {} {:x} {}\n", it.name, it.history, it.addresses.join(","));
        let first = std::iter::once(format!("self {} {:x}\n", self.name, self.history));
        first.chain(self.cells.iter().map(line)).chain(self.mounts.iter().map(Mount::line)).collect()
    }

    pub(crate) fn cell(&self, name: &str) -> Option<&KnownCell> {
        self.cells.iter().find(|cell| cell.name == name)
    }

    /// The mount that decides who owns a path.
    pub(crate) fn mount_at(&self, path: &str) -> Option<&Mount> {
        let around = self.mounts.iter().filter(|mount| is_within(path, &mount.path));
        around.min_by_key(|mount| mount.state == MountState::Removed)
    }

    /// The mounts at and below a path, except removed ones.
    pub(crate) fn mounts_within(&self, path: &str) -> impl Iterator<Item = &Mount> {
        self.mounts
            .iter()
            .filter(move |mount| mount.state != MountState::Removed && is_within(&mount.path, path))
    }

    /// The name for a cell's own part of a directory. The cell refuses it unless it has the same mounts there.
    pub(crate) fn part(&self, path: &str) -> String {
        let digest = self.mounts_within(path).fold(0, |digest, mount| digest ^ hash(&mount.line()));
        in_cell(&format!("_part.{digest:x}"), path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agrees_with_the_test_vectors_of_the_protocol() {
        assert_eq!(
            ["a", "b", "counter-17", "größe"].map(hash),
            [0x82b1_9d9c, 0x4a14_e853, 0x4b80_403b, 0x8093_1048]
        );
        let text = "self east 1f\ncell west 2 a:1,b:2\nmount active east east,west /d\n";
        let map = CellMap::parse(text.as_bytes(), 1).unwrap();
        assert_eq!((&*map.text(), &*map.part("/d")), (text, "/ls/_part.151d71a1/d"));
        let owner = |path| map.mount_at(path).map(|mount| mount.owner(path));
        assert_eq!(
            ["/d", "/d/a/b", "/d/b/a", "/db"].map(owner),
            [Some("east"), Some("east"), Some("west"), None]
        );
    }

    #[test]
    fn fuzz_cell_map() {
        bramah_fuzz::fuzz!("cell_map", |bytes| {
            let Some(map) = CellMap::parse(bytes, 1) else { return };
            if let Some(mount) = map.mount_at("/a b/ä") {
                assert!(mount.cells.iter().any(|cell| cell == mount.owner("/a b/ä")));
            }
        });
    }
}
