//! Limits the memory of requests that have arrived in part, so that one connection cannot take all of it.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bramah_machine::keyspace::Error;
use parking_lot::Mutex;

/// A connection may hold this many times as much as it leaves free: seven eighths of what the others leave.
const HELD_PER_FREE: usize = 7;

pub(super) struct RequestMemory(Mutex<Usage>);

struct Usage {
    free: usize,
    /// Only the connections that hold something.
    held: HashMap<SocketAddr, usize>,
}

/// The memory of one request. Dropping it frees the memory.
pub(super) struct Reservation {
    memory: Arc<RequestMemory>,
    connection: SocketAddr,
    bytes: usize,
}

impl RequestMemory {
    pub(super) fn new(bytes: usize) -> Arc<RequestMemory> {
        Arc::new(RequestMemory(Mutex::new(Usage { free: bytes, held: HashMap::new() })))
    }

    /// An empty reservation for a request on this connection.
    pub(super) fn reservation(self: &Arc<Self>, connection: SocketAddr) -> Reservation {
        Reservation { memory: Arc::clone(self), connection, bytes: 0 }
    }

    #[cfg(test)]
    pub(super) fn is_unused(&self) -> bool {
        self.0.lock().held.is_empty()
    }
}

impl Reservation {
    pub(super) fn grow(&mut self, bytes: usize) -> Result<(), Error> {
        if bytes == 0 {
            return Ok(());
        }
        let mut usage = self.memory.0.lock();
        let held = usage.held.get(&self.connection).unwrap_or(&0) + bytes;
        let free = usage.free.checked_sub(bytes).filter(|free| held <= free * HELD_PER_FREE);
        usage.free = free.ok_or(Error::TooManyRequests)?;
        usage.held.insert(self.connection, held);
        self.bytes += bytes;
        Ok(())
    }

    pub(super) fn release(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        if bytes == 0 {
            return;
        }
        let mut usage = self.memory.0.lock();
        usage.free += bytes;
        if let Some(held) = usage.held.remove(&self.connection).filter(|&held| held > bytes) {
            usage.held.insert(self.connection, held - bytes);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As many requests of one byte as a connection gets.
    fn fill(memory: &Arc<RequestMemory>, port: u16) -> Vec<Reservation> {
        let request = || {
            let mut reservation = memory.reservation(([127, 0, 0, 1], port).into());
            reservation.grow(1).ok().map(|()| reservation)
        };
        std::iter::from_fn(request).collect()
    }

    #[test]
    fn a_connection_leaves_room_for_the_others_and_gets_back_what_it_frees() {
        let memory = RequestMemory::new(256);
        let [mut first, second, third] = [1, 2, 3].map(|port| fill(&memory, port));
        assert_eq!([first.len(), second.len(), third.len()], [224, 28, 3]);
        drop((second, third));
        first.truncate(200);
        assert_eq!(fill(&memory, 1).len(), 24);
        drop(first);
        assert!(memory.is_unused());
        assert_eq!(fill(&memory, 2).len(), 224);
    }
}
