//! A table as a file in a cell: its text, or if that is too large for a file, the text compressed with gzip.

use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

use crate::parse::{MAX_TEXT_BYTES, TableError};

/// The directory of all tables.
pub const DIRECTORY: &str = "/routes";

/// The size limit of a file in a cell.
const MAX_CONTENTS_BYTES: usize = 256 << 10;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The contents of the file for a table.
///
/// # Errors
/// If it does not fit into a file.
pub fn to_stored(text: &str) -> Result<Vec<u8>, TableError> {
    if text.len() <= MAX_CONTENTS_BYTES {
        return Ok(text.into());
    }
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    let compressed = encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish());
    match compressed.map_err(|error| TableError::of_all(error.to_string()))? {
        fitting if fitting.len() <= MAX_CONTENTS_BYTES => Ok(fitting),
        large => Err(TableError::of_all(format!(
            "the table has {} KiB when compressed, but a file holds {} KiB; split it among several proxies",
            large.len() >> 10,
            MAX_CONTENTS_BYTES >> 10
        ))),
    }
}

/// The text of the table in a file.
///
/// # Errors
/// If the file contains no text.
pub fn from_stored(contents: &[u8]) -> Result<String, TableError> {
    let mut text = String::new();
    let read = match contents.starts_with(&GZIP_MAGIC) {
        true => GzDecoder::new(contents).take(MAX_TEXT_BYTES as u64 + 1).read_to_string(&mut text),
        false => { contents }.read_to_string(&mut text),
    };
    read.map_err(|error| TableError::of_all(format!("the file is not the text of a table: {error}")))?;
    Ok(text)
}
