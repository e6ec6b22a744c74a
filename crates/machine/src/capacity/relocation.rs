//! Moves values out of sparsely used memory (guarantee G-16). This changes nothing that is replicated.
//!
//! An allocator keeps blocks of one size together in a page, and can reuse that page for another size only when all of them
//! are free. A few survivors of an old size therefore pin much memory. The addresses of the values show where that is the
//! case. Copying them in the order of their addresses empties one page after the other, and needs no extra memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::consul::{Entry, Row};
use crate::keyspace::Version;
use crate::names::path::Path;
use crate::state::State;
use crate::tree::node::{Kind, Node};

/// The largest block of each kind of page, and the size of that page, as in mimalloc. Larger blocks have their own pages.
const PAGES: [(usize, usize); 3] = [(8 << 10, 64 << 10), (64 << 10, 512 << 10), (512 << 10, 4 << 20)];
/// Values are moved if they use less than this share of their page.
const SPARSE_PERCENT: usize = 75;
/// The counts in front of the contents of an `Arc`.
const ARC_BYTES: usize = 16;

/// Something in the state that has a block of memory.
#[derive(Debug)]
pub struct Movable {
    address: usize,
    bytes: usize,
    part: Part<Path, (Bytes, i64, u64), Arc<str>>,
}

#[derive(Clone, Copy, Debug)]
enum Part<P, V, K> {
    Node(P),
    Name(P),
    Contents(P),
    Version(V),
    Value(V),
    ConsulValue(K),
}

impl Movable {
    /// The size of its block.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The start and the size of the page that has a block.
fn page_of(address: usize, bytes: usize) -> Option<(usize, usize)> {
    let (_, page) = PAGES.into_iter().find(|(largest, _)| bytes <= *largest)?;
    Some((address - address % page, page))
}

/// Allocators have four sizes of blocks for each power of two.
fn block_bytes(length: usize) -> usize {
    length.next_multiple_of((length.next_power_of_two() / 8).max(8))
}

#[doc(hidden)]
impl State {
    /// The values in the first sparse pages from an address on, up to about `most` bytes of them, and the address at which to
    /// continue. This reads the whole state twice.
    pub fn scattered_values(&self, from: usize, most: usize) -> (Vec<Movable>, Option<usize>) {
        let mut pages: BTreeMap<(usize, usize), usize> = BTreeMap::new();
        self.visit_blocks(|address, bytes, _| {
            if let Some(page) = page_of(address, bytes).filter(|(start, _)| *start >= from) {
                *pages.entry(page).or_default() += bytes;
            }
        });
        pages.retain(|(_, size), used| *used * 100 < *size * SPARSE_PERCENT);
        let mut total = 0;
        let last = pages.iter().find(|(_, used)| {
            total += **used;
            total >= most
        });
        let end = last.map(|((start, _), _)| start + 1);
        pages.retain(|(start, _), _| end.is_none_or(|end| *start < end));
        let mut values = Vec::new();
        self.visit_blocks(|address, bytes, part| {
            if page_of(address, bytes).is_some_and(|page| pages.contains_key(&page)) {
                let part = match part {
                    Part::Node(path) => Part::Node(path.clone()),
                    Part::ConsulValue(key) => Part::ConsulValue(Arc::clone(key)),
                    Part::Name(path) => Part::Name(path.clone()),
                    Part::Contents(path) => Part::Contents(path.clone()),
                    Part::Version(it) => Part::Version((it.key.clone(), it.revision, it.index)),
                    Part::Value(it) => Part::Value((it.key.clone(), it.revision, it.index)),
                };
                values.push(Movable { address, bytes, part });
            }
        });
        values.sort_unstable_by_key(|value| value.address);
        (values, end)
    }

    /// Copies a value into a new block, unless it is gone.
    pub fn relocate(&mut self, value: Movable) {
        match value.part {
            Part::Node(path) => {
                if let Some(node) = self.tree.nodes.get_mut(&path) {
                    *node = Arc::new(Node::clone(node));
                }
            }
            Part::Name(path) => {
                if let Some(node) = self.tree.nodes.remove(&path) {
                    self.tree.nodes.insert(path.relocated(), node);
                }
            }
            Part::Contents(path) => {
                if let Some(Node { kind: Kind::File(file), .. }) = self.tree.node_mut(&path) {
                    file.relocate();
                }
            }
            Part::ConsulValue(key) => {
                if let Some(Row::Live(entry)) =
                    self.consul.as_mut().and_then(|it| Arc::make_mut(it).keys.rows.get_mut(&key))
                {
                    *entry = Arc::new(Entry { value: Bytes::copy_from_slice(&entry.value), ..**entry });
                }
            }
            Part::Version((key, revision, index)) => {
                self.keyspace.store.relocate(&key, (revision, index), Bytes::clone)
            }
            Part::Value((key, revision, index)) => {
                self.keyspace.store.relocate(&key, (revision, index), |value| Bytes::copy_from_slice(value));
            }
        }
    }

    fn visit_blocks<'a>(
        &'a self,
        mut visit: impl FnMut(usize, usize, Part<&'a Path, &'a Version, &'a Arc<str>>),
    ) {
        let mut block = |address: usize, length: usize, part| {
            if length > 0 {
                visit(address, block_bytes(length), part);
            }
        };
        for (path, node) in &self.tree.nodes {
            block(Arc::as_ptr(node).addr(), ARC_BYTES + size_of::<Node>(), Part::Node(path));
            block(path.as_str().as_ptr().addr(), ARC_BYTES + path.as_str().len(), Part::Name(path));
            if let Kind::File(file) = &node.kind {
                block(file.contents().as_ptr().addr(), file.contents().len(), Part::Contents(path));
            }
        }
        for (key, row) in self.consul.iter().flat_map(|table| &table.keys.rows) {
            if let Row::Live(entry) = row {
                block(entry.value.as_ptr().addr(), entry.value.len(), Part::ConsulValue(key));
            }
        }
        let store = self.keyspace.store();
        for version in store.swept().chain(store.unswept()) {
            block(Arc::as_ptr(version).addr(), ARC_BYTES + size_of::<Version>(), Part::Version(&**version));
            block(version.value.as_ptr().addr(), version.value.len(), Part::Value(&**version));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Cell, set};

    #[test]
    fn scattered_values_move_and_the_state_stays_the_same() {
        let mut cell = Cell::newest();
        cell.run(set("/f", "contents")).unwrap();
        let mut state = cell.state;
        let version = |key: &'static str, revision| {
            let value = Bytes::from(vec![7; 100]);
            Arc::new(Version { key: key.into(), value, revision, created: 2, puts: 1, ..Version::default() })
        };
        state.keyspace.store.restore_swept(version("a", 2)).unwrap();
        state.keyspace.store.restore_swept(version("b", 3)).unwrap();
        (4..6).for_each(|revision| state.keyspace.store.restore(version("a", revision)).unwrap());
        let addresses = |state: &State| {
            let mut all = Vec::new();
            state.visit_blocks(|address, _, _| all.push(address));
            all
        };
        // The copy keeps the old blocks from being reused.
        let (before, mut from) = (state.clone(), Some(0));
        while let Some(address) = from {
            let values;
            (values, from) = before.scattered_values(address, 1);
            values.into_iter().for_each(|value| state.relocate(value));
        }
        assert_eq!(state.digest(), before.digest());
        assert_eq!(addresses(&state).len(), 13);
        assert!(addresses(&state).iter().all(|address| !addresses(&before).contains(address)));
        let store = state.keyspace.store();
        assert!(Arc::ptr_eq(store.get(b"a").unwrap(), store.unswept().last().unwrap()));
    }
}
