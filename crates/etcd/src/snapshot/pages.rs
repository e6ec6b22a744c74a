//! The layout of a bbolt file, which has one B+ tree for each bucket, and one that lists the buckets.
//!
//! ```text
//! page             id: 8, kind: 2, number of elements: 2, further pages: 4, elements, keys and values
//! branch element   distance to its key: 4, length of the key: 4, id of the child: 8
//! leaf element     flags: 4, distance to its key: 4, length of the key: 4, length of the value: 4
//! bucket           id of its root: 8, sequence: 8, and the root itself if that id is 0
//! meta             magic: 4, version: 4, page size: 4, flags: 4, bucket of buckets: 16,
//!                  id of the list of free pages: 8, number of pages: 8, transaction: 8, FNV-1a of all this: 8
//! ```
//!
//! Pages 0 and 1 contain a meta each; the valid one with the later transaction counts. Numbers are little-endian, as
//! on all machines for which etcd is supported.

use std::hash::Hasher;

use bytes::{Buf, BufMut};
use fnv::FnvHasher;

pub(super) const HEADER_BYTES: usize = 16;
pub(super) const ELEMENT_BYTES: usize = 16;
pub(super) const BUCKET_BYTES: usize = 16;
pub(super) const META_BYTES: usize = 64;

/// The kinds of pages.
pub(super) const BRANCH: u16 = 0x01;
pub(super) const LEAF: u16 = 0x02;
pub(super) const META: u16 = 0x04;
pub(super) const FREE_LIST: u16 = 0x10;

/// The flag of a leaf element whose value is a bucket.
pub(super) const IS_BUCKET: u32 = 1;

/// Every page size is a multiple of this, so the length of a file shows whether a SHA-256 follows the pages.
pub(super) const SMALLEST_PAGE: u64 = 512;
pub(super) const SHA_BYTES: u64 = 32;

/// Where a file that is written here has its list of free pages, which is empty.
pub(super) const FREE_LIST_PAGE: u64 = 2;

const MAGIC: u32 = 0xed0c_daed;
const FORMAT: u32 = 2;

/// What a file says about itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Meta {
    pub(super) page_size: u32,
    pub(super) root: u64,
    pub(super) pages: u64,
    pub(super) transaction: u64,
}

impl Meta {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(META_BYTES);
        bytes.extend([MAGIC, FORMAT, self.page_size, 0].into_iter().flat_map(u32::to_le_bytes));
        let numbers = [self.root, 0, FREE_LIST_PAGE, self.pages, self.transaction];
        bytes.extend(numbers.into_iter().flat_map(u64::to_le_bytes));
        bytes.put_u64_le(checksum(&bytes));
        bytes
    }

    pub(super) fn decode(bytes: &[u8; META_BYTES]) -> Option<Meta> {
        let mut rest = &bytes[..];
        let [magic, format, page_size, _] = [(); 4].map(|()| rest.get_u32_le());
        let [root, _, _, pages, transaction, sum] = [(); 6].map(|()| rest.get_u64_le());
        let is_valid = (magic, format, sum) == (MAGIC, FORMAT, checksum(&bytes[..META_BYTES - 8]))
            && page_size.is_power_of_two()
            && u64::from(page_size) >= SMALLEST_PAGE;
        is_valid.then_some(Meta { page_size, root, pages, transaction })
    }
}

pub(super) fn checksum(bytes: &[u8]) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(bytes);
    hasher.finish()
}

pub(super) fn header(id: u64, kind: u16, elements: u16, further_pages: u32) -> Vec<u8> {
    [&id.to_le_bytes()[..], &kind.to_le_bytes(), &elements.to_le_bytes(), &further_pages.to_le_bytes()]
        .concat()
}
