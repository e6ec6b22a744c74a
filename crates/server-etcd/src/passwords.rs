//! Checks passwords against the bcrypt hashes of etcd's Auth.

/// An imported hash with a higher cost is never tried, because it would keep all others from signing in.
const MAX_COST: u32 = 15;

/// `None` unless this is a bcrypt hash.
pub(crate) fn cost(hash: &[u8]) -> Option<u32> {
    Some(str::from_utf8(hash).ok()?.parse::<bcrypt::HashParts>().ok()?.get_cost())
}

/// This blocks for the time of a hash.
pub(crate) fn matches(password: &str, hash: &[u8]) -> bool {
    cost(hash).is_some_and(|cost| cost <= MAX_COST)
        && bcrypt::verify(password, str::from_utf8(hash).unwrap_or_default()).unwrap_or(false)
}
