//! Finds the cell that owns a path, and tries again with newer maps if that cell refuses (guarantee M-1).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::client::cells::{LOCAL, Maps, look_up, time_left, unavailable, unknown_cell};
use crate::cell_map::{CellMap, Mount, MountState, in_cell, split_cell};
use crate::error::Error;

/// How many removed mounts may refer to each other in a row.
const MAX_REFERRALS: usize = 8;
/// The pause between attempts doubles from the first of these to the second.
pub(crate) const PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));

/// One attempt to reach the right cells, with the maps as they were when it began.
pub(crate) struct Attempt {
    client: Client,
    maps: Arc<Maps>,
    until: Instant,
    /// The cells whose maps were read for this attempt.
    fresh: BTreeSet<String>,
    /// The other cells whose maps it has used, besides the local one.
    consulted: Mutex<BTreeSet<String>>,
}

/// Where a path leads.
pub(crate) struct Place<'a> {
    /// The path without a cell name.
    pub(crate) path: &'a str,
    pub(crate) owner: &'a str,
    /// The cell whose map has decided, that map, and the active mount in it that contains the path.
    pub(crate) origin: &'a str,
    pub(crate) map: Option<&'a CellMap>,
    pub(crate) mount: Option<&'a Mount>,
}

impl Place<'_> {
    /// The path to send. It names the owner, so no other cell at its address accepts it.
    pub(crate) fn sent(&self) -> String {
        if self.owner != self.origin {
            // Nor does an owner that has lost its record of the mount.
            return ["/ls/_mount.", self.owner, self.path].concat();
        }
        let is_plain = self.owner == LOCAL && split_cell(self.path).0.is_none();
        if is_plain { self.path.to_owned() } else { in_cell(self.owner, self.path) }
    }

    /// The mount, if the path is a directory whose children are in several cells.
    pub(crate) fn spread(&self) -> Option<(&CellMap, &Mount)> {
        self.map.zip(self.mount).filter(|(_, mount)| mount.path == self.path && mount.cells.len() > 1)
    }
}

impl Attempt {
    fn new(client: &Client, until: Instant, fresh: BTreeSet<String>) -> Self {
        Self { client: client.clone(), maps: client.cells.maps(), until, fresh, consulted: Mutex::default() }
    }

    pub(crate) fn time_left(&self) -> Duration {
        time_left(self.until)
    }

    /// Replaces the name of the local cell by [`LOCAL`].
    pub(crate) fn key<'a>(&self, cell: &'a str) -> &'a str {
        let is_local = match self.maps.get(LOCAL) {
            Some(map) => map.name == cell,
            None => self.client.cells.local.view.lock().cell == cell,
        };
        if is_local { LOCAL } else { cell }
    }

    /// The reverse of [`Attempt::key`].
    pub(crate) fn name<'a>(&'a self, cell: &'a str) -> &'a str {
        self.maps.get(cell).map_or(cell, |map| &map.name)
    }

    /// The client with its session in a cell.
    pub(crate) async fn client_in(&self, cell: &str) -> Result<Client, Error> {
        Ok(self.client.with_session(self.client.session_in(self.key(cell), self.until).await?))
    }

    /// An error that follows from the maps. It is final only if they are fresh.
    pub(crate) fn refuse(&self, why: &str) -> Error {
        let is_final = self.fresh.contains(LOCAL) && self.consulted.lock().is_subset(&self.fresh);
        if is_final { Error::InvalidArgument { message: why.to_owned() } } else { Error::in_wrong_cell(why) }
    }

    /// The cell that a path names, whatever the mounts say.
    pub(crate) fn named<'a>(&'a self, path: &'a str) -> Result<Place<'a>, Error> {
        let (named, path) = split_cell(path);
        let cell = named.map_or(LOCAL, |cell| self.key(cell));
        if cell != LOCAL && self.maps.values().all(|map| map.cell(cell).is_none()) {
            return Err(self.refuse(&unknown_cell(cell)));
        }
        Ok(Place { path, owner: cell, origin: cell, map: None, mount: None })
    }

    pub(crate) fn locate<'a>(&'a self, path: &'a str) -> Result<Place<'a>, Error> {
        let Place { path, mut origin, .. } = self.named(path)?;
        for _ in 0..MAX_REFERRALS {
            if origin != LOCAL {
                self.consulted.lock().insert(origin.to_owned());
            }
            let map = self.maps.get(origin).map(|map| &**map);
            if let Some(map) = map.filter(|_| origin != LOCAL) {
                self.check_names(map, path)?;
            }
            match map.and_then(|map| map.mount_at(path)) {
                Some(Mount { state: MountState::Removed, home, .. }) => origin = self.key(home),
                mount => {
                    // A cell with a closed mount says why it refuses.
                    let mount = mount.filter(|mount| mount.state == MountState::Active);
                    let owner = mount.map_or(origin, |mount| self.key(mount.owner(path)));
                    return Ok(Place { path, owner, origin, map, mount });
                }
            }
        }
        Err(self.refuse(&format!("the removed mounts of {path} form a cycle: see `bramah mount list`")))
    }

    /// Names are not global: the mounts of another cell must mean the same cells by them as this client does.
    fn check_names(&self, map: &CellMap, path: &str) -> Result<(), Error> {
        let names =
            map.mount_at(path).into_iter().chain(map.mounts_within(path)).flat_map(|mount| {
                match mount.state {
                    MountState::Removed => std::slice::from_ref(&mount.home),
                    _ => &mount.cells[..],
                }
            });
        for theirs in names.filter_map(|name| map.cell(name)) {
            let ours = match self.key(&theirs.name) {
                LOCAL => self.maps.get(LOCAL).map(|local| local.history),
                name => look_up(&self.maps, name).map(|cell| cell.history),
            };
            if ours != Some(theirs.history) {
                let other = &map.name;
                let name = &theirs.name;
                return Err(self.refuse(&format!(
                    "{other} knows another cell named {name}: compare `bramah cell list` there"
                )));
            }
        }
        Ok(())
    }

    /// Reads again the maps that have misled this attempt. Returns their cells.
    async fn refresh(&self, is_first: bool) -> Result<BTreeSet<String>, Error> {
        let mut cells = self.consulted.lock().clone();
        // A path that names another cell should not depend on the local one.
        if cells.is_empty() || !is_first {
            cells.insert(LOCAL.to_owned());
        }
        for cell in &cells {
            self.client.refresh_map(cell, self.until).await?;
        }
        Ok(cells)
    }
}

impl Client {
    /// Repeats `work` for as long as it fails because it has asked the wrong cell. Such a call was certainly not done.
    pub(crate) async fn routed<T, F>(
        &self,
        until: Instant,
        work: impl Fn(Arc<Attempt>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut pause = Duration::ZERO;
        let mut fresh = BTreeSet::new();
        loop {
            let attempt = Arc::new(Attempt::new(self, until, fresh));
            let error = match work(attempt.clone()).await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            let Some(why) = error.wrong_cell() else {
                if self.cells.has_others()
                    && matches!(error, Error::Unavailable { .. } | Error::DeadlineExceeded { .. })
                {
                    self.refresh_map_later(LOCAL);
                    attempt.consulted.lock().iter().for_each(|cell| self.refresh_map_later(cell));
                }
                return Err(error);
            };
            // A last attempt without enough time would leave the outcome unknown.
            if Instant::now() + 2 * pause >= until {
                return Err(unavailable(why.to_owned()));
            }
            self.runtime().run(async { sleep(pause).await }).await;
            fresh = Box::pin(attempt.refresh(pause.is_zero())).await?;
            pause = (pause * 2).clamp(PAUSE.0, PAUSE.1);
        }
    }

    /// Returns a client whose [session](Client::session), [session events](Client::session_events) and
    /// [status](Client::status) are those of the cell that owns `path`. Paths mean the same as with this client.
    ///
    /// A client learns of a mount when it first uses it, so call this after another call on the path.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the path names an unknown cell; [`Error::Unavailable`].
    pub async fn session_for(&self, path: impl AsRef<str>) -> Result<Self, Error> {
        let path = path.as_ref();
        self.routed(
            self.until(),
            |attempt| async move { attempt.client_in(attempt.locate(path)?.owner).await },
        )
        .await
    }

    /// The same without waiting. It falls back to the local session.
    pub(crate) fn known_session_for(&self, path: &str) -> Self {
        let attempt = self.cells.has_others().then(|| Attempt::new(self, Instant::now(), BTreeSet::new()));
        let session = attempt.and_then(|attempt| self.cells.existing(attempt.locate(path).ok()?.owner));
        self.with_session(session.unwrap_or_else(|| self.cells.local.clone()))
    }
}
