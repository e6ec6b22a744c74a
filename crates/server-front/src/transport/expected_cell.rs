//! The header with which a proxy or an HTTP client keeps its calls from a replica of another cell (guarantee S-9).

use http::{HeaderMap, HeaderName};
use tonic::Status;

pub const HEADER: &str = "bramah-cell";

/// Refuses a call that is meant for another cell. The address is wrong, and not the caller, who should try other ones.
pub fn check(headers: &HeaderMap, own: &str) -> Result<(), Status> {
    match headers.get(const { HeaderName::from_static(HEADER) }).filter(|expected| *expected != own) {
        Some(expected) => {
            Err(Status::unavailable(mismatch(own, &String::from_utf8_lossy(expected.as_bytes()))))
        }
        None => Ok(()),
    }
}

pub fn mismatch(found: &str, expected: &str) -> String {
    format!("this address belongs to the cell {found:.64}, and not to {expected:.64}")
}
