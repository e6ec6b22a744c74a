//! Reads the records of a snapshot, or of the database of a member that is not running.

use std::collections::{BTreeMap, VecDeque};
use std::io::{Read, Seek, SeekFrom};

use bramah_machine::keyspace::{Record, Totals};
use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::bolt_reader::{Cursor, Database, Value};
use super::error::Error;
use super::pages::{SHA_BYTES, SMALLEST_PAGE};
use super::schema::{self, AUTH, KEYS, LEASES, META, ROLES, USERS};

/// The newest storage version that is known here.
const NEWEST_VERSION: (u32, u32) = (3, 7);

/// Yields the records of a snapshot in the order that an import requires. Iteration ends after the first error.
#[derive(Debug)]
pub struct Reader<R> {
    database: Database<R>,
    /// The buckets with records that have not been read to their end.
    buckets: VecDeque<(&'static [u8], Cursor)>,
    totals: Totals,
    has_checksum: bool,
    was_bumped: bool,
}

impl<R: Read + Seek> Reader<R> {
    /// Opens a snapshot. If the file ends with a SHA-256, the whole file is read to verify it.
    ///
    /// # Errors
    /// If the file is damaged, or is not a snapshot of a supported etcd version.
    pub fn open(mut input: R) -> Result<Reader<R>, Error> {
        let length = input.seek(SeekFrom::End(0))?;
        let has_checksum = length % SMALLEST_PAGE == SHA_BYTES;
        // Whoever gives another kind of file should not hear about checksums.
        Database::open(&mut input, length)?;
        match length % SMALLEST_PAGE {
            0 => {}
            SHA_BYTES => verify(&mut input, length - SHA_BYTES)?,
            _ => return Err(Error::Damaged("it does not end with a complete page or a complete SHA-256")),
        }
        let mut database = Database::open(input, length)?;
        let list = database.buckets()?;
        let mut found = find(&mut database, list, &[AUTH, KEYS, LEASES, META, ROLES, USERS])?;
        if !found.contains_key(KEYS) || !found.contains_key(META) {
            return Err(Error::Foreign);
        }
        let mut open =
            |name| found.remove(name).map_or(Ok(Cursor::default()), |value| database.bucket(value));
        let meta = open(META)?;
        let auth = open(AUTH)?;
        let buckets = [KEYS, LEASES, USERS, ROLES].into_iter().map(|name| Ok((name, open(name)?)));
        let buckets = buckets.collect::<Result<_, Error>>()?;
        let totals = read_totals(&mut database, meta, auth)?;
        Ok(Reader { database, buckets, totals, has_checksum, was_bumped: false })
    }

    /// Whether the file ends with a SHA-256. If so, the checksum has been verified.
    pub fn has_checksum(&self) -> bool {
        self.has_checksum
    }

    /// The snapshot's data other than its records. The revision is known only after all records have been read.
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// Whether the records read so far included the marker of `etcdutl snapshot restore --bump-revision`. The marker is
    /// an entry without a key. Clients never see it and a cell does not keep it, but etcd includes it in `HashKV`.
    pub fn was_bumped(&self) -> bool {
        self.was_bumped
    }

    fn next_record(&mut self) -> Result<Option<Record>, Error> {
        while let Some((bucket, cursor)) = self.buckets.front_mut() {
            let Some((key, value)) = self.database.next(cursor)? else {
                self.buckets.pop_front();
                continue;
            };
            let value = self.database.value(value)?;
            match *bucket {
                LEASES => return schema::decode_lease(value).map(Some),
                USERS => return schema::decode_user(value).map(Some),
                ROLES => return schema::decode_role(value).map(Some),
                _ => self.totals.revision = self.totals.revision.max(schema::decode_revision(&key)?.0),
            }
            if !value.is_empty() {
                return Ok(Some(Record::Version(schema::decode_version(&key, value)?)));
            }
            self.was_bumped = true;
        }
        Ok(None)
    }
}

impl<R: Read + Seek> Iterator for Reader<R> {
    type Item = Result<Record, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_record().inspect_err(|_| self.buckets.clear()).transpose()
    }
}

fn verify(input: &mut (impl Read + Seek), mut length: u64) -> Result<(), Error> {
    let mut hash = Sha256::new();
    let mut buffer = vec![0; length.min(1 << 16) as usize];
    input.rewind()?;
    while length > 0 {
        let piece = &mut buffer[..length.min(1 << 16) as usize];
        input.read_exact(piece)?;
        hash.update(&*piece);
        length -= piece.len() as u64;
    }
    let mut expected = [0; SHA_BYTES as usize];
    input.read_exact(&mut expected)?;
    if hash.finalize()[..] == expected { Ok(()) } else { Err(Error::Damaged("its SHA-256 is wrong")) }
}

/// The values of those of the wanted keys that a tree has.
fn find(
    database: &mut Database<impl Read + Seek>,
    mut tree: Cursor,
    wanted: &[&'static [u8]],
) -> Result<BTreeMap<&'static [u8], Value>, Error> {
    let mut found = BTreeMap::new();
    while let Some((key, value)) = database.next(&mut tree)? {
        found.extend(wanted.iter().find(|wanted| **wanted == key).map(|key| (*key, value)));
    }
    Ok(found)
}

fn read_totals(
    database: &mut Database<impl Read + Seek>,
    meta: Cursor,
    auth: Cursor,
) -> Result<Totals, Error> {
    use schema::{AUTH_ENABLED, AUTH_REVISION, FINISHED_COMPACTION, SCHEDULED_COMPACTION, VERSION_KEY};
    let mut found = find(database, meta, &[FINISHED_COMPACTION, SCHEDULED_COMPACTION, VERSION_KEY])?;
    found.append(&mut find(database, auth, &[AUTH_ENABLED, AUTH_REVISION])?);
    let mut totals = Totals { revision: 1, compacted: -1, auth_is_enabled: false, auth_revision: 1 };
    for (key, value) in found {
        let value = database.value(value)?;
        match key {
            VERSION_KEY => check_version(&value)?,
            AUTH_ENABLED => totals.auth_is_enabled = *value == [1],
            AUTH_REVISION => {
                let bytes = value[..].try_into().map_err(|_| Error::Damaged("a revision is malformed"))?;
                totals.auth_revision = u64::from_be_bytes(bytes).max(1);
            }
            // A compaction holds from when it is scheduled. The cell sweeps what etcd has not removed yet.
            _ => totals.compacted = totals.compacted.max(schema::decode_revision(&value)?.0),
        }
    }
    // A compaction may have removed the last change, if that was a deletion.
    Ok(Totals { revision: totals.compacted.max(1), ..totals })
}

fn check_version(version: &Bytes) -> Result<(), Error> {
    let version = String::from_utf8_lossy(&version[..version.len().min(32)]);
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    match numbers.next().flatten().zip(numbers.next().flatten()) {
        Some(version) if version <= NEWEST_VERSION => Ok(()),
        _ => Err(Error::Newer(version.into_owned())),
    }
}
