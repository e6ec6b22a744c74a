//! Writes a keyspace as a snapshot.

use std::io::{self, Write};

use bramah_machine::keyspace::Keyspace;
use sha2::{Digest, Sha256};

use super::bolt_writer::{Entry, Pages};
use super::pages::{FREE_LIST, FREE_LIST_PAGE, META, Meta};
use super::schema::{self, STORAGE_VERSION};
use crate::key_value::stored;

const PAGE_SIZE: u32 = 4_096;

/// Writes a keyspace as a snapshot. Each step reads the whole keyspace, so run it on a thread that may block.
#[derive(Debug)]
pub struct Writer<'a> {
    keyspace: &'a Keyspace,
    meta: Meta,
}

impl<'a> Writer<'a> {
    /// Computes the file layout in advance, because the first page records where the last page is.
    pub fn new(keyspace: &'a Keyspace) -> Writer<'a> {
        Writer::with_page_size(keyspace, PAGE_SIZE)
    }

    pub(super) fn with_page_size(keyspace: &'a Keyspace, page_size: u32) -> Writer<'a> {
        let mut pages = Pages::new(io::sink(), page_size, FREE_LIST_PAGE + 1);
        let root = write_buckets(keyspace, &mut pages).expect("a sink takes everything");
        Writer { keyspace, meta: Meta { page_size, root, pages: pages.next_id(), transaction: 0 } }
    }

    /// The file length without the trailing SHA-256.
    pub fn database_bytes(&self) -> u64 {
        self.meta.pages * u64::from(self.meta.page_size)
    }

    /// Writes the file. The SHA-256 is written last, after a flush.
    ///
    /// # Errors
    /// If writing to the output fails.
    pub fn write_to(&self, output: impl Write) -> io::Result<()> {
        let mut hashed = Hashed(output, Sha256::new());
        let mut pages = Pages::new(&mut hashed, self.meta.page_size, 0);
        for transaction in 0..2 {
            pages.page(META, 0, &Meta { transaction, ..self.meta }.encode())?;
        }
        pages.page(FREE_LIST, 0, &[])?;
        write_buckets(self.keyspace, &mut pages)?;
        hashed.flush()?;
        let Hashed(mut output, hash) = hashed;
        output.write_all(&hash.finalize())?;
        output.flush()
    }
}

/// Returns the id of the page that lists the buckets.
fn write_buckets(keyspace: &Keyspace, pages: &mut Pages<impl Write>) -> io::Result<u64> {
    let store = keyspace.store();
    let auth = keyspace.auth();
    let entry = |key: &[u8], value: &[u8]| -> Entry { (key.to_vec(), value.to_vec()) };
    // Ids are sorted as if they had no sign.
    let leases = |are_negative| keyspace.leases().iter().filter(move |(id, _)| (*id < 0) == are_negative);
    let leases = leases(false).chain(leases(true)).map(|(id, lease)| schema::encode_lease(id, lease.ttl));
    let auth_state = [
        entry(schema::AUTH_ENABLED, &[auth.is_enabled().into()]),
        entry(schema::AUTH_REVISION, &auth.revision().to_be_bytes()),
    ];
    let mut meta = Vec::new();
    if store.compacted() >= 0 {
        let compacted = schema::encode_revision(store.compacted());
        meta.extend(
            [schema::FINISHED_COMPACTION, schema::SCHEDULED_COMPACTION].map(|key| entry(key, &compacted)),
        );
    }
    meta.push(entry(schema::VERSION_KEY, STORAGE_VERSION.as_bytes()));

    let mut buckets = vec![
        entry(schema::KEYS, &pages.bucket(store.versions().map(|version| stored(version)))?),
        entry(schema::LEASES, &pages.bucket(leases)?),
        entry(schema::USERS, &pages.bucket(auth.users().map(schema::encode_user))?),
        entry(schema::ROLES, &pages.bucket(auth.roles().map(schema::encode_role))?),
        entry(schema::AUTH, &pages.bucket(auth_state)?),
        entry(schema::META, &pages.bucket(meta)?),
    ];
    for name in schema::OF_CLUSTER {
        buckets.push(entry(name, &pages.bucket([])?));
    }
    buckets.sort_unstable();
    pages.buckets(buckets)
}

/// Hashes what passes through it.
struct Hashed<W>(W, Sha256);

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).inspect(|written| self.1.update(&bytes[..*written]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
