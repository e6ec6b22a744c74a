//! Walks through the trees of a bbolt file that may be damaged or hostile.
//!
//! Nothing is read that lies outside its page, elements may not overlap, and a file has no more pages to visit than it
//! contains. So time and memory stay in proportion to its length.

use std::io::{Read, Seek, SeekFrom};
use std::ops::Range;

use bytes::{Buf, Bytes};

use super::error::Error;
use super::pages::{
    BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, META_BYTES, Meta, SMALLEST_PAGE,
};

/// No key or value that is larger is read into memory.
const MAX_READ_BYTES: u64 = 16 << 20;

/// More than a tree needs for any number of entries.
const MAX_HEIGHT: usize = 64;

/// A bbolt file.
#[derive(Debug)]
pub(super) struct Database<R> {
    input: R,
    meta: Meta,
    unvisited_pages: u64,
}

/// A position in a tree.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    /// The elements that remain in each page on the way from the root.
    path: Vec<std::vec::IntoIter<Element>>,
    last_key: Bytes,
}

#[derive(Debug)]
enum Element {
    Child(u64),
    Entry { key: Range<u64>, value: Value },
}

/// A value that has not been read.
#[derive(Clone, Debug)]
pub(super) struct Value {
    place: Range<u64>,
    is_bucket: bool,
}

impl<R: Read + Seek> Database<R> {
    /// Opens the database in the first `length` bytes.
    pub(super) fn open(mut input: R, length: u64) -> Result<Database<R>, Error> {
        let mut meta_at = |start: u64| -> Result<Option<Meta>, Error> {
            let mut bytes = [0; META_BYTES];
            if start + (HEADER_BYTES + META_BYTES) as u64 <= length {
                input.seek(SeekFrom::Start(start + HEADER_BYTES as u64))?;
                input.read_exact(&mut bytes)?;
            }
            Ok(Meta::decode(&bytes))
        };
        // If a crash has torn the first meta, the size of a page is unknown.
        let mut meta = meta_at(0)?;
        for page_size in (0..8).map(|power| SMALLEST_PAGE << power) {
            let second = meta_at(page_size)?.filter(|second| u64::from(second.page_size) == page_size);
            if let Some(second) = second {
                meta = meta.filter(|first| first.transaction > second.transaction).or(Some(second));
            }
            if meta.is_some_and(|meta| u64::from(meta.page_size) == page_size) {
                break;
            }
        }
        let meta = meta.ok_or(Error::Foreign)?;
        match meta.pages.saturating_mul(meta.page_size.into()) {
            needs if needs > length => Err(Error::Incomplete { has: length, needs }),
            _ => Ok(Database { input, meta, unvisited_pages: meta.pages }),
        }
    }

    /// The list of buckets.
    pub(super) fn buckets(&mut self) -> Result<Cursor, Error> {
        self.page(self.meta.root).map(Cursor::at)
    }

    /// The entries of a bucket. Each bucket may be opened once.
    pub(super) fn bucket(&mut self, Value { place, is_bucket }: Value) -> Result<Cursor, Error> {
        let inline = place.start + BUCKET_BYTES as u64..place.end;
        if !is_bucket || inline.start > inline.end {
            return Err(Error::Damaged("a value was found where a bucket was expected"));
        }
        match self.read(place.start..inline.start)?.get_u64_le() {
            0 => self.elements(inline),
            root => self.page(root),
        }
        .map(Cursor::at)
    }

    /// The next key of a tree, with its value.
    pub(super) fn next(&mut self, cursor: &mut Cursor) -> Result<Option<(Bytes, Value)>, Error> {
        while let Some(elements) = cursor.path.last_mut() {
            match elements.next() {
                None => drop(cursor.path.pop()),
                Some(Element::Child(_)) if cursor.path.len() == MAX_HEIGHT => {
                    return Err(Error::Damaged("a tree is too deep"));
                }
                Some(Element::Child(id)) => cursor.path.push(self.page(id)?.into_iter()),
                Some(Element::Entry { key, value }) => {
                    let key = self.read(key)?;
                    if key <= cursor.last_key {
                        return Err(Error::Damaged("its keys are out of order"));
                    }
                    cursor.last_key = key.clone();
                    return Ok(Some((key, value)));
                }
            }
        }
        Ok(None)
    }

    pub(super) fn value(&mut self, value: Value) -> Result<Bytes, Error> {
        match value.is_bucket {
            true => Err(Error::Damaged("a bucket was found where a value was expected")),
            false => self.read(value.place),
        }
    }

    fn page(&mut self, id: u64) -> Result<Vec<Element>, Error> {
        const MISSING: Error = Error::Damaged("it refers to a page that does not exist");
        if !(2..self.meta.pages).contains(&id) {
            return Err(MISSING);
        }
        let page_size = u64::from(self.meta.page_size);
        let start = id * page_size;
        let mut header = self.read(start..start + HEADER_BYTES as u64)?;
        let own_id = header.get_u64_le();
        let _ = header.get_u32_le();
        let further = header.get_u32_le();
        let pages = 1 + u64::from(further);
        if own_id != id || pages > self.meta.pages - id {
            return Err(MISSING);
        }
        self.unvisited_pages =
            self.unvisited_pages.checked_sub(pages).ok_or(Error::Damaged("a page is used twice"))?;
        self.elements(start..start + pages * page_size)
    }

    fn elements(&mut self, page: Range<u64>) -> Result<Vec<Element>, Error> {
        const OUTSIDE: Error = Error::Damaged("the contents of a page exceed its size");
        let within = |start: u64, length: u64| {
            if start + length <= page.end { Ok(start..start + length) } else { Err(OUTSIDE) }
        };
        let mut header = self.read(within(page.start, HEADER_BYTES as u64)?)?;
        let _ = header.get_u64_le();
        let kind = header.get_u16_le();
        let count = header.get_u16_le();
        if kind != BRANCH && kind != LEAF {
            return Err(Error::Damaged("a tree contains a page of the wrong type"));
        }
        let table = within(page.start + HEADER_BYTES as u64, u64::from(count) * ELEMENT_BYTES as u64)?;
        let mut bytes = self.read(table.clone())?;
        let mut used_until = table.end;
        let element = |start: u64| {
            if kind == BRANCH {
                bytes.advance(8);
                return Ok(Element::Child(bytes.get_u64_le()));
            }
            let [flags, distance, key_bytes, value_bytes] = [(); 4].map(|()| bytes.get_u32_le());
            let key = within(start + u64::from(distance), key_bytes.into())?;
            let place = within(key.end, value_bytes.into())?;
            if key.start < std::mem::replace(&mut used_until, place.end) {
                return Err(OUTSIDE);
            }
            Ok(Element::Entry { key, value: Value { place, is_bucket: flags & IS_BUCKET != 0 } })
        };
        table.step_by(ELEMENT_BYTES).map(element).collect()
    }

    fn read(&mut self, place: Range<u64>) -> Result<Bytes, Error> {
        let length = place.end - place.start;
        if length > MAX_READ_BYTES {
            return Err(Error::TooLarge { version: None, bytes: length });
        }
        let mut bytes = vec![0; length as usize];
        self.input.seek(SeekFrom::Start(place.start))?;
        self.input.read_exact(&mut bytes)?;
        Ok(bytes.into())
    }
}

impl Cursor {
    fn at(root: Vec<Element>) -> Cursor {
        Cursor { path: vec![root.into_iter()], last_key: Bytes::new() }
    }
}
