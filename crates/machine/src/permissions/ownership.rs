//! Refuses commands and reads on paths that belong to another cell (guarantee M-1).
//!
//! Commands are checked when they are applied, so neither a client with an old map nor a lagging replica gets past.

use crate::cells::map::{Extent, Mount, MountState, is_always_own};
use crate::command::definition::{Touches, Use};
use crate::names::id::SessionId;
use crate::names::path::Path;
use crate::planted::{self, Bug};
use crate::results::outcome::Refusal;
use crate::results::rejection::Rejection;
use crate::state::State;
use crate::tree::node::Kind;

/// Why a cell with a [fence](State::is_fenced) refuses a change.
pub const FENCED: &str = "this cell was restored or rolled back, and is read-only until it knows that no other cell has taken over its data; if this \
                          lasts, run `bramah cell resume`";

/// Refuses a path that another cell's mount has led here, unless this cell knows of a mount there. A cell that has
/// lost its record would take the path for one of its own.
pub fn check_mounted(state: &State, path: &Path) -> Result<(), Rejection> {
    match state.cell_map.mount_at(path) {
        Some(_) => Ok(()),
        None => Err(wrong_cell(format!(
            "the cell that should store {} has no such mount; if it was restored, repeat `bramah mount add`",
            path.abridged()
        ))),
    }
}

/// Refuses a read or a watch unless this cell has all that it covers.
pub fn check_owned(state: &State, path: &Path, extent: Extent) -> Result<(), Rejection> {
    let map = &state.cell_map;
    if matches!(extent, Extent::Part(Some(digest)) if digest != map.digest(path)) {
        return Err(wrong_cell(format!("the mounts at {} have changed", path.abridged())));
    }
    let Some(mount) = map.mount_at(path) else {
        let below = map.live_mounts().find(|mount| extent == Extent::Subtree && mount.path.is_below(path));
        return below.map_or(Ok(()), |mount| Err(spread(mount)));
    };
    let is_top = mount.path == *path && mount.state != MountState::Removed;
    match (extent, mount.owner(path)) {
        (Extent::Part(_), _) if is_top => Ok(()),
        // An operator examines what a restore has brought back.
        (Extent::Part(None), None) => Ok(()),
        (_, None) => Err(wrong_cell(format!(
            "the mount {} is being added or removed, or its cell was restored; if this lasts, {}repeat \
             `bramah mount add` or `remove` in the cell {}",
            mount.path.abridged(),
            // Sessions store refusals, so all replicas must word them alike.
            if state.rules.enforces_fence() {
                "run `bramah cell resume` in the restored cell, or "
            } else {
                ""
            },
            mount.home
        ))),
        (Extent::Children | Extent::Subtree, _) if is_top && mount.cells.len() > 1 => Err(spread(mount)),
        (_, Some(owner)) if owner == map.name => Ok(()),
        (_, Some(owner)) => Err(wrong_cell(format!(
            "{} belongs to the cell {owner}; connect to that cell, or use a client that follows mounts",
            path.abridged()
        ))),
    }
}

#[doc(hidden)]
impl State {
    /// Whether a mount contains this path, or is below it.
    pub fn overlaps_mount(&self, path: &Path) -> bool {
        self.cell_map.mounts.iter().any(|mount| mount.overlaps(path))
    }

    /// Whether the cell may change all of its tree.
    fn owns_everything(&self) -> bool {
        self.cell_map.mounts.is_empty() && self.mirrors.is_empty() && !self.is_fenced()
    }

    /// Refuses a command that uses a path which is not this cell's.
    pub(crate) fn check_ownership(
        &self,
        touches: Touches<'_>,
        session: Option<SessionId>,
    ) -> Result<(), Rejection> {
        match touches {
            _ if self.owns_everything() => Ok(()),
            Touches::Node(path, usage) => self.check_use(path, usage),
            Touches::Several(nodes) => self.check_uses(&nodes.nodes()),
            // The command itself refuses a handle that cannot be used.
            Touches::Handle(id, usage) => {
                match session.and_then(|session| self.usable_handle(session, id).ok()) {
                    Some((handle, _)) => self.check_use(&handle.path, usage),
                    None => Ok(()),
                }
            }
            // These decide who owns a path, and keep mounts and mirrors apart by themselves.
            Touches::Map | Touches::Mirror(_) => Ok(()),
            Touches::Nothing
            | Touches::Lock(_)
            | Touches::Closing(_)
            | Touches::AllHandles
            | Touches::Catalog(_) => Ok(()),
        }
    }

    /// All paths of a transaction count, also those of the branch that is not taken.
    fn check_uses(&self, uses: &[(Path, Use)]) -> Result<(), Rejection> {
        let map = &self.cell_map;
        let owner = |path| map.mount_at(path).map_or(Some(&*map.name), |mount| mount.owner(path));
        let mut owners = uses.iter().filter_map(|(path, _)| Some((path, owner(path)?)));
        if let Some((first, here)) = owners.next()
            && let Some((second, there)) = owners.find(|(_, owner)| *owner != here)
        {
            return Err(wrong_cell(format!(
                "a transaction cannot span cells, but {} is in {here} and {} is in {there}",
                first.abridged(),
                second.abridged()
            )));
        }
        uses.iter().try_for_each(|(path, usage)| self.check_use(path, *usage))
    }

    /// A mount has its own rules.
    fn is_behind_fence(&self, path: &Path) -> bool {
        self.is_fenced()
            && !is_always_own(path)
            && !self.cell_map.live_mounts().any(|mount| mount.contains(path))
    }

    fn check_use(&self, path: &Path, usage: Use) -> Result<(), Rejection> {
        match usage {
            Use::Read => {}
            // A quota may limit a mirror as a whole.
            Use::SetQuota => {
                path.parent().map_or(Ok(()), |parent| self.mirrors.check_writable(&parent, false))?
            }
            _ => self.mirrors.check_writable(path, usage == Use::Delete)?,
        }
        if usage != Use::Read && self.is_behind_fence(path) {
            return Err(wrong_cell(FENCED.to_owned()));
        }
        if planted::is(Bug::ForeignPathAccepted) {
            return Ok(());
        }
        let is_hit =
            |mount: &&Mount| mount.path == *path || (usage == Use::Delete && mount.path.is_below(path));
        let is_ordinary = matches!(usage, Use::Change | Use::CreateSpecial | Use::OpenToSetAcl);
        let mount = (!is_ordinary).then(|| self.cell_map.live_mounts().find(is_hit)).flatten();
        let Some(mount) = mount else { return check_owned(self, path, Extent::Node) };
        let top = mount.path.abridged();
        let is_spread = mount.cells.len() > 1;
        let is_closed = mount.state == MountState::Closed;
        let is_filled = || self.node(path).is_some_and(|node| node.kind != Kind::Directory { children: 0 });
        match usage {
            // Only a restore leaves data in a closed mount, which cannot be removed until that is gone.
            Use::Delete if is_closed && mount.path == *path && is_filled() => Ok(()),
            Use::Delete => {
                Err(Refusal::invalid(format!("{top} is a mount; remove the mount before you delete it")).into())
            }
            // Anybody could write the files in `/acl`, and the clients of the keyspace would be locked out.
            Use::SetAcl if is_closed && !self.uses_acls() => Err(Refusal::invalid(format!(
                "{top} has ACLs, but this cell has none; run `bramah acl init` here first"
            )).into()),
            // This is how each cell's directory is prepared.
            Use::CreateDirectory | Use::SetAcl if is_closed => Ok(()),
            // New children in the other cells would still inherit the old names.
            Use::SetAcl if is_spread => Err(Refusal::invalid(format!(
                "{top} is spread over several cells, so its ACL names are fixed; change their files in each cell's /acl"
            )).into()),
            Use::SetQuota if is_spread => Ok(()),
            _ => check_owned(self, path, Extent::Node),
        }
    }
}

fn wrong_cell(why: String) -> Rejection {
    Rejection::WrongCell { why }
}

fn spread(Mount { path, cells, .. }: &Mount) -> Rejection {
    let path = path.abridged();
    let cells = cells.join(", ");
    wrong_cell(format!(
        "the children of {path} are stored in {cells}; use a client that follows mounts, or ask each cell for \
         /ls/_part{path}"
    ))
}
