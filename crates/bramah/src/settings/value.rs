//! Checks and normalizes the values of settings with the parsers of `crate::input`.

pub use crate::input::{
    MemberAddresses, address, addresses, bytes, duration, is_dialable, member, members, number,
    socket_addresses, switch,
};

use super::table::Kind;
use crate::input;

/// A leader priority.
pub(super) fn priority(text: &str) -> Result<u8, String> {
    input::bare(text)
        .parse()
        .map_err(|_| format!("{text:?} is not an integer from 0 to 255; 0 makes an arbiter"))
}

/// A limit that is too small for a replica would stop the growth of the whole cell.
pub(super) fn memory_limit(text: &str) -> Result<u64, String> {
    Some(bytes(text)?)
        .filter(|limit| *limit >= crate::memory_limit::LEAST_BYTES)
        .ok_or_else(|| format!("{text:?} is too small for a replica; it must be at least 256MiB"))
}

/// Checks that `text` is a value of `kind`.
pub fn check(kind: Kind, text: &str) -> Result<(), String> {
    plain(kind, text).map(drop)
}

/// The value in its simplest spelling.
pub fn plain(kind: Kind, text: &str) -> Result<String, String> {
    match kind {
        Kind::Text if input::bare(text).is_empty() => return Err("it is empty".into()),
        Kind::Text | Kind::List => {}
        Kind::Path => {
            let path = input::path_in_settings(text)?;
            return path.into_os_string().into_string().map_err(|path| format!("{path:?} is not UTF-8 text"));
        }
        Kind::Address => return input::plain_address(text).map(str::to_owned),
        Kind::Choice(words) => return input::choice(text, words).map(str::to_owned),
        Kind::LogFilter => return input::log_filter(text),
        Kind::Number => drop(number(text)?),
        Kind::Priority => drop(priority(text)?),
        Kind::Duration => drop(duration(text)?),
        Kind::Bytes => drop(bytes(text)?),
        Kind::Switch => drop(switch(text)?),
        Kind::Addresses => drop(addresses(text)?),
        Kind::SocketAddresses => drop(socket_addresses(text)?),
        Kind::Members => drop(members(text)?),
    }
    Ok(input::bare(text).to_owned())
}
