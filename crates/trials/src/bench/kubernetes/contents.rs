//! A checksum of keys that the writer, a list and a watch each compute, and that must agree.

use bramah_etcd::pb::KeyValue;

use super::model::mix;

/// A version of a key.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Version<'a> {
    pub(super) key: &'a [u8],
    pub(super) revision: u64,
    /// The first eight bytes of the value, which identify the write. The rest is never read.
    pub(super) stamp: u64,
    pub(super) value_bytes: usize,
}

impl<'a> Version<'a> {
    /// Without a key, the revision is 0, which stands for a key that does not exist.
    pub(super) fn of(found: Option<&'a KeyValue>) -> Self {
        found.map_or_else(Version::default, |KeyValue { key, mod_revision, value, .. }| Version {
            key,
            revision: *mod_revision as u64,
            stamp: value.first_chunk().copied().map_or(0, u64::from_le_bytes),
            value_bytes: value.len(),
        })
    }

    pub(super) fn bytes(&self) -> u64 {
        (self.key.len() + self.value_bytes) as u64
    }
}

/// A sum over a set of versions. A watch that misses an event later removes a version that it never added.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) keys: i64,
    pub(super) bytes: i64,
    checksum: i64,
}

impl Contents {
    pub(super) fn add(&mut self, version: Version<'_>) {
        self.count(version, 1);
    }

    pub(super) fn remove(&mut self, version: Version<'_>) {
        self.count(version, -1);
    }

    fn count(&mut self, version: Version<'_>, sign: i64) {
        if version.revision != 0 {
            let name = version.key.last_chunk().copied().map_or(0, u64::from_le_bytes);
            let hash = mix(mix(mix(name) ^ version.revision) ^ version.stamp) as i64;
            self.keys += sign;
            self.bytes += sign * version.bytes() as i64;
            self.checksum = self.checksum.wrapping_add(hash.wrapping_mul(sign));
        }
    }
}
