//! Consistent hashing on a ring.

use std::sync::Arc;

use twox_hash::XxHash3_64;

use super::{PickContext, Policy, bounded};
use crate::random_source::mixed;
use crate::{RandomSource, Set};

/// Points on the ring for each unit of weight: the same number as in ketama, for shares that differ by about
/// 8 %.
const POINTS_PER_WEIGHT: u32 = 160;
/// If there are more points than this (96 MiB), their number is halved. The limit is that of Envoy.
const MAX_POINTS: u64 = 1 << 23;

/// Sends the same key to the same instance: the instance of the next point on a ring (guarantee P-6).
///
/// Source: Karger et al., *Consistent hashing and random trees*, 1997, with many points for each instance as
/// in ketama (Last.fm, 2007). The points are XXH3 hashes of names, so the result differs from that of
/// memcached clients. When one of `n` instances is added or removed, only the keys of its points move, which
/// is exactly its share. The shares are less even than those of [`Maglev`](super::Maglev).
///
/// A call without a key gets a random instance. Slow start does not apply.
#[derive(Debug)]
pub struct Ring {
    set: Arc<Set>,
    random: RandomSource,
    points_each: u32,
    most_points: u64,
    excess: Option<f64>,
    points: Points,
}

impl Ring {
    /// Creates the policy with 160 points per unit of weight and no load bound. Only calls without a key use
    /// the seed.
    pub fn seeded(seed: u64) -> Self {
        let set = Arc::default();
        let random = RandomSource::seeded(seed);
        let points = Points::default();
        Ring { set, random, points_each: POINTS_PER_WEIGHT, most_points: MAX_POINTS, excess: None, points }
    }

    /// Sets the number of points per unit of weight. More points make the shares more even. All callers must
    /// use the same number.
    #[must_use]
    pub fn with_points(self, points_each: u32) -> Self {
        Ring { points_each: points_each.max(1), ..self }
    }

    /// Limits the total number of points, so that large weights do not produce a huge ring. The default is 8
    /// million, which takes 96 MiB and one second to build. All callers must use the same number.
    #[must_use]
    pub fn of_at_most(self, points: u64) -> Self {
        Ring { most_points: points.clamp(1, MAX_POINTS), ..self }
    }

    /// Limits each instance to `1 + excess` times its share of the calls in flight; further calls go to the
    /// next instance.
    #[must_use]
    pub fn bounded(self, excess: f64) -> Self {
        Ring { excess: Some(excess.max(0.0)), ..self }
    }

    /// The index of the instance for a key, as long as no bound is reached.
    pub fn place_of(&self, key: u64) -> Option<usize> {
        self.points.from(mixed(key)).next()
    }
}

impl Policy for Ring {
    fn over(&self, set: &Arc<Set>) -> Box<dyn Policy> {
        let points = Points::of(set, self.points_each, self.most_points);
        Box::new(Ring { set: set.clone(), random: self.random.fork(), points, ..*self })
    }

    fn pick(&self, context: &PickContext<'_>) -> Option<usize> {
        let key = context.key.unwrap_or_else(|| self.random.next());
        bounded::begin(&self.set, context, self.excess, self.points.from(mixed(key)))
    }
}

/// The sorted points. The ring is divided into sections of about one point each, with the index of the first
/// point of each section.
#[derive(Debug, Default)]
struct Points {
    at: Vec<u64>,
    places: Vec<u32>,
    begins: Vec<u32>,
    /// The section of a hash is the hash without this many low bits.
    piece_bits: u32,
}

impl Points {
    fn of(set: &Set, each: u32, most: u64) -> Self {
        let total = u128::from(set.total_weight()) * u128::from(each);
        let halvings = (0..64).find(|halvings| total >> halvings <= u128::from(most)).unwrap_or(64);
        let mut points = Vec::new();
        for (place, member) in set.members().iter().enumerate() {
            let wanted = u64::from(set.weight(place)) * u64::from(each);
            // The first points of an instance are the same, however many it has.
            for number in 0..(wanted >> halvings).max(1) {
                points.push((XxHash3_64::oneshot_with_seed(number, member.id().as_bytes()), place as u32));
            }
        }
        points.sort_unstable();
        Self::in_order(points)
    }

    fn in_order(points: Vec<(u64, u32)>) -> Self {
        let (at, places): (Vec<u64>, Vec<u32>) = points.into_iter().unzip();
        let pieces = at.len().next_power_of_two().max(2);
        let piece_bits = u64::BITS - pieces.trailing_zeros();
        let mut begins = Vec::with_capacity(pieces);
        let mut point = 0;
        for piece in 0..pieces as u64 {
            while point < at.len() && at[point] >> piece_bits < piece {
                point += 1;
            }
            begins.push(point as u32);
        }
        Points { at, places, begins, piece_bits }
    }

    /// The indexes in the order of the ring, beginning at `hash`.
    fn from(&self, hash: u64) -> impl Iterator<Item = usize> {
        let first = if self.at.is_empty() { 0 } else { self.first(hash) };
        self.places[first..].iter().chain(&self.places[..first]).map(|&place| place as usize)
    }

    /// The index of the first point at or after `hash`; the number of points if there is none.
    fn first(&self, hash: u64) -> usize {
        let mut point = self.begins[(hash >> self.piece_bits) as usize] as usize;
        while point < self.at.len() && self.at[point] < hash {
            point += 1;
        }
        point
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Instance;

    #[test]
    fn pieces_find_what_a_search_finds() {
        let random = RandomSource::seeded(3);
        for count in [1_usize, 2, 3, 64, 1_000] {
            let mut points: Vec<(u64, u32)> = (0..count).map(|place| (random.next(), place as u32)).collect();
            points.push((u64::MAX, 7));
            points.push((0, 8));
            points.sort_unstable();
            let points = Points::in_order(points);
            for hash in (0..1_000).map(|_| random.next()).chain([0, 1, u64::MAX - 1, u64::MAX]) {
                assert_eq!(points.first(hash), points.at.partition_point(|&at| at < hash));
            }
        }
    }

    /// Guarantee P-6: shares are within what 160 points give, 1/√160 as a standard deviation.
    #[test]
    fn shares_are_about_as_the_weights() {
        let set = Set::new((0..50).map(|i| Instance::new(format!("{i}")).with_weight(1 + i % 2)));
        let ring = Ring { points: Points::of(&set, POINTS_PER_WEIGHT, MAX_POINTS), ..Ring::seeded(0) };
        let mut keys = [0.0; 50];
        (0..100_000_u64).for_each(|key| keys[ring.place_of(key).unwrap()] += 1.0);
        for (place, keys) in keys.iter().enumerate() {
            let expected = 100_000.0 * f64::from(set.weight(place)) / 75.0;
            assert!((keys / expected - 1.0).abs() < 0.35, "{place}: {keys} of {expected}");
        }
    }

    #[test]
    fn great_weights_make_no_great_ring() {
        let set = Set::new(["a", "b"].map(|id| Instance::new(id).with_weight(u32::MAX)));
        let points = Points::of(&set, POINTS_PER_WEIGHT, MAX_POINTS).at.len() as u64;
        assert!((MAX_POINTS / 2..=MAX_POINTS).contains(&points), "{points}");
    }
}
