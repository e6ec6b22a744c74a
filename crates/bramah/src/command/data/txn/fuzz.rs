//! Parses transactions from arbitrary bytes: the result must be a transaction, or an error that names the
//! file.

use bramah_fuzz::{fuzz, within_bytes};

use super::file;
use super::language::{Operation, operation};
use crate::input;

fn in_proportion(bytes: &[u8]) -> usize {
    (128 << 10) + 512 * bytes.len()
}

#[test]
fn transactions() {
    fuzz!("txn", |bytes| {
        let Ok(text) = within_bytes(in_proportion(bytes), || input::text(bytes)) else { return };
        if let Err(error) = within_bytes(in_proportion(bytes), || file::read(&text, "file")) {
            assert!(error.starts_with("file:"), "{error}");
        }
        // In quotes, every valid name of a node can be given.
        if input::node(&text).is_ok() {
            let quoted = text.replace('\\', "\\\\").replace('"', "\\\"");
            assert_eq!(operation(&format!("rm \"{quoted}\"")), Ok(Operation::Remove(text)));
        }
    });
}
