//! The faults of a link in one direction.

use rand::RngExt;
use rand::rngs::StdRng;

use crate::engine::HostId;

/// The usual delay of a packet in milliseconds: minimum and maximum.
const USUAL_MS: (u64, u64) = (1, 3);

/// What the DNS answers when the first host of a link looks up the name of the second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// Its address.
    Right,
    /// An error.
    Fails,
    /// The address of this other host.
    Wrong(HostId),
    /// An address at which nothing answers, and then the right one.
    SilentFirst,
}

/// The link from one host to another.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Link {
    /// How many faults block it; 0: it is open.
    pub blocks: u32,
    /// The fraction of packets that is lost.
    pub loss: f64,
    /// Minimum and maximum delay in milliseconds; at least 1.
    pub delay_ms: (u64, u64),
    /// Packets with more data are dropped, as on a path whose MTU is smaller than its ends believe.
    pub largest_bytes: Option<usize>,
    /// How much longer the first packet of a connection takes, in milliseconds.
    pub handshake_ms: u64,
    /// Whether new connections are refused although a process listens, as by a firewall.
    pub refuses: bool,
    /// The answer to a look-up.
    pub lookup: Lookup,
    /// How long a look-up takes, in milliseconds.
    pub lookup_ms: u64,
}

impl Default for Link {
    fn default() -> Self {
        Self {
            blocks: 0,
            loss: 0.0,
            delay_ms: USUAL_MS,
            largest_bytes: None,
            handshake_ms: 0,
            refuses: false,
            lookup: Lookup::Right,
            lookup_ms: 1,
        }
    }
}

impl Link {
    /// Blocks the link, or ends one such block.
    pub fn block(&mut self, begins: bool) {
        self.blocks = if begins { self.blocks + 1 } else { self.blocks.saturating_sub(1) };
    }

    pub(super) fn delay_ms(&self, random: &mut StdRng) -> u64 {
        let (shortest, longest) = self.delay_ms;
        random.random_range(shortest.max(1)..=longest.max(shortest).max(1))
    }

    pub(super) fn loses(&self, random: &mut StdRng) -> bool {
        self.loss > 0.0 && random.random_bool(self.loss)
    }
}
