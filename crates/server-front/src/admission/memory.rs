//! One budget for the memory that clients make a replica hold (guarantee A-8).
//!
//! Each connection has a [`Share`], and each thing that it makes the replica hold has a [`Charge`]. A connection always
//! gets a little memory, and never more than half of the budget. When the budget is used up, the connection that holds
//! most is closed in favour of the one that asks. So a client that takes much memory is the first to lose it. Watches
//! weigh less in that choice, because well-behaved clients hold many of them for long.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// What a connection may hold outside the budget.
const OWN_BYTES: usize = 32 << 10;

/// A connection takes from the budget in steps of this size, so that most calls need no common lock.
const STEP_BYTES: usize = 32 << 10;

/// A connection that has held memory of the budget for this long is also closed in favour of one that asks for more.
const GRACE: Duration = Duration::from_secs(1);

/// What one large request takes with the default settings.
const REQUEST_BYTES: usize = 6 << 20;

/// The streams of a connection produce no more while its unsent responses take one part in this many of the budget.
const UNSENT_PART: usize = 8;

/// The watches of a connection leave one part in this many of the budget for the messages of their streams.
const MESSAGES_PART: usize = 32;

/// Lasting memory counts as one part in this many when a connection has to close.
const LASTING_PART: usize = 16;

pub struct Budget {
    limit: usize,
    table: Mutex<Table>,
    shares: AtomicU64,
}

#[derive(Default)]
struct Table {
    /// The sum over the holders.
    granted: usize,
    /// What closed connections have not returned yet.
    leaving: usize,
    holders: BTreeMap<u64, Holder>,
    evictions: u64,
    /// The part of the limit for which the process has no memory.
    withheld: usize,
}

struct Holder {
    bytes: usize,
    lasting: usize,
    since: Instant,
    /// `None` once the connection was told to close.
    evict: Option<Arc<Notify>>,
}

/// The memory of one connection.
#[derive(Clone)]
pub struct Share(Arc<Account>);

struct Account {
    budget: Arc<Budget>,
    id: u64,
    evict: Arc<Notify>,
    /// Wakes the streams that wait for responses to be sent.
    drained: Notify,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    held: usize,
    /// What the connection has of the budget.
    granted: usize,
    /// The part of `held` that is in watches and open streams.
    lasting: usize,
    /// The part of `held` that is in responses.
    unsent: usize,
}

/// How far a charge may grow.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    /// The memory only saves work, so no connection is closed for it.
    Optional,
    Usual,
    /// A request arrives. Refusing it is better than closing a connection whose write may already be under way.
    Request,
    /// The memory is in use already, so it may exceed the share of the connection.
    Taken,
}

/// Some memory of a connection. Dropping it returns the memory.
pub struct Charge {
    share: Share,
    bytes: usize,
    is_lasting: bool,
}

/// The connection may not hold more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this connection uses too much memory on the replica, or the replica has none left; read the responses, or send fewer requests at once"
)]
pub struct NoMemory;

impl From<NoMemory> for v1::Failure {
    fn from(error: NoMemory) -> Self {
        let code = Code::Overloaded.into();
        let message = error.to_string();
        v1::Failure { code, message, retry_after_ms: 100, ..v1::Failure::default() }
    }
}

impl Budget {
    pub fn new(limit: usize) -> Arc<Budget> {
        Arc::new(Budget { limit, table: Mutex::default(), shares: AtomicU64::new(0) })
    }

    /// The share of a new connection.
    pub fn share(self: &Arc<Self>) -> Share {
        let budget = Arc::clone(self);
        let id = self.shares.fetch_add(1, Relaxed);
        Share(Arc::new(Account {
            budget,
            id,
            evict: Arc::default(),
            drained: Notify::new(),
            usage: Mutex::default(),
        }))
    }

    /// Limits further growth to half of what the process has free, but leaves clients a quarter of the budget.
    pub(crate) fn fit_into(&self, free_bytes: u64) {
        let mut table = self.table.lock();
        let affordable = (table.granted - table.leaving).saturating_add((free_bytes / 2) as usize);
        table.withheld = self.limit - affordable.clamp(self.limit / 4, self.limit);
    }

    /// The limit, what is in use, and how many connections were closed to make room.
    pub fn figures(&self) -> (usize, usize, u64) {
        let table = self.table.lock();
        (self.limit, table.granted, table.evictions)
    }

    /// Changes what an account has from `before` to `bytes`, of which some are `lasting`.
    fn grant(
        &self,
        account: &Account,
        before: usize,
        bytes: usize,
        lasting: usize,
        need: Need,
    ) -> Result<(), NoMemory> {
        let table = &mut *self.table.lock();
        let is_evicted = table.holders.get(&account.id).is_some_and(|holder| holder.evict.is_none());
        if bytes > before {
            if is_evicted {
                return Err(NoMemory);
            }
            let may_evict = need != Need::Optional;
            let limit = match need {
                // Memory that only saves work must not make others close a connection.
                Need::Optional => (self.limit - table.withheld) / 2,
                Need::Usual | Need::Request => self.limit - table.withheld,
                Need::Taken => self.limit,
            };
            while table.granted - table.leaving + bytes - before > limit {
                // Closed connections return their memory only when their tasks get a turn.
                if !(may_evict && table.leaving <= self.limit / 2 && table.evict_for(account.id, bytes, need))
                {
                    return Err(NoMemory);
                }
            }
        }
        table.granted = table.granted + bytes - before;
        if is_evicted {
            table.leaving -= before - bytes;
        }
        if bytes == 0 {
            table.holders.remove(&account.id);
        } else {
            let new =
                || Holder { bytes, lasting, since: Instant::now(), evict: Some(Arc::clone(&account.evict)) };
            let holder = table.holders.entry(account.id).or_insert_with(new);
            (holder.bytes, holder.lasting) = (bytes, lasting.min(bytes));
        }
        Ok(())
    }
}

impl Holder {
    fn weight(&self) -> usize {
        self.bytes - self.lasting + self.lasting / LASTING_PART
    }
}

impl Table {
    /// Closes a connection in favour of one that wants to have `wanted` bytes. Returns whether there was one.
    fn evict_for(&mut self, id: u64, wanted: usize, need: Need) -> bool {
        let now = Instant::now();
        let since = self.holders.get(&id).map_or(now, |holder| holder.since);
        let may_lose = |holder: &Holder| {
            let is_stale = holder.since + GRACE < since && holder.lasting <= holder.bytes / 2;
            let is_larger = holder.since + GRACE < now && holder.weight() > wanted;
            let is_like_request = need == Need::Request && holder.weight() <= REQUEST_BYTES;
            let is_much_larger = holder.weight() > 2 * wanted && !is_like_request;
            holder.evict.is_some() && (is_much_larger || is_stale || is_larger)
        };
        let Some(victim) = self.holders.values_mut().filter(|it| may_lose(it)).max_by_key(|it| it.weight())
        else {
            return false;
        };
        victim.evict.take().inspect(|evict| evict.notify_one());
        self.leaving += victim.bytes;
        self.evictions += 1;
        true
    }
}

impl Share {
    /// A charge of this size.
    pub fn take(&self, bytes: usize) -> Result<Charge, NoMemory> {
        let mut charge = self.empty_charge();
        charge.resize(bytes).map(|()| charge)
    }

    pub fn empty_charge(&self) -> Charge {
        Charge { share: self.clone(), bytes: 0, is_lasting: false }
    }

    /// An empty charge for memory that a well-behaved client holds for long.
    pub fn lasting_charge(&self) -> Charge {
        Charge { share: self.clone(), bytes: 0, is_lasting: true }
    }

    /// The same bytes, which count as an unsent response for as long as they exist.
    pub fn until_sent(&self, data: Bytes) -> Result<Bytes, NoMemory> {
        let charge = self.take(data.len() + size_of::<Unsent>())?;
        self.0.usage.lock().unsent += charge.bytes;
        Ok(Bytes::from_owner(Unsent { data, charge }))
    }

    pub fn has_unsent(&self) -> bool {
        self.0.usage.lock().unsent > 0
    }

    /// Whether the streams of the connection have to wait for responses to be sent.
    pub(super) fn is_backed_up(&self) -> bool {
        self.0.usage.lock().unsent >= self.0.budget.limit / UNSENT_PART
    }

    /// Waits until they may go on.
    pub(super) async fn until_drained(&self) {
        loop {
            let drained = self.0.drained.notified();
            if !self.is_backed_up() {
                return;
            }
            drained.await;
        }
    }

    /// Completes when the connection has to close.
    pub async fn evicted(&self) {
        self.0.evict.notified().await;
    }
}

impl Charge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether this charge alone takes most of what a connection may hold, which is half of the budget.
    pub fn is_most_of_share(&self) -> bool {
        self.bytes > self.share.0.budget.limit / 4
    }

    pub fn grow(&mut self, bytes: usize) -> Result<(), NoMemory> {
        self.resize(self.bytes.saturating_add(bytes))
    }

    /// The same for the next bytes of a request.
    pub fn grow_request(&mut self, bytes: usize) -> Result<(), NoMemory> {
        self.set(self.bytes.saturating_add(bytes), Need::Request)
    }

    pub fn shrink(&mut self, bytes: usize) {
        let _ = self.resize(self.bytes.saturating_sub(bytes));
    }

    /// Only growing can fail, and changes nothing then.
    pub fn resize(&mut self, bytes: usize) -> Result<(), NoMemory> {
        self.set(bytes, Need::Usual)
    }

    /// The same for memory that only saves work, so no connection is closed for it.
    pub fn resize_if_free(&mut self, bytes: usize) -> Result<(), NoMemory> {
        self.set(bytes, Need::Optional)
    }

    /// The same for a little memory that is in use already. It may exceed the share of the connection.
    pub fn resize_taken(&mut self, bytes: usize) -> Result<(), NoMemory> {
        self.set(bytes, Need::Taken)
    }

    fn set(&mut self, bytes: usize, need: Need) -> Result<(), NoMemory> {
        if bytes == self.bytes {
            return Ok(());
        }
        let account = &self.share.0;
        let mut usage = account.usage.lock();
        let held = (usage.held - self.bytes).checked_add(bytes).filter(|held| *held <= account.budget.limit);
        let held = held.ok_or(NoMemory)?;
        let lasting = if self.is_lasting { usage.lasting - self.bytes + bytes } else { usage.lasting };
        let needed = held.saturating_sub(OWN_BYTES).next_multiple_of(STEP_BYTES);
        let share = account.budget.limit / 2;
        let is_crowding = self.is_lasting && lasting > share - account.budget.limit / MESSAGES_PART;
        if bytes > self.bytes && need != Need::Taken && (needed > share || is_crowding) {
            return Err(NoMemory);
        }
        let has_spare = needed + STEP_BYTES < usage.granted || (needed == 0 && usage.granted > 0);
        if needed > usage.granted || has_spare {
            account.budget.grant(account, usage.granted, needed, lasting, need)?;
            usage.granted = needed;
        }
        (usage.held, usage.lasting) = (held, lasting);
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}

struct Unsent {
    data: Bytes,
    charge: Charge,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        let account = &self.charge.share.0;
        let mut usage = account.usage.lock();
        // Below the limit, so that the streams do not wake for each response.
        let low = account.budget.limit / UNSENT_PART / 8 * 7;
        let has_drained = usage.unsent >= low && usage.unsent - self.charge.bytes < low;
        usage.unsent -= self.charge.bytes;
        drop(usage);
        if has_drained {
            account.drained.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn the_budget_shrinks_with_the_free_memory_of_the_process() {
        let budget = Budget::new(64 * MIB);
        let largest = |free: u64| {
            budget.fit_into(free << 20);
            (0..64).rfind(|size| budget.share().take(size * MIB).is_ok())
        };
        assert_eq!([0, 40, 1_000].map(largest), [16, 20, 32].map(Some));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_does_not_close_the_connection_of_a_recent_one() {
        let budget = Budget::new(16 * MIB);
        let _writes = [(); 4].map(|()| budget.share().take(4 * MIB).unwrap());
        assert_eq!(budget.share().empty_charge().grow_request(MIB), Err(NoMemory));
        tokio::time::advance(2 * GRACE).await;
        assert_eq!(budget.share().empty_charge().grow_request(MIB), Ok(()));
    }

    fn is_evicted(share: &Share) -> bool {
        share.evicted().now_or_never().is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_gets_half_at_most_and_the_largest_makes_room_for_a_small_one() {
        let budget = Budget::new(64 * MIB);
        let [large, middle, last, small] = [(); 4].map(|()| budget.share());
        assert!(large.take(33 * MIB).is_err());
        let mut held =
            [large.take(32 * MIB), middle.take(31 * MIB)].map(|charge| charge.expect("there is room"));
        assert!(last.take(20 * MIB).is_err() && last.empty_charge().resize_if_free(2 * MIB).is_err());
        let served = small.take(2 * MIB).expect("another one makes room");
        assert_eq!([&large, &middle].map(is_evicted), [true, false]);
        held[0].shrink(MIB);
        assert_eq!(held[0].grow(MIB), Err(NoMemory));
        drop((held, served));
        assert_eq!(budget.figures(), (64 * MIB, 0, 1));
        assert_eq!(budget.table.lock().leaving, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_crowd_of_small_holders_keeps_nobody_out_for_long() {
        let budget = Budget::new(64 * MIB);
        let crowd: Vec<Charge> = std::iter::from_fn(|| budget.share().take(4 * OWN_BYTES).ok()).collect();
        let newcomer = budget.share();
        assert!(newcomer.take(OWN_BYTES).is_ok() && newcomer.take(MIB).is_err());
        tokio::time::advance(GRACE * 2).await;
        assert!(newcomer.take(MIB).is_ok());
        assert_eq!(crowd.iter().filter(|charge| is_evicted(&charge.share)).count(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_with_many_watches_outlasts_those_that_do_not_read() {
        let budget = Budget::new(64 * MIB);
        let mut watches = budget.share().lasting_charge();
        watches.resize(30 * MIB).expect("there is room");
        tokio::time::advance(GRACE * 2).await;
        let unread: Vec<Charge> = std::iter::from_fn(|| budget.share().take(4 * MIB).ok()).collect();
        assert!(unread.len() == 8 && budget.share().take(3 * MIB / 2).is_ok());
        let _served = [(); 3].map(|()| budget.share().take(MIB).expect("another one makes room"));
        assert!(!is_evicted(&watches.share) && unread.iter().any(|charge| is_evicted(&charge.share)));
    }

    #[tokio::test(start_paused = true)]
    async fn watches_stay_within_the_share_and_leave_room_for_messages() {
        let share = Budget::new(64 * MIB).share();
        let (mut watches, mut arriving) = (share.lasting_charge(), share.empty_charge());
        loop {
            arriving.resize_taken(OWN_BYTES).expect("it is in use already");
            arriving.shrink(OWN_BYTES);
            if watches.grow(OWN_BYTES / 2).is_err() {
                break;
            }
        }
        assert_eq!(watches.bytes(), 30 * MIB);
        assert!(share.take(MIB).is_ok());
    }
}
