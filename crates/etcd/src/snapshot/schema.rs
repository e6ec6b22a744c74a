//! What etcd keeps in which bucket, and how it encodes that.

use bramah_machine::keyspace::{Grant, KeyRange, Record, Role, User, Version};
use bytes::{Buf, Bytes};
use prost::Message;

use super::bolt_writer::Entry;
use super::error::Error;
use crate::pb;
use crate::pb::permission::Type;

/// The storage version that a cell writes into its snapshots. They use no etcd 3.7 features, so etcd 3.6 can read them
/// too.
pub const STORAGE_VERSION: &str = "3.6.0";

/// The buckets with contents.
pub(super) const AUTH: &[u8] = b"auth";
pub(super) const ROLES: &[u8] = b"authRoles";
pub(super) const USERS: &[u8] = b"authUsers";
pub(super) const KEYS: &[u8] = b"key";
pub(super) const LEASES: &[u8] = b"lease";
pub(super) const META: &[u8] = b"meta";

/// The buckets about a cluster, which a restore fills.
pub(super) const OF_CLUSTER: [&[u8]; 4] = [b"alarm", b"cluster", b"members", b"members_removed"];

/// The keys in [`AUTH`].
pub(super) const AUTH_ENABLED: &[u8] = b"authEnabled";
pub(super) const AUTH_REVISION: &[u8] = b"authRevision";

/// The keys in [`META`].
pub(super) const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
pub(super) const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
pub(super) const VERSION_KEY: &[u8] = b"storageVersion";

pub(super) fn encode_revision(revision: i64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat()
}

pub(super) fn encode_lease(id: i64, ttl: i64) -> Entry {
    (id.to_be_bytes().to_vec(), pb::StoredLease { id, ttl, remaining_ttl: 0 }.encode_to_vec())
}

pub(super) fn encode_user((name, user): (&str, &User)) -> Entry {
    let stored = pb::StoredUser {
        name: Bytes::copy_from_slice(name.as_bytes()),
        password: user.password.clone().unwrap_or_default(),
        roles: user.roles.clone(),
        options: Some(pb::UserOptions { no_password: user.password.is_none() }),
    };
    (name.into(), stored.encode_to_vec())
}

pub(super) fn encode_role((name, role): (&str, &Role)) -> Entry {
    let stored = pb::StoredRole {
        name: Bytes::copy_from_slice(name.as_bytes()),
        key_permission: role.grants.iter().map(pb::Permission::from).collect(),
    };
    (name.into(), stored.encode_to_vec())
}

/// The revision, the index within it, and whether it is that of a deletion.
pub(super) fn decode_revision(mut bytes: &[u8]) -> Result<(i64, u64, bool), Error> {
    if matches!(bytes.get(17..), Some(b"" | b"t")) {
        let revision = bytes.get_i64();
        let separator = bytes.get_u8();
        let index = bytes.get_u64();
        if revision >= 0 && separator == b'_' {
            return Ok((revision, index, !bytes.is_empty()));
        }
    }
    Err(Error::Damaged("a revision is malformed"))
}

pub(super) fn decode_version(place: &[u8], value: Bytes) -> Result<Version, Error> {
    let (revision, index, is_deletion) = decode_revision(place)?;
    let pb::KeyValue { key, create_revision, mod_revision, version, value, lease } = decode(value)?;
    match () {
        () if key.is_empty() => Err(Error::Damaged("a key is empty")),
        () if is_deletion => Ok(Version { key, revision, index, ..Version::default() }),
        () if mod_revision != revision || version <= 0 => {
            Err(Error::Damaged("a key is inconsistent with the revision at which it is stored"))
        }
        () => Ok(Version { key, value, revision, index, created: create_revision, puts: version, lease }),
    }
}

pub(super) fn decode_lease(value: Bytes) -> Result<Record, Error> {
    decode(value).map(|pb::StoredLease { id, ttl, .. }| Record::Lease { id, ttl })
}

pub(super) fn decode_user(value: Bytes) -> Result<Record, Error> {
    let pb::StoredUser { name, password, roles, options } = decode(value)?;
    let password = (!options.is_some_and(|options| options.no_password)).then_some(password);
    Ok(Record::User(decode_name(&name)?, User { password, roles, password_revision: 0 }))
}

pub(super) fn decode_role(value: Bytes) -> Result<Record, Error> {
    let pb::StoredRole { name, key_permission } = decode(value)?;
    let grant = |pb::Permission { perm_type, key, range_end }| {
        let kind = Type::try_from(perm_type).map_err(|_| Error::Damaged("a permission type is unknown"))?;
        let range = KeyRange { start: key, end: range_end };
        Ok(Grant { range, read: kind != Type::Write, write: kind != Type::Read })
    };
    let grants = key_permission.into_iter().map(grant).collect::<Result<_, Error>>()?;
    Ok(Record::Role(decode_name(&name)?, Role { grants }))
}

fn decode_name(name: &[u8]) -> Result<String, Error> {
    String::from_utf8(name.to_vec()).map_err(|_| Error::Damaged("a user or role name is not UTF-8"))
}

fn decode<M: Message + Default>(value: Bytes) -> Result<M, Error> {
    M::decode(value).map_err(|_| Error::Damaged("a record cannot be decoded"))
}
