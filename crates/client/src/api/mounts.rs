//! Changes the list of cells, and adds and removes mounts (guarantee M-2).
//!
//! A mount changes in two rounds. The first closes it in all its cells, and only the second gives paths to new owners.
//! A change reads all maps before it writes one, and each write is a compare-and-swap. So a change that completes its
//! first round makes all outstanding writes of earlier ones fail.

use std::sync::Arc;
use std::time::Duration;

use bramah_wire::mirrors::change_request::Verb;
use bramah_wire::mirrors::{ChangeRequest, Source};
use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use tokio::time::Instant;

use super::builder::IntoAddresses;
use super::client::cells::{LOCAL, unavailable, unknown_cell};
use super::client::{Client, Shared};
use super::files::{stat, written};
use crate::cell_map::{CellMap, KnownCell, MAP_PATH, Mount, MountState, in_cell};
use crate::error::Error;
use crate::node::AclNames;
use crate::session::security::split_scheme;
use crate::session::settings::invalid;

/// How long the cell that a restored one replaces may take to show that it still runs.
const OLD_CELL_LIMIT: Duration = Duration::from_secs(2);

/// A cell whose map is being changed.
struct Party {
    session: Arc<Shared>,
    allowed: Duration,
    /// As it was read, but with the generation of the last write.
    before: CellMap,
    /// What is written next.
    map: CellMap,
}

impl Party {
    async fn call(&self, operation: Operation) -> Result<Outcome, Error> {
        let answer = self.session.queue.call(operation, self.allowed, None).await;
        Ok(answer.map_err(|error| error.of_cell(&self.map.name))?.outcome)
    }

    async fn write_if(&self, generation: u64) -> Result<u64, Error> {
        let path = MAP_PATH.into();
        let contents = self.map.text().into();
        let set = v1::SetContents { path, contents, if_generation: Some(generation), parents: false };
        Ok(written(self.call(Operation::SetContents(set)).await?)?.generation)
    }

    async fn dry_run(&self) -> Result<(), Error> {
        match self.write_if(u64::MAX).await {
            Ok(_) | Err(Error::GenerationMismatch { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn write(&mut self) -> Result<(), Error> {
        self.before.generation =
            self.write_if(self.before.generation).await.map_err(|error| match error {
                Error::GenerationMismatch { .. } => unavailable(format!(
                    "another command has changed the map of the cell {}: try again",
                    self.map.name
                )),
                error => error,
            })?;
        Ok(())
    }

    fn state_of(&self, Mount { path, home, cells, .. }: &Mount) -> Option<MountState> {
        self.map
            .mounts
            .iter()
            .find(|it| (&it.path, &it.home, &it.cells) == (path, home, cells))
            .map(|it| it.state)
    }

    /// Replaces the record of a mount, or what an earlier one of its home has left. The cell refuses other overlaps.
    fn record(&mut self, mount: &Mount, state: Option<MountState>) {
        self.map.mounts.retain(|it| (&it.path, &it.home) != (&mount.path, &mount.home));
        self.map.mounts.extend(state.map(|state| Mount { state, ..mount.clone() }));
    }

    fn introduce(&mut self, cell: &KnownCell) -> Result<(), Error> {
        match self.map.cell(&cell.name) {
            Some(known) if known.history != cell.history => {
                let here = &self.map.name;
                let name = &cell.name;
                return invalid(format!(
                    "{here} knows another cell named {name}: repeat `bramah cell add {name}` there"
                ));
            }
            None if cell.name != self.map.name => self.map.cells.push(cell.clone()),
            _ => {}
        }
        Ok(())
    }
}

impl Client {
    /// Returns the list of cells and the mounts of the cell to which this client connected.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the replica is too old.
    pub async fn cell_map(&self) -> Result<CellMap, Error> {
        self.refresh_map(LOCAL, self.until()).await.map(Arc::unwrap_or_clone)
    }

    /// Adds a running cell to the list, so that `/ls/<name>/…` reaches it, or updates its addresses and identity.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] unless the client may change the ACL of `/`; [`Error::InvalidArgument`] if the cell
    /// at these addresses has another name; [`Error::Unavailable`].
    pub async fn add_cell(
        &self,
        name: impl Into<String>,
        addresses: impl IntoAddresses,
    ) -> Result<(), Error> {
        let name = name.into();
        let addresses = addresses.into_addresses();
        if addresses.is_empty() {
            return invalid("no address was given: give the HOST:PORT of the cell's replicas".into());
        }
        let known = self.identify(&name, &addresses).await?;
        if known.history == 0 {
            return Err(unavailable(format!(
                "the cell {name} does not work at version 5 yet: upgrade its replicas"
            )));
        }
        let mut local = self.party(LOCAL).await?;
        local.map.cells.retain(|cell| cell.name != name);
        local.map.cells.push(known);
        local.map.cells.sort_by(|one, other| one.name.cmp(&other.name));
        local.write().await?;
        self.cell_map().await.map(drop).map_err(unfinished)
    }

    /// A cell with its own authority or token key refuses this client. A replica then asks it, with its `mirror_credentials`.
    async fn identify(&self, name: &str, addresses: &[String]) -> Result<KnownCell, Error> {
        let refusal = match self.visit(name, addresses, self.until()).await {
            Err(refusal @ (Error::Unauthenticated { .. } | Error::PermissionDenied { .. })) => refusal,
            known => return known,
        };
        let source = Some(Source { cell: name.to_owned(), scope: None });
        let addresses = addresses.to_vec();
        let request = ChangeRequest {
            verb: Verb::Identify.into(),
            source,
            addresses: addresses.clone(),
            ..Default::default()
        };
        match self.send_change(request).await {
            Ok(reply) => Ok(KnownCell { name: name.to_owned(), history: reply.history, addresses }),
            Err(_) => Err(refusal),
        }
    }

    async fn visit(&self, name: &str, addresses: &[String], until: Instant) -> Result<KnownCell, Error> {
        let (session, map) = self.runtime().run(self.connect_to(name, addresses, until)).await?;
        session.queue.close();
        self.runtime().run(session.ended()).await;
        Ok(entry(&map, addresses, &session))
    }

    /// Removes a cell from the list.
    ///
    /// # Errors
    /// [`Error::NotFound`]; [`Error::InvalidArgument`] if it is still in use; [`Error::PermissionDenied`].
    pub async fn remove_cell(&self, name: &str) -> Result<(), Error> {
        let mut local = self.party(LOCAL).await?;
        if local.map.cell(name).is_none() {
            return self.forget_cell(name).await.map_err(|error| match error {
                // The second comes from a replica of an earlier release.
                Error::NotFound { .. } | Error::InvalidArgument { .. } => {
                    Error::NotFound { message: unknown_cell(name) }
                }
                error => error,
            });
        }
        local.map.cells.retain(|cell| cell.name != name);
        local.write().await?;
        match self.forget_cell(name).await {
            Ok(()) | Err(Error::NotFound { .. } | Error::InvalidArgument { .. }) => {}
            Err(error) => return Err(unfinished(error)),
        }
        self.cell_map().await.map(drop).map_err(unfinished)
    }

    /// Gives a directory to another cell, or spreads its children over several cells, which may include this one. The
    /// directory must be empty or absent in all of them. Repeating the call is safe, and finishes an interrupted one.
    /// The client's deadline applies to each step.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the directory is in use or overlaps a mount, or a cell is unknown;
    /// [`Error::PermissionDenied`] unless the client may change the ACL of `/` in all cells; [`Error::Unavailable`].
    pub async fn mount(
        &self,
        path: impl AsRef<str>,
        cells: impl IntoIterator<Item: AsRef<str>>,
    ) -> Result<(), Error> {
        let cells: Vec<String> = cells.into_iter().map(|cell| cell.as_ref().to_owned()).collect();
        let path = self.canonical(path.as_ref());
        let local = self.party(LOCAL).await?;
        if cells.is_empty() || path.contains(char::is_control) {
            return invalid("a mount needs a path without control characters, and at least one cell".into());
        }
        let home = local.map.name.clone();
        let cells = cells.into_iter().map(|cell| if cell == LOCAL { home.clone() } else { cell }).collect();
        let mount = Mount { path, home, cells, state: MountState::Closed };
        let is_other =
            |it: &&Mount| it.path == mount.path && it.home == mount.home && it.cells != mount.cells;
        if let Some(Mount { path, cells, .. }) = local.map.mounts.iter().find(is_other) {
            return invalid(format!(
                "{path} is already mounted on {}: remove that mount first",
                cells.join(", ")
            ));
        }
        self.activate(local, mount).await
    }

    /// Opens the mounts of a restored cell again, including those that only the other cells know of, and tells these cells its new
    /// identity. A mount that another of its cells no longer has stays closed. Returns the mounts that it has opened.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the old cell still runs, and the errors of [`Client::mount`].
    pub async fn reopen_mounts(&self) -> Result<Vec<Mount>, Error> {
        let local = self.party(LOCAL).await?;
        let own = self.own_entry(&local).await?;
        let mut others = Vec::new();
        let takes_part = |mount: &Mount, cell: &String| {
            mount.state != MountState::Removed && mount.cells.iter().chain([&mount.home]).any(|it| it == cell)
        };
        for KnownCell { name, .. } in &local.map.cells {
            match self.party(name).await {
                Ok(other) => others.push(other),
                Err(error) if local.map.mounts.iter().any(|mount| takes_part(mount, name)) => {
                    return Err(error);
                }
                Err(error) => tracing::warn!(cell = name, %error, "cannot ask another cell for its mounts"),
            }
        }
        let mut wanted: Vec<Mount> = Vec::new();
        for mount in others.iter().flat_map(|other| &other.map.mounts).filter(|it| takes_part(it, &own.name))
        {
            let is_in = |party: &Party| {
                matches!(party.state_of(mount), Some(MountState::Active | MountState::Closed))
            };
            let all_agree = others.iter().filter(|other| takes_part(mount, &other.map.name)).all(is_in);
            let is_open = local.state_of(mount) == Some(MountState::Active);
            if all_agree && !is_open && wanted.iter().all(|other| other.path != mount.path) {
                wanted.push(Mount { state: MountState::Active, ..mount.clone() });
            }
        }
        for other in &mut others {
            let Some(old) =
                other.map.cells.iter_mut().find(|it| it.name == own.name && it.history != own.history)
            else {
                continue;
            };
            let found = self
                .visit(&old.name, &old.addresses, self.until().min(Instant::now() + OLD_CELL_LIMIT))
                .await;
            let found = found.ok().map(|found| found.history);
            if found == Some(old.history) {
                return invalid(format!(
                    "the old cell {} still runs at {}: stop it for good",
                    old.name,
                    old.addresses.join(",")
                ));
            }
            old.history = own.history;
            // The addresses of the members may work only within their own network.
            if found != Some(own.history) {
                old.addresses.clone_from(&own.addresses);
            }
            other.write().await?;
        }
        for mount in &wanted {
            self.activate(self.party(&mount.home).await?, mount.clone()).await?;
        }
        Ok(wanted)
    }

    /// Adds this cell to the list of another one, unless it is there.
    pub(super) async fn introduce_to(&self, cell: &str) -> Result<(), Error> {
        let own = self.own_entry(&self.party(LOCAL).await?).await?;
        let mut other = self.party(cell).await?;
        other.introduce(&own)?;
        if other.map.cells.len() == other.before.cells.len() { Ok(()) } else { other.write().await }
    }

    async fn activate(&self, home: Party, mount: Mount) -> Result<(), Error> {
        let mut parties = self.parties(home, &mount).await?;
        for party in parties.iter_mut().filter(|party| party.state_of(&mount) != Some(MountState::Active)) {
            party.record(&mount, Some(MountState::Closed));
        }
        first_round(&mut parties).await.map_err(|error| if_closed(error, &parties, &mount, "remove"))?;
        if let Err(error) = prepare_directories(&parties, &mount).await {
            return Err(if_closed(undo(&mut parties, error).await, &parties, &mount, "remove"));
        }
        for party in parties.iter_mut().rev() {
            party.record(&mount, Some(MountState::Active));
            party.write().await.map_err(unfinished)?;
        }
        Ok(())
    }

    /// Takes back a directory that was mounted in this cell, and is empty. Repeating the call is safe, and finishes an
    /// interrupted one. It also cancels an interrupted [`Client::mount`].
    ///
    /// # Errors
    /// The errors of [`Client::mount`].
    pub async fn unmount(&self, path: impl AsRef<str>) -> Result<(), Error> {
        let path = self.canonical(path.as_ref());
        let local = self.party(LOCAL).await?;
        let Some(mount) = local.map.mounts.iter().find(|mount| mount.path == path).cloned() else {
            return Ok(());
        };
        if mount.home != local.map.name {
            return self.give_up(local, &mount).await;
        }
        let mut parties = self.parties(local, &mount).await?;
        // A cell that an unfinished mount never reached keeps its own directory.
        let was_active =
            |party: &&mut Party| party.state_of(&mount).unwrap_or(mount.state) == MountState::Active;
        parties
            .iter_mut()
            .filter(was_active)
            .for_each(|party| party.record(&mount, Some(MountState::Closed)));
        first_round(&mut parties).await.map_err(|error| if_closed(error, &parties, &mount, "add"))?;
        // The home comes last, because a repetition finds the cells by its record.
        for party in parties.iter_mut().rev().filter(|party| party.state_of(&mount).is_some()) {
            party.record(&mount, (party.map.name != mount.home).then_some(MountState::Removed));
            party.write().await.map_err(unfinished)?;
        }
        Ok(())
    }

    /// Removes this cell's part of a mount that its home no longer has, as after a restore.
    async fn give_up(&self, mut local: Party, mount: &Mount) -> Result<(), Error> {
        if mount.state == MountState::Removed {
            return Ok(());
        }
        if self.party(&mount.home).await?.state_of(mount).is_some() {
            return invalid(format!(
                "{} was mounted in the cell {}: remove it there",
                mount.path, mount.home
            ));
        }
        local.record(mount, Some(MountState::Closed));
        local.write().await?;
        local.record(mount, Some(MountState::Removed));
        local.write().await.map_err(unfinished)
    }

    async fn party(&self, cell: &str) -> Result<Party, Error> {
        let is_local = self.cells.maps().get(LOCAL).is_some_and(|map| map.name == cell);
        let cell = if is_local { LOCAL } else { cell };
        let map = Arc::unwrap_or_clone(self.refresh_map(cell, self.until()).await?);
        let session = self.session_in(cell, self.until()).await?;
        Ok(Party { session, allowed: self.deadline(), before: map.clone(), map })
    }

    /// How other cells are to list a cell.
    async fn own_entry(&self, cell: &Party) -> Result<KnownCell, Error> {
        let members = self.with_session(cell.session.clone()).status().await?.members;
        let addresses = members.into_iter().map(|member| member.client_address);
        let addresses: Vec<_> = addresses.filter(|address| !address.is_empty()).collect();
        // A proxy hides the members.
        let addresses = if addresses.is_empty() { &cell.session.settings.addresses } else { &addresses };
        Ok(entry(&cell.map, addresses, &cell.session))
    }

    /// The home and then the other cells of a mount, each with the others in its list.
    async fn parties(&self, home: Party, mount: &Mount) -> Result<Vec<Party>, Error> {
        let mut entries = vec![self.own_entry(&home).await?];
        let mut parties = vec![home];
        for cell in mount.cells.iter().filter(|cell| **cell != mount.home) {
            let Some(known) = parties[0].map.cell(cell) else { return invalid(unknown_cell(cell)) };
            entries.push(known.clone());
            parties.push(self.party(cell).await?);
        }
        for party in &mut parties {
            entries.iter().try_for_each(|cell| party.introduce(cell))?;
        }
        Ok(parties)
    }
}

fn entry(map: &CellMap, addresses: &[String], session: &Shared) -> KnownCell {
    let scheme = if session.settings.is_secure { "https://" } else { "" };
    let addresses = addresses.iter().map(|address| [scheme, split_scheme(address).0].concat()).collect();
    KnownCell { name: map.name.clone(), history: map.history, addresses }
}

/// Also writes the maps that stay the same, which stops earlier commands.
async fn first_round(parties: &mut [Party]) -> Result<(), Error> {
    for party in &*parties {
        party.dry_run().await?;
    }
    for index in 0..parties.len() {
        if let Err(error) = parties[index].write().await {
            return Err(undo(&mut parties[..index], error).await);
        }
    }
    Ok(())
}

/// Adds to a refusal that the directory was already closed, and how to open it again. `opposite` cancels the command.
fn if_closed(error: Error, parties: &[Party], mount: &Mount, opposite: &str) -> Error {
    let is_closed =
        |it: &Mount| (&it.path, &it.home, it.state) == (&mount.path, &mount.home, MountState::Closed);
    match (error, parties.iter().find(|party| party.before.mounts.iter().any(is_closed))) {
        (Error::InvalidArgument { message }, Some(Party { map, .. })) => Error::InvalidArgument {
            message: format!(
                "{message}; the directory stays closed in {}: cancel an interrupted command with `bramah mount \
                 {opposite}` in {}, or see \"After a restore\" in docs/cells.md",
                map.name, mount.home
            ),
        },
        (error, _) => error,
    }
}

/// Creates the directory in each cell, with the ACL names that it has at home, which its children inherit.
async fn prepare_directories(parties: &[Party], mount: &Mount) -> Result<(), Error> {
    let look = || Operation::GetStat(v1::GetStat { path: in_cell("_part", &mount.path) });
    let is_closed = |party: &&Party| party.state_of(mount) == Some(MountState::Closed);
    for party in parties.iter().filter(is_closed) {
        // An administrator may lack the right to write a directory that exists.
        if let Err(Error::NotFound { .. }) = party.call(look()).await {
            party
                .call(Operation::CreateDirectory(v1::CreateDirectory {
                    path: mount.path.clone(),
                    parents: true,
                }))
                .await?;
        }
    }
    let names = stat(parties[0].call(look()).await?)?.acl;
    let has_children = |found| matches!(found, Ok(Outcome::Stat(v1::Stat { children: 1.., .. })));
    for party in &parties[1..] {
        // A part that a restore has brought back keeps its names.
        if is_closed(&party) && names != AclNames::default() && !has_children(party.call(look()).await) {
            let set = v1::SetAcl {
                path: mount.path.clone(),
                names: Some(names.clone().into()),
                if_generation: None,
            };
            party.call(Operation::SetAcl(set)).await?;
        }
    }
    Ok(())
}

/// Takes back the first round after an error. The home comes last, so that its record outlives the others.
async fn undo(parties: &mut [Party], error: Error) -> Error {
    for party in parties.iter_mut().rev() {
        party.map = party.before.clone();
        if error.may_have_been_done() || party.write().await.is_err() {
            return unfinished(error);
        }
    }
    error
}

fn unfinished(error: Error) -> Error {
    let message = format!("{error}; the change may be unfinished, so repeat it");
    Error::Unavailable { message, may_have_been_done: true, retry_after: Duration::ZERO }
}
