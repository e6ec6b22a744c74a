//! Packs records into import requests.

use bramah_machine::keyspace::{ImportStep, Record};

use super::error::Error;
use crate::pb;

/// Records are put together up to this size, and number, so that no step keeps a replica busy for long.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_RECORDS: usize = 2_000;

/// What a request takes besides its records.
const REQUEST_BYTES: usize = 17;

/// Builds the request for one step of the import with this ID.
pub fn import_request(id: u64, step: &ImportStep) -> pb::ImportRequest {
    pb::ImportRequest { id, step: postcard::to_stdvec(step).expect("a step can be encoded").into() }
}

/// Yields records in batches, each of which fits into one [`ImportStep::Add`].
#[derive(Debug)]
pub struct Batches<I> {
    records: I,
    /// The record that did not fit into the last portion.
    left_over: Option<Record>,
    max_record_bytes: usize,
}

impl<I: Iterator<Item = Result<Record, Error>>> Batches<I> {
    /// Batches these records for requests of 1.5 MiB.
    pub fn of(records: I) -> Batches<I> {
        Batches::up_to(1536 << 10, records)
    }

    /// Batches these records for requests of the given size.
    pub fn up_to(request_bytes: usize, records: I) -> Batches<I> {
        Batches { records, left_over: None, max_record_bytes: request_bytes.saturating_sub(REQUEST_BYTES) }
    }

    fn fill(&mut self) -> Result<Vec<Record>, Error> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(record) = self.left_over.take().map(Ok).or_else(|| self.records.next()).transpose()? {
            bytes += size_of(&record, self.max_record_bytes)?;
            if (bytes > BATCH_BYTES && !batch.is_empty()) || batch.len() == BATCH_RECORDS {
                self.left_over = Some(record);
                break;
            }
            batch.push(record);
        }
        Ok(batch)
    }
}

impl<I: Iterator<Item = Result<Record, Error>>> Iterator for Batches<I> {
    type Item = Result<Vec<Record>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.fill()).filter(|batch| !batch.as_ref().is_ok_and(Vec::is_empty))
    }
}

fn size_of(record: &Record, max_bytes: usize) -> Result<usize, Error> {
    let counter = postcard::ser_flavors::Size::default();
    let bytes = postcard::serialize_with_flavor(record, counter).expect("a record can be encoded");
    if bytes <= max_bytes {
        return Ok(bytes);
    }
    let version = match record {
        Record::Version(version) => Some((version.key.clone(), version.revision)),
        _ => None,
    };
    Err(Error::TooLarge { version, bytes: bytes as u64 })
}
