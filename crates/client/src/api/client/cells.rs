//! A client's sessions in other cells, and its copies of their maps. Both are fetched when first needed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bramah_wire::pool::Pool;
use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Client, Shared};
use crate::cell_map::{CellMap, KnownCell, MAP_PATH};
use crate::error::Error;
use crate::session::link::TIMEOUTS;
use crate::session::security::{Security, split_scheme};
use crate::session::settings::{check_address, invalid};

/// Stands for the cell to which the client connected, whose name it may not know yet.
pub(crate) const LOCAL: &str = "local";

/// How often a session without a connection looks whether its cell has moved.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The maps by the name of their cell, or by [`LOCAL`].
pub(crate) type Maps = BTreeMap<String, Arc<CellMap>>;

/// The cell that a name stands for in this client.
pub(crate) fn look_up<'a>(maps: &'a Maps, cell: &str) -> Option<&'a KnownCell> {
    maps.get(LOCAL).into_iter().chain(maps.values()).find_map(|map| map.cell(cell))
}

/// What all clones of a client share.
pub(crate) struct Cells {
    pub(crate) local: Arc<Shared>,
    /// Whether the local map was read, and lists another cell.
    has_others: AtomicBool,
    /// Counts the reads of maps that have begun.
    reads: AtomicU64,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    maps: Arc<Maps>,
    slots: BTreeMap<String, Arc<Slot>>,
    /// Includes sessions that were replaced, but still have handles.
    opened: Vec<Weak<Shared>>,
    is_closed: bool,
}

/// Each cell has its own locks, so that a dead one delays no other.
#[derive(Default)]
struct Slot {
    session: Mutex<Option<(KnownCell, Arc<Shared>)>>,
    connecting: tokio::sync::Mutex<()>,
    /// The number of the last successful read of the map.
    reading: tokio::sync::Mutex<u64>,
}

impl Slot {
    fn session(&self, cell: &KnownCell) -> Option<Arc<Shared>> {
        self.session.lock().as_ref().filter(|(of, _)| of == cell).map(|(_, shared)| shared.clone())
    }
}

impl Cells {
    pub(super) fn new(local: Arc<Shared>) -> Self {
        Self { local, has_others: AtomicBool::new(false), reads: AtomicU64::new(0), known: Mutex::default() }
    }

    pub(crate) fn has_others(&self) -> bool {
        self.has_others.load(Ordering::Relaxed)
    }

    pub(crate) fn maps(&self) -> Arc<Maps> {
        self.known.lock().maps.clone()
    }

    fn slot(&self, cell: &str) -> Arc<Slot> {
        let slots = &mut self.known.lock().slots;
        slots.get(cell).cloned().unwrap_or_else(|| slots.entry(cell.to_owned()).or_default().clone())
    }

    /// The session in a cell, if the client has one.
    pub(crate) fn existing(&self, cell: &str) -> Option<Arc<Shared>> {
        self.slot(cell).session.lock().as_ref().map(|(_, shared)| shared.clone())
    }

    /// Returns all sessions, and allows no further ones.
    pub(super) fn close(&self) -> Vec<Arc<Shared>> {
        let mut known = self.known.lock();
        known.is_closed = true;
        known.opened.iter().filter_map(Weak::upgrade).chain([self.local.clone()]).collect()
    }
}

/// The time until a deadline, rounded up to milliseconds.
pub(crate) fn time_left(until: Instant) -> Duration {
    let left = until.saturating_duration_since(Instant::now());
    Duration::from_millis((left.as_micros().div_ceil(1_000) as u64).max(1))
}

pub(crate) fn unavailable(message: String) -> Error {
    Error::Unavailable { message, may_have_been_done: false, retry_after: Duration::ZERO }
}

fn silent(cell: &str) -> Error {
    unavailable(format!("the cell {cell} did not answer in time"))
}

impl Shared {
    pub(crate) async fn read_map(&self, allowed: Duration) -> Result<CellMap, Error> {
        let read = Operation::GetContents(v1::GetContents { path: MAP_PATH.into() });
        let map = match self.queue.call(read, allowed, None).await.map(|answered| answered.outcome) {
            Ok(Outcome::Contents(v1::FileContents { contents, stat: Some(stat) })) => {
                CellMap::parse(&contents, stat.content_generation)
            }
            Err(Error::InvalidArgument { .. }) => {
                return invalid("this replica is too old to work with other cells: upgrade it".into());
            }
            other => other.map(|_| None)?,
        };
        let message = "this client cannot read the map of the cell: check that their versions are compatible";
        map.ok_or_else(|| Error::Internal { message: message.into(), may_have_been_done: false })
    }
}

impl Client {
    /// The session in a cell of the list. It is opened if necessary.
    pub(crate) async fn session_in(&self, cell: &str, until: Instant) -> Result<Arc<Shared>, Error> {
        if cell == LOCAL {
            return Ok(self.cells.local.clone());
        }
        let maps = self.cells.maps();
        let Some(known) = look_up(&maps, cell) else { return invalid(unknown_cell(cell)) };
        let slot = self.cells.slot(cell);
        match slot.session(known) {
            Some(shared) => Ok(shared),
            None => self.runtime().run(self.fill(&slot, known, until)).await,
        }
    }

    fn fill<'a>(
        &'a self,
        slot: &'a Slot,
        cell: &'a KnownCell,
        until: Instant,
    ) -> BoxFuture<'a, Result<Arc<Shared>, Error>> {
        Box::pin(async move {
            let KnownCell { name, history, addresses } = cell;
            let _turn = timeout_at(until, slot.connecting.lock()).await.map_err(|_| silent(name))?;
            if let Some(shared) = slot.session(cell) {
                return Ok(shared);
            }
            let (shared, map) = self.connect_to(name, addresses, until).await?;
            if map.history != *history {
                return Err(unavailable(format!(
                    "the cell {name} was restored or founded again since it was added: make sure that the old one has \
                 stopped, and repeat `bramah cell add {name}`"
                )));
            }
            let mut known = self.cells.known.lock();
            if known.is_closed {
                return Err(Error::closed(false));
            }
            known.opened.retain(|session| session.strong_count() > 0);
            known.opened.push(Arc::downgrade(&shared));
            Arc::make_mut(&mut known.maps).insert(name.clone(), Arc::new(map));
            *slot.session.lock() = Some((cell.clone(), shared.clone()));
            if shared.cache.is_some() {
                let following =
                    follow_moves(Arc::downgrade(&self.cells), Arc::downgrade(&shared), cell.clone());
                self.runtime().spawn(async move { _ = following.await });
            }
            Ok(shared)
        })
    }

    /// Connects to another cell with the settings of this client, and checks its name.
    pub(crate) async fn connect_to(
        &self,
        name: &str,
        addresses: &[String],
        until: Instant,
    ) -> Result<(Arc<Shared>, CellMap), Error> {
        let mut settings = self.cells.local.further_settings();
        let runtime = self.runtime().clone();
        settings.addresses = addresses.iter().map(|address| split_scheme(address).0.to_owned()).collect();
        settings.addresses.iter().try_for_each(|address| check_address(address))?;
        (settings.cell, settings.leader_lookups, settings.distances) = Default::default();
        let (own, plain) = &settings.security;
        let begins_tls = !settings.is_secure && addresses.iter().any(|address| split_scheme(address).1);
        if let Some(security) =
            if begins_tls { Some(Security::with_system_roots()) } else { own.for_cell(name) }
        {
            settings.transport = security.secure(Arc::clone(plain)).await?;
            settings.pool = Arc::new(Pool::new(settings.transport.clone(), TIMEOUTS));
            settings.is_secure = true;
        }
        let client = match self.cells.local.cache {
            Some(_) => {
                Self::start(runtime, settings, time_left(until)).await.map_err(|error| error.of_cell(name))?
            }
            None => Self::start_without_session(runtime, settings, self.deadline),
        };
        let map = client.shared.read_map(time_left(until)).await.map_err(|error| error.of_cell(name))?;
        if map.name != name {
            return invalid(format!("the cell at {} is named {}, not {name}", addresses.join(","), map.name));
        }
        Ok((client.shared, map))
    }

    /// Reads the current map of a cell, and keeps it. Callers that wait together share one read.
    pub(crate) async fn refresh_map(&self, cell: &str, until: Instant) -> Result<Arc<CellMap>, Error> {
        let cells = &self.cells;
        let session = self.session_in(cell, until).await?;
        let asked = cells.reads.load(Ordering::SeqCst);
        let slot = cells.slot(cell);
        let turn = self.runtime().run(async { timeout_at(until, slot.reading.lock()).await });
        let mut last = turn.await.map_err(|_| silent(cell))?;
        if let Some(map) = cells.maps().get(cell).filter(|_| *last > asked) {
            return Ok(map.clone());
        }
        let number = cells.reads.fetch_add(1, Ordering::SeqCst) + 1;
        let map = Arc::new(session.read_map(time_left(until)).await?);
        Arc::make_mut(&mut cells.known.lock().maps).insert(cell.to_owned(), map.clone());
        cells.has_others.fetch_or(!map.cells.is_empty(), Ordering::Relaxed);
        *last = number;
        Ok(map)
    }

    /// A cell that does not answer may have moved, or lost its mount. Only the maps that led there can tell.
    pub(crate) fn refresh_map_later(&self, cell: &str) {
        let client = self.clone();
        let cell = cell.to_owned();
        self.runtime().spawn(async move {
            if client.cells.slot(&cell).reading.try_lock().is_ok() {
                // The next failed call tries again.
                let _ = client.refresh_map(&cell, Instant::now() + client.deadline).await;
            }
        });
    }
}

/// Tells a session without a connection where its cell is listed now, so that it keeps its locks when all replicas move.
async fn follow_moves(cells: Weak<Cells>, session: Weak<Shared>, cell: KnownCell) -> Option<()> {
    loop {
        sleep(CHECK_EVERY).await;
        if session.upgrade()?.view.lock().channel.is_some() {
            continue;
        }
        let cells = cells.upgrade().filter(|cells| !cells.known.lock().is_closed)?;
        let fresh = cells.local.read_map(CHECK_EVERY).await.ok();
        let maps = cells.maps();
        let listed = fresh.as_ref().and_then(|map| map.cell(&cell.name)).or(look_up(&maps, &cell.name));
        if let Some(listed) = listed.filter(|listed| listed.history == cell.history) {
            let addresses = listed.addresses.iter().map(|address| split_scheme(address).0.to_owned());
            session.upgrade()?.view.lock().listed = addresses.collect();
        }
    }
}

pub(crate) fn unknown_cell(cell: &str) -> String {
    format!("the cell {cell:?} is not in the list of cells: check the name, or add it with `bramah cell add`")
}
