//! Writes the trees of a bbolt file from sorted entries, each page after its children.

use std::io::{self, Write};

use bytes::BufMut;

use super::pages::{self, BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF};

/// A key with its value. In a branch, the value is the id of a page.
pub(super) type Entry = (Vec<u8>, Vec<u8>);

/// Writes one page after the other.
pub(super) struct Pages<W> {
    output: W,
    page_size: usize,
    next_id: u64,
}

/// The entries at one height of a tree that are in no page yet.
#[derive(Default)]
struct Level {
    entries: Vec<Entry>,
    bytes: usize,
}

impl<W: Write> Pages<W> {
    pub(super) fn new(output: W, page_size: u32, next_id: u64) -> Pages<W> {
        Pages { output, page_size: page_size as usize, next_id }
    }

    pub(super) fn next_id(&self) -> u64 {
        self.next_id
    }

    /// Writes a page, which takes the room of several if it must. Returns its id.
    pub(super) fn page(&mut self, kind: u16, elements: u16, contents: &[u8]) -> io::Result<u64> {
        let id = self.next_id;
        let pages = (HEADER_BYTES + contents.len()).div_ceil(self.page_size);
        let mut page = pages::header(id, kind, elements, pages as u32 - 1);
        page.extend_from_slice(contents);
        page.resize(pages * self.page_size, 0);
        self.next_id += pages as u64;
        self.output.write_all(&page).map(|()| id)
    }

    /// Writes a bucket. Returns its value for [`Pages::buckets`].
    pub(super) fn bucket(&mut self, entries: impl IntoIterator<Item = Entry>) -> io::Result<Vec<u8>> {
        let mut entries = entries.into_iter().peekable();
        if entries.peek().is_none() {
            return Ok([vec![0; BUCKET_BYTES], pages::header(0, LEAF, 0, 0)].concat());
        }
        Ok([self.tree(entries, 0)?.to_le_bytes(), [0; 8]].concat())
    }

    /// Writes the list of buckets. Returns the id of its root.
    pub(super) fn buckets(&mut self, buckets: Vec<Entry>) -> io::Result<u64> {
        self.tree(buckets.into_iter(), IS_BUCKET)
    }

    fn tree(&mut self, entries: impl Iterator<Item = Entry>, flags: u32) -> io::Result<u64> {
        let mut levels = vec![Level::default()];
        for entry in entries {
            self.add(&mut levels, 0, entry, flags)?;
        }
        let mut height = 0;
        loop {
            let rest = std::mem::take(&mut levels[height]).entries;
            let id = self.node(height, &rest, flags)?;
            height += 1;
            if height == levels.len() {
                return Ok(id);
            }
            self.add(&mut levels, height, pointer(&rest, id), flags)?;
        }
    }

    fn add(&mut self, levels: &mut Vec<Level>, height: usize, entry: Entry, flags: u32) -> io::Result<()> {
        if height == levels.len() {
            levels.push(Level::default());
        }
        let level = &mut levels[height];
        level.bytes += size(&entry);
        level.entries.push(entry);
        // bbolt cannot rebalance below a branch with one child, so two are always left for the last page.
        let least = if height == 0 { 1 } else { 2 };
        if HEADER_BYTES + level.bytes <= self.page_size || level.entries.len() < 2 * least {
            return Ok(());
        }
        let full: Vec<_> = level.entries.drain(..level.entries.len() - least).collect();
        level.bytes = level.entries.iter().map(size).sum();
        let id = self.node(height, &full, flags)?;
        self.add(levels, height + 1, pointer(&full, id), flags)
    }

    fn node(&mut self, height: usize, entries: &[Entry], flags: u32) -> io::Result<u64> {
        let mut elements = Vec::new();
        let mut data = Vec::new();
        for (index, (key, value)) in entries.iter().enumerate() {
            let distance = ((entries.len() - index) * ELEMENT_BYTES + data.len()) as u32;
            data.extend_from_slice(key);
            if height == 0 {
                let numbers = [flags, distance, key.len() as u32, value.len() as u32];
                elements.extend(numbers.into_iter().flat_map(u32::to_le_bytes));
                data.extend_from_slice(value);
            } else {
                elements.put_u32_le(distance);
                elements.put_u32_le(key.len() as u32);
                elements.extend_from_slice(value);
            }
        }
        elements.append(&mut data);
        self.page(if height == 0 { LEAF } else { BRANCH }, entries.len() as u16, &elements)
    }
}

fn size((key, value): &Entry) -> usize {
    ELEMENT_BYTES + key.len() + value.len()
}

/// The entry of a branch for the page that has these entries.
fn pointer(entries: &[Entry], id: u64) -> Entry {
    (entries[0].0.clone(), id.to_le_bytes().to_vec())
}
