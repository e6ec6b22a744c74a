//! Consistent hashing by a Maglev table.

use std::sync::Arc;

use twox_hash::XxHash3_64;

use super::{PickContext, Policy, bounded};
use crate::random_source::{mixed, scaled};
use crate::{RandomSource, Set};

/// The length of the table in the smaller version of the paper, and Envoy's default. It is sufficient for
/// some 650 instances.
const DEFAULT_SLOTS: usize = 65_537;
/// Slots for each instance, for shares that differ by about 1 %.
const SLOTS_PER_INSTANCE: usize = 100;
/// Maximum number of slots: 64 MiB.
const MAX_SLOTS: usize = 1 << 24;

/// Sends the same key to the same instance, by one look-up in a table (guarantee P-6).
///
/// Source: Eisenbud et al., *Maglev: a fast and reliable software network load balancer*, NSDI 2016, §3.4;
/// weights as in Envoy. Each instance has its own order of all slots, and the instances take free slots in
/// turn. All callers with the same instances have the same table. When one of `n` instances is added or
/// removed, about 1/n of the keys move, and few others. Compared with a [`Ring`](super::Ring), the shares are
/// more even and picks are faster, but building the table takes longer, and some more keys move.
///
/// A call without a key gets a random instance. Slow start does not apply.
#[derive(Debug)]
pub struct Maglev {
    set: Arc<Set>,
    random: RandomSource,
    slots: usize,
    excess: Option<f64>,
    table: Vec<u32>,
}

impl Maglev {
    /// Creates the policy with 65,537 slots and no load bound. Only calls without a key use the seed.
    pub fn seeded(seed: u64) -> Self {
        Maglev {
            set: Arc::default(),
            random: RandomSource::seeded(seed),
            slots: DEFAULT_SLOTS,
            excess: None,
            table: Vec::new(),
        }
    }

    /// Sizes the table for up to this many instances: 100 slots for each, but at most 16 million. All callers
    /// must use the same number, because tables of different sizes map keys differently.
    #[must_use]
    pub fn sized_for(self, instances: usize) -> Self {
        self.with_slots(instances.saturating_mul(SLOTS_PER_INSTANCE).clamp(DEFAULT_SLOTS, MAX_SLOTS))
    }

    /// Sets the minimum number of slots. The number is rounded up to a prime.
    #[must_use]
    pub fn with_slots(self, slots: usize) -> Self {
        Maglev { slots: next_prime(slots.clamp(3, MAX_SLOTS)), ..self }
    }

    /// Limits each instance to `1 + excess` times its share of the calls in flight; further calls go to other
    /// instances.
    #[must_use]
    pub fn bounded(self, excess: f64) -> Self {
        Maglev { excess: Some(excess.max(0.0)), ..self }
    }

    /// The index of the instance for a key, as long as no bound is reached.
    pub fn place_of(&self, key: u64) -> Option<usize> {
        self.from(key).next()
    }

    /// The indexes in the order of the table, beginning at the slot of the key.
    fn from(&self, key: u64) -> impl Iterator<Item = usize> {
        let first = scaled(mixed(key), self.table.len() as u64) as usize;
        self.table[first..].iter().chain(&self.table[..first]).map(|&place| place as usize)
    }
}

impl Policy for Maglev {
    fn over(&self, set: &Arc<Set>) -> Box<dyn Policy> {
        let table = table(set, self.slots);
        Box::new(Maglev { set: set.clone(), random: self.random.fork(), table, ..*self })
    }

    fn pick(&self, context: &PickContext<'_>) -> Option<usize> {
        let key = context.key.unwrap_or_else(|| self.random.next());
        bounded::begin(&self.set, context, self.excess, self.from(key))
    }
}

const FREE: u32 = u32::MAX;

/// Pseudocode 1 of the paper. In each round, an instance takes a slot, and lighter instances skip rounds in
/// proportion to the heaviest.
fn table(set: &Set, slots: usize) -> Vec<u32> {
    let mut orders: Vec<Order> =
        set.members().iter().map(|member| Order::of(member.id(), slots as u64)).collect();
    let heaviest = (0..set.len()).map(|place| u64::from(set.weight(place))).max().unwrap_or(0);
    let mut credits = vec![0_u64; set.len()];
    let mut table = if set.is_empty() { Vec::new() } else { vec![FREE; slots] };
    let mut free = table.len();
    while free > 0 {
        for (place, order) in orders.iter_mut().enumerate() {
            credits[place] += u64::from(set.weight(place));
            if credits[place] < heaviest || free == 0 {
                continue;
            }
            credits[place] -= heaviest;
            let slot = order.find(|&slot| table[slot] == FREE).unwrap_or_default();
            table[slot] = place as u32;
            free -= 1;
        }
    }
    table
}

/// All slots in an order that the name determines. `slots` is a prime, so each slot occurs once before any is
/// repeated.
struct Order {
    next: u64,
    skip: u64,
    slots: u64,
}

impl Order {
    fn of(id: &str, slots: u64) -> Self {
        let hash = |seed| XxHash3_64::oneshot_with_seed(seed, id.as_bytes());
        Order { next: hash(0) % slots, skip: hash(1) % (slots - 1) + 1, slots }
    }
}

impl Iterator for Order {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        let slot = self.next;
        self.next = slot + self.skip;
        if self.next >= self.slots {
            self.next -= self.slots;
        }
        Some(slot as usize)
    }
}

fn next_prime(from: usize) -> usize {
    let is_prime = |number: &usize| (2..).take_while(|d| d * d <= *number).all(|d| !number.is_multiple_of(d));
    (from..).find(is_prime).unwrap_or(DEFAULT_SLOTS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Instance;

    fn slots_of(table: &[u32], count: usize) -> Vec<f64> {
        let mut slots = vec![0.0; count];
        table.iter().for_each(|&place| slots[place as usize] += 1.0);
        slots
    }

    /// Guarantee P-6. The paper, §5.3: with 65,537 slots and 100 instances shares differ by about a percent.
    #[test]
    fn slots_are_as_the_weights() {
        let set = Set::new((0..100).map(|i| Instance::new(format!("{i}"))));
        let slots = slots_of(&table(&set, DEFAULT_SLOTS), 100);
        assert!(slots.iter().all(|slots| (slots / 655.37 - 1.0).abs() < 0.01), "{slots:?}");
        let weights = [1, 2, 3, 4];
        let set = Set::new(weights.map(|weight| Instance::new(format!("{weight}")).with_weight(weight)));
        for (slots, weight) in slots_of(&table(&set, DEFAULT_SLOTS), 4).iter().zip(weights) {
            assert!((slots / (6_553.7 * f64::from(weight)) - 1.0).abs() < 0.01);
        }
    }

    #[test]
    fn tables_have_prime_lengths() {
        assert_eq!(Maglev::seeded(0).sized_for(10).slots, 65_537);
        assert_eq!(Maglev::seeded(0).sized_for(1_000).slots, 100_003);
        assert_eq!(next_prime(5_000_000), 5_000_011, "Envoy's greatest");
        assert!(Maglev::seeded(0).sized_for(usize::MAX).slots < MAX_SLOTS + 100);
    }
}
