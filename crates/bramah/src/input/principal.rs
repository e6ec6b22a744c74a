//! Names of principals.

use bramah_server::internal::Principal;

use super::bare;

/// Parses a name that a line of an ACL file lists alone.
pub fn principal(text: &str) -> Result<Principal, String> {
    let principal = Principal::named(bare(text)).map_err(|why| why.to_string())?;
    if principal.name().split_whitespace().any(|word| word.starts_with('#')) {
        return Err(format!("{text:?} cannot be listed in an ACL, where # begins a comment"));
    }
    Ok(principal)
}
