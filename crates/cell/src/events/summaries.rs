//! Lets a follower skip the parts of the ring that have nothing for it.
//!
//! When a replica fails, tens of thousands of sessions resume their watches at the others, and each would otherwise examine
//! the whole ring. So each block of places has a Bloom filter of its subjects, which the first reader makes for all.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bramah_machine::{Event, SessionId};
use parking_lot::Mutex;

use super::Ring;
use super::interest::ancestors;

/// How many places a block has.
pub(super) const BLOCK: u64 = 512;

/// The size of a filter. With 1,000 subjects it is wrong about one in 300 others.
const WORDS: usize = 512;

/// What a follower may ask for.
#[derive(Clone, Copy, Hash)]
pub(super) enum Subject<'a> {
    Node(&'a str),
    Subtree(&'a str),
    Session(SessionId),
}

impl Subject<'_> {
    fn all_of(event: &Event) -> impl Iterator<Item = Subject<'_>> {
        let others = [Some(Subject::Node(event.path.as_str())), event.change.told_to().map(Subject::Session)];
        ancestors(&event.path).map(Subject::Subtree).chain(others.into_iter().flatten())
    }

    /// Its two bits in a filter, each as a word and a mask.
    fn bits(self) -> [(usize, u64); 2] {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(self);
        [hash, hash >> 32].map(|half| ((half >> 6) as usize % WORDS, 1 << (half % 64)))
    }
}

/// The filters of complete blocks, by the number of the block.
#[derive(Default)]
pub(super) struct Summaries(Mutex<BTreeMap<u64, Box<[u64; WORDS]>>>);

impl Summaries {
    /// A place from `place` on, before which no event concerns any of the subjects.
    pub(super) fn skip<'a>(
        &self,
        ring: &Mutex<Ring>,
        mut place: u64,
        subjects: impl Iterator<Item = Subject<'a>>,
    ) -> u64 {
        // Locked first, because a filter that is made later lacks the events that the ring has dropped meanwhile.
        let mut filters = self.0.lock();
        let (first, end) = {
            let ring = ring.lock();
            (ring.first(), ring.end().place)
        };
        if place < first || place / BLOCK >= end / BLOCK {
            return place;
        }
        let wanted: Vec<_> = subjects.map(Subject::bits).collect();
        *filters = filters.split_off(&(first / BLOCK));
        for block in place / BLOCK..end / BLOCK {
            let Some(filter) = filters.get(&block) else {
                // One filter at a time, so that other tasks can run in between.
                filters.extend(summarize(ring, block).map(|filter| (block, filter)));
                break;
            };
            if wanted.iter().any(|bits| bits.iter().all(|(word, mask)| filter[*word] & mask != 0)) {
                break;
            }
            place = (block + 1) * BLOCK;
        }
        place
    }
}

/// The filter for those events of a block that are still kept.
fn summarize(ring: &Mutex<Ring>, block: u64) -> Option<Box<[u64; WORDS]>> {
    let ring = ring.lock();
    let end = (block + 1) * BLOCK;
    let start = ring.first().max(block * BLOCK);
    let batches = ring.from(start, BLOCK as usize);
    drop(ring);
    let mut filter = Box::new([0; WORDS]);
    for (_, event) in batches?.iter().flat_map(|batch| batch.from(start)).take_while(|(at, _)| *at < end) {
        Subject::all_of(event).flat_map(Subject::bits).for_each(|(word, mask)| filter[word] |= mask);
    }
    Some(filter)
}
