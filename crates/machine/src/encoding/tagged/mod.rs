//! The encoding of the commands that cell version 6 and later add (docs/formats.md).
//!
//! ```text
//! identity   as in any request
//! marker     varint  25, the number after those of `Command`
//! tag        varint  which command follows
//! length     varint
//! arguments  postcard
//! ```

use crate::command::definition::Tagged;
use crate::op::Op;
use crate::sessions::session::Identity;

/// It takes the place of the number of a plain command.
pub(crate) const MARKER: u32 = 25;

fn unknown(tag: u32) -> String {
    format!("this binary has no command with the tag {tag}")
}

/// Refuses a command that is not in the list of `op.rs`, because it would stop every replica.
pub(crate) fn encode<T: Tagged>(identity: &Identity, command: &T) -> Result<Vec<u8>, String> {
    if !Op::TAGS.contains(&T::TAG) {
        return Err(unknown(T::TAG));
    }
    postcard::to_stdvec(command)
        .and_then(|arguments| join(identity, T::TAG, &arguments))
        .map_err(|error| error.to_string())
}

/// Encodes a request whose arguments are encoded already.
pub(crate) fn join(identity: &Identity, tag: u32, arguments: &[u8]) -> postcard::Result<Vec<u8>> {
    postcard::to_stdvec(&(identity, MARKER, tag, arguments))
}

/// The sender of an encoded request and the bytes of its command, if that is tagged.
pub(crate) fn split(request: &[u8]) -> Option<(Identity, &[u8])> {
    match postcard::take_from_bytes(request) {
        Ok(((identity, MARKER), command)) => Some((identity, command)),
        _ => None,
    }
}

/// The arguments of an encoded request, if it is this command without a sender, as a leader proposes it.
pub(crate) fn of_leader<T: Tagged>(request: &[u8]) -> Option<T> {
    // `Identity::Anonymous` is the first variant. Testing its byte spares decoding the senders of all other requests.
    let ((marker, tag), rest) = postcard::take_from_bytes::<(u32, u32)>(request.strip_prefix(&[0])?).ok()?;
    if (marker, tag) != (MARKER, T::TAG) {
        return None;
    }
    let (arguments, rest) = postcard::take_from_bytes(postcard::from_bytes(rest).ok()?).ok()?;
    rest.is_empty().then_some(arguments)
}

/// Decodes a command that [`split`] found, and returns the bytes that follow it.
pub(crate) fn decode(command: &[u8]) -> Result<(Op, &[u8]), String> {
    let ((tag, arguments), rest) = postcard::take_from_bytes(command).map_err(|error| error.to_string())?;
    match Op::decode(tag, arguments).ok_or_else(|| unknown(tag))?.map_err(|error| error.to_string())? {
        (op, []) => Ok((op, rest)),
        (_, more) => Err(format!("{} bytes follow the arguments of the command {tag}", more.len())),
    }
}

#[cfg(test)]
mod tests;
