//! Key versions and permissions, in the form in which etcd sends and stores them.

use bramah_machine::keyspace::{Grant, Store, Version};
use prost::Message;

use crate::pb;

impl From<&Version> for pb::KeyValue {
    fn from(version: &Version) -> pb::KeyValue {
        pb::KeyValue {
            key: version.key.clone(),
            create_revision: version.created,
            mod_revision: version.revision,
            version: version.puts,
            value: version.value.clone(),
            lease: version.lease,
        }
    }
}

/// The key and the value under which etcd stores a version in its bucket `key`.
pub(crate) fn stored(version: &Version) -> (Vec<u8>, Vec<u8>) {
    let mut place = [&version.revision.to_be_bytes()[..], b"_", &version.index.to_be_bytes()].concat();
    let mut value = pb::KeyValue::from(version);
    if version.is_deletion() {
        place.push(b't');
        value.mod_revision = 0;
    }
    (place, value.encode_to_vec())
}

/// Computes the hash that etcd's `HashKV` returns for the same history at a readable revision. Reads the whole store.
pub fn hash_kv(store: &Store, revision: i64) -> u32 {
    store.hashed_versions(revision).fold(crc32c::crc32c(b"key"), |hash, version| {
        let (place, value) = stored(version);
        crc32c::crc32c_append(crc32c::crc32c_append(hash, &place), &value)
    })
}

impl From<&Grant> for pb::Permission {
    fn from(grant: &Grant) -> pb::Permission {
        let kind = match (grant.read, grant.write) {
            (true, true) => pb::permission::Type::Readwrite,
            (false, true) => pb::permission::Type::Write,
            (_, false) => pb::permission::Type::Read,
        };
        pb::Permission {
            perm_type: kind.into(),
            key: grant.range.start.clone(),
            range_end: grant.range.end.clone(),
        }
    }
}
