//! The head of a backup or of a segment of the archive: a few numbers, and lines of text.

use std::fmt::Display;
use std::io::{self, Read};
use std::str::FromStr;

use super::error::BackupError;
use crate::storage::head::{self, u32_at};

const VERSION: u32 = 1;
/// The bytes before the text. They are the same in every format.
const START_BYTES: usize = 24;
/// Without a limit, a damaged length could request any amount of memory.
const MAX_TEXT_BYTES: u32 = 64 << 10;

/// A head that matches its checksum.
pub(super) struct Head {
    pub(super) bytes: Vec<u8>,
    text: String,
}

impl Head {
    pub(super) const LACKS_A_LINE: BackupError = damaged("a header line is missing");

    pub(super) fn encode(magic: &[u8; 8], lines: &[(&str, &dyn Display)]) -> io::Result<Vec<u8>> {
        let text: String = lines.iter().map(|(name, value)| format!("{name}: {value}\n")).collect();
        if text.lines().count() != lines.len() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the cell name contains a line break"));
        }
        Ok(head::encode(magic, VERSION, &[&(text.len() as u32).to_le_bytes(), &[0; 4], text.as_bytes()]))
    }

    pub(super) fn read(magic: &[u8; 8], input: &mut impl Read) -> Result<Self, BackupError> {
        let mut bytes = Vec::new();
        input.by_ref().take(START_BYTES as u64).read_to_end(&mut bytes)?;
        let begins = bytes.len().min(magic.len());
        if bytes[..begins] != magic[..begins] {
            return Err(BackupError::NotABackup);
        }
        if bytes.len() < START_BYTES {
            return Err(BackupError::CutShort { bytes: bytes.len() as u64 });
        }
        let length = u32_at(&bytes, 16);
        if length > MAX_TEXT_BYTES {
            return Err(damaged("the header does not match its checksum"));
        }
        input.by_ref().take(length.into()).read_to_end(&mut bytes)?;
        if bytes.len() < START_BYTES + length as usize {
            return Err(BackupError::CutShort { bytes: bytes.len() as u64 });
        }
        let found = head::checked_version(&bytes).ok_or(damaged("the header does not match its checksum"))?;
        if found != VERSION {
            return Err(BackupError::Version { found, known: VERSION });
        }
        let text = str::from_utf8(&bytes[START_BYTES..]).map_err(|_| damaged("the header is not text"))?;
        Ok(Self { text: text.to_owned(), bytes })
    }

    /// The value of a line. Lines that nobody asks for do no harm, so a later program may add some.
    pub(super) fn get<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))?.parse().ok()
    }

    pub(super) fn hex(&self, name: &str) -> Option<u64> {
        u64::from_str_radix(&self.get::<String>(name)?, 16).ok()
    }
}

const fn damaged(what: &'static str) -> BackupError {
    BackupError::Damaged { offset: 0, what }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_found_by_its_whole_name_among_unknown_ones() {
        let bytes =
            Head::encode(b"12345678", &[("colour", &"blue"), ("cell id", &"ff"), ("cell", &"west")]).unwrap();
        let head = Head::read(b"12345678", &mut &*bytes).unwrap();
        assert_eq!((head.get("cell"), head.hex("cell id")), (Some("west".to_owned()), Some(255)));
        assert_eq!(head.get::<u64>("term"), None);
        assert!(Head::encode(b"12345678", &[("cell", &"a\nb")]).is_err());
    }
}
