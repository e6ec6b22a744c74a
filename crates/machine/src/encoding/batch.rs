//! The contents of a log entry: requests packed together, with the time of the leader (docs/formats.md).
//!
//! ```text
//! version  u8      2, or 3 with the time of day
//! time     u64 LE  milliseconds since the Unix epoch
//! count    u32 LE  requests that follow
//! count ×  u32 LE  length of the request in bytes
//!          ...     the request, postcard or tagged; if it has conditions, then the byte 0xC0 and these, postcard;
//!                  if it is an opening, then the byte 0xC1 and an option, postcard, for each of its options;
//!                  if its token has a generation, then the byte 0xC2 and that, postcard
//! wall     u64 LE  in version 3: the time of day at the leader, in milliseconds since the Unix epoch
//! ```

use bytes::Bytes;
use thiserror::Error;

use crate::command::definition::{Sender, Tagged, Touches};
use crate::command::{Command, Delete, MAX_CONTENTS_BYTES, NoteMembers, Request};
use crate::encoding::conditions::Conditions;
use crate::encoding::tagged;
use crate::keyspace::{MAX_LARGE_CALL_BYTES, Operation};
use crate::names::principal::Principal;
use crate::op::Op;
use crate::results::outcome::Outcome;
use crate::results::response::{Response, Stored};
use crate::rules::NEWEST_VERSION;
use crate::sessions::open_option::OpenOption;
use crate::sessions::session::Identity;

/// Maximum size of a batch of several requests in bytes.
pub const MAX_BATCH_BYTES: usize = 1024 * 1024;
/// Maximum number of requests in a batch.
pub const MAX_BATCH_REQUESTS: usize = 4096;
/// Maximum size of an encoded request in bytes: the largest contents, the longest path, and the other fields.
/// A keyspace call may have [`MAX_LARGE_CALL_BYTES`].
pub const MAX_REQUEST_BYTES: usize = MAX_CONTENTS_BYTES + 16 * 1024;

const VERSION: u8 = 2;
const STAMPED_VERSION: u8 = 3;
const HEADER_BYTES: usize = 1 + 8 + 4;
const LENGTH_BYTES: usize = 4;
const CONDITIONS_FOLLOW: u8 = 0xc0;
const OPTION_FOLLOWS: u8 = 0xc1;
const GENERATION_FOLLOWS: u8 = 0xc2;
/// What a [`Request`] has in place of a tagged command.
const PLACEHOLDER: Command = Command::PassTime;

/// Maximum size of a batch with this many requests. The largest keyspace calls have a batch of their own.
pub fn max_batch_bytes(requests: usize) -> usize {
    if requests == 1 { HEADER_BYTES + LENGTH_BYTES + MAX_LARGE_CALL_BYTES } else { MAX_BATCH_BYTES }
}

/// Requests that are applied together.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Batch {
    /// The leader's time, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The requests, in the order in which they are applied.
    pub requests: Vec<Request>,
}

/// A batch with the parts of its requests that a [`Request`] cannot hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// The requests. [`Command::PassTime`] keeps the place of a tagged command.
    pub batch: Batch,
    /// For the requests that have some, by ascending index.
    pub(crate) conditions: Vec<(usize, Conditions)>,
    /// The tagged commands, by ascending index.
    pub(crate) tagged: Vec<(usize, Op)>,
}

impl LogEntry {
    /// Decodes a complete batch.
    pub fn decode(encoded: &[u8]) -> Result<LogEntry, BatchError> {
        let (time_ms, framed) = split(encoded)?;
        let mut entry = LogEntry::from(Batch { time_ms, requests: Vec::with_capacity(framed.len()) });
        for (index, framed) in framed.into_iter().enumerate() {
            let Decoded { request, conditions, tagged } = Decoded::new(framed, index)?;
            entry.batch.requests.push(request);
            entry.conditions.extend(conditions.map(|conditions| (index, conditions)));
            entry.tagged.extend(tagged.map(|op| (index, *op)));
        }
        Ok(entry)
    }
}

/// Whether an entry revokes a session.
pub fn revokes(entry: &LogEntry) -> bool {
    entry.tagged.iter().any(|(_, op)| matches!(op, Op::RevokeSession(_)))
}

/// The members whose folders the leader records in an encoded batch, with the ids. It decodes no other request.
pub fn recorded_folders(encoded: &[u8]) -> Vec<(u64, u64)> {
    let requests = split(encoded).map(|(_, requests)| requests).unwrap_or_default();
    let notes = requests.into_iter().filter_map(tagged::of_leader::<NoteMembers>);
    notes
        .flat_map(|note| match note {
            NoteMembers::Folders(folders) => folders,
            NoteMembers::Suspend(_) | NoteMembers::EndSuspension | NoteMembers::Replaced(_) => Vec::new(),
        })
        .collect()
}

/// Whether an encoded batch does nothing but renew leases of the keyspace.
pub fn only_renews(encoded: &[u8]) -> bool {
    let renews = |request: Request| matches!(request.command, Command::Keyspace(call) if matches!(call.operation, Operation::Renew(_)));
    split(encoded).is_ok_and(|(_, all)| {
        !all.is_empty()
            && all.iter().all(|it| Decoded::new(it, 0).is_ok_and(|decoded| renews(decoded.request)))
    })
}

impl From<Batch> for LogEntry {
    fn from(batch: Batch) -> LogEntry {
        LogEntry { batch, conditions: Vec::new(), tagged: Vec::new() }
    }
}

/// Why bytes are not a batch, a request or a list of outcomes, or cannot be encoded as one.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum BatchError {
    /// This binary does not know the version.
    #[error(
        "the batch has format version {found}, but this binary reads versions {VERSION} and {STAMPED_VERSION}; run the newer binary"
    )]
    UnknownVersion {
        /// The version found.
        found: u8,
    },
    /// The bytes end too early.
    #[error("the batch ends in the middle of request {index}; it was truncated")]
    Truncated {
        /// The index of the request, from 0.
        index: usize,
    },
    /// Bytes follow the last request.
    #[error("{bytes} bytes follow the last request of the batch; it was damaged or encoded wrongly")]
    TrailingBytes {
        /// The number of these bytes.
        bytes: usize,
    },
    /// There are too many bytes or requests for one batch.
    #[error(
        "{requests} requests of {bytes} bytes exceed the limits of a batch, {MAX_BATCH_REQUESTS} requests and {MAX_BATCH_BYTES} bytes; start another batch"
    )]
    Full {
        /// The number of bytes that there would be.
        bytes: usize,
        /// The number of requests that there would be.
        requests: usize,
    },
    /// The request is too large for any batch.
    #[error("the request has {bytes} bytes; the maximum is {MAX_REQUEST_BYTES}, so send a smaller request")]
    RequestTooLarge {
        /// The size of the request.
        bytes: usize,
    },
    /// A request cannot be decoded.
    #[error("request {index} cannot be decoded ({why}); it was damaged, or written by a newer binary")]
    BadRequest {
        /// The index of the request, from 0.
        index: usize,
        /// The decoder's error.
        why: String,
    },
    /// A list of outcomes cannot be decoded.
    #[error("a list of outcomes cannot be decoded ({why}); it was damaged, or written by a newer binary")]
    BadOutcomes {
        /// The decoder's error.
        why: String,
    },
    /// A value cannot be encoded.
    #[error("a request or outcome cannot be encoded ({why}); this is a bug in Bramah")]
    Encoding {
        /// The encoder's error.
        why: String,
    },
    /// A request raises the rules to a version that this binary does not know. A replica that continued
    /// without them would reach another state than the others.
    #[error(
        "request {index} raises the cell version to {found}, but this binary supports only versions up to {NEWEST_VERSION}; run the newer binary"
    )]
    UnknownRules {
        /// The index of the request, from 0.
        index: usize,
        /// The requested version.
        found: u32,
    },
}

impl Request {
    /// Encodes the request for [`BatchBuilder::push_encoded`].
    pub fn encode(&self) -> Result<Vec<u8>, BatchError> {
        self.encode_with(&Conditions::NONE)
    }

    /// The same with conditions. Only [`LogEntry::decode`] decodes a batch that contains some.
    #[doc(hidden)]
    pub fn encode_with(&self, conditions: &Conditions) -> Result<Vec<u8>, BatchError> {
        check_rules(self, 0)?;
        let encoded = with_conditions(encode_exactly(self)?, conditions)?;
        check_length_of(matches!(self.command, Command::Keyspace(_)), encoded.len())?;
        Ok(encoded)
    }

    /// Decodes a request. It copies the contents, so that they do not keep `encoded` in memory.
    pub fn decode(encoded: &[u8]) -> Result<Request, BatchError> {
        check_request_length(encoded.len())?;
        decode_request(encoded, 0)
    }
}

/// Encodes a request with a tagged command for [`BatchBuilder::push_encoded`]. Only [`LogEntry::decode`] decodes a batch
/// that contains one. Do not propose it before the cell has the version of the command: older replicas would stop.
pub fn encode_tagged<T: Tagged>(
    identity: &Identity,
    command: &T,
    conditions: &Conditions,
) -> Result<Vec<u8>, BatchError> {
    let encoded = tagged::encode(identity, command).map_err(|why| BatchError::Encoding { why })?;
    let encoded = with_conditions(encoded, conditions)?;
    check_length_of(T::MAY_BE_LARGE, encoded.len())?;
    Ok(encoded)
}

/// Measuring a value costs less than growing its buffer.
fn encode_exactly(value: &impl serde::Serialize) -> Result<Vec<u8>, BatchError> {
    let length =
        postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default()).map_err(encoding)?;
    postcard::to_io(value, Vec::with_capacity(length)).map_err(encoding)
}

pub(crate) fn with_conditions(mut request: Vec<u8>, conditions: &Conditions) -> Result<Vec<u8>, BatchError> {
    if *conditions != (Conditions { opening: conditions.opening.clone(), ..Conditions::NONE }) {
        request = postcard::to_extend(&(CONDITIONS_FOLLOW, conditions), request).map_err(encoding)?;
    }
    for option in &conditions.opening {
        request = postcard::to_extend(&(OPTION_FOLLOWS, option), request).map_err(encoding)?;
    }
    if conditions.token_generation > 0 {
        request = postcard::to_extend(&(GENERATION_FOLLOWS, conditions.token_generation), request)
            .map_err(encoding)?;
    }
    Ok(request)
}

impl Batch {
    /// The number of requests that an encoded batch claims to have; 0 if it cannot be a batch.
    pub fn count(encoded: &[u8]) -> usize {
        let count = encoded.get(1 + 8..HEADER_BYTES).and_then(|count| count.first_chunk());
        count.map_or(0, |count| u32::from_le_bytes(*count) as usize)
    }

    /// The wall-clock time at which the leader proposed an encoded batch, if the batch [records
    /// it](BatchBuilder::finish_at).
    #[doc(hidden)]
    pub fn wall_time_ms(encoded: &[u8]) -> Option<u64> {
        Some(u64::from_le_bytes(*encoded.strip_prefix(&[STAMPED_VERSION])?.last_chunk()?))
    }

    /// The cell time of an encoded batch.
    #[doc(hidden)]
    pub fn cell_time_ms(encoded: &[u8]) -> Option<u64> {
        Some(u64::from_le_bytes(*encoded.get(1..)?.first_chunk()?))
    }

    /// Decodes a complete batch.
    pub fn decode(encoded: &[u8]) -> Result<Batch, BatchError> {
        let (time_ms, framed) = split(encoded)?;
        let requests = framed
            .iter()
            .enumerate()
            .map(|(index, framed)| decode_request(framed, index))
            .collect::<Result<_, _>>()?;
        Ok(Batch { time_ms, requests })
    }
}

/// The time of a batch, and its encoded requests.
pub(crate) fn split(encoded: &[u8]) -> Result<(u64, Vec<&[u8]>), BatchError> {
    let truncated = || BatchError::Truncated { index: 0 };
    let rest = match encoded.split_first().ok_or_else(truncated)? {
        (&VERSION, rest) => rest,
        (&STAMPED_VERSION, rest) => rest.split_last_chunk::<8>().ok_or_else(truncated)?.0,
        (&found, _) => return Err(BatchError::UnknownVersion { found }),
    };
    let (time, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
    let (count, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
    let count = u32::from_le_bytes(*count) as usize;
    if count > MAX_BATCH_REQUESTS || HEADER_BYTES + rest.len() > max_batch_bytes(count) {
        return Err(BatchError::Full { bytes: encoded.len(), requests: count });
    }
    Ok((u64::from_le_bytes(*time), run(count, rest)?))
}

/// Packs encoded requests into a batch.
#[derive(Debug)]
pub struct BatchBuilder {
    /// The header, which is filled in last, and the requests so far.
    buffer: Vec<u8>,
    count: usize,
}

impl Default for BatchBuilder {
    fn default() -> BatchBuilder {
        BatchBuilder::new()
    }
}

impl BatchBuilder {
    /// An empty batch.
    pub fn new() -> BatchBuilder {
        BatchBuilder { buffer: vec![0; HEADER_BYTES], count: 0 }
    }

    /// Adds a request that [`Request::encode`] encoded. [`BatchError::Full`] means that the request needs
    /// another batch; this one stays unchanged.
    ///
    /// This does not check the bytes, and a batch with a damaged request stops every replica that applies it.
    /// Check bytes from outside the process with [`check_requests`] first.
    pub fn push_encoded(&mut self, request: &[u8]) -> Result<(), BatchError> {
        check_request_length(request.len())?;
        self.check_room(1, LENGTH_BYTES + request.len())?;
        self.buffer.extend_from_slice(&(request.len() as u32).to_le_bytes());
        self.buffer.extend_from_slice(request);
        self.count += 1;
        Ok(())
    }

    /// Adds `count` encoded requests, each preceded by its length (u32 LE): either all of them or none.
    pub fn push_all_encoded(&mut self, count: usize, requests: &[u8]) -> Result<(), BatchError> {
        self.check_room(count, requests.len())?;
        run(count, requests)?;
        self.buffer.extend_from_slice(requests);
        self.count += count;
        Ok(())
    }

    fn check_room(&self, requests: usize, bytes: usize) -> Result<(), BatchError> {
        let bytes = self.buffer.len().saturating_add(bytes);
        let requests = self.count.saturating_add(requests);
        if bytes > max_batch_bytes(requests) || requests > MAX_BATCH_REQUESTS {
            return Err(BatchError::Full { bytes, requests });
        }
        Ok(())
    }

    /// The size of the batch so far, with its header.
    pub fn len_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// The number of requests so far.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there are no requests yet.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The finished batch, with the leader's time in milliseconds since the Unix epoch.
    pub fn finish(self, time_ms: u64) -> Bytes {
        self.finish_as(VERSION, time_ms)
    }

    /// The same, and with the wall-clock time. It has no effect on the state, and only serves to find a
    /// moment in the log. Programs before [`HISTORY_VERSION`](crate::HISTORY_VERSION) cannot read such a
    /// batch.
    #[doc(hidden)]
    pub fn finish_at(mut self, time_ms: u64, wall_time_ms: u64) -> Bytes {
        // The buffer must not double for this.
        self.buffer.reserve_exact(8);
        self.buffer.extend_from_slice(&wall_time_ms.to_le_bytes());
        self.finish_as(STAMPED_VERSION, time_ms)
    }

    fn finish_as(mut self, version: u8, time_ms: u64) -> Bytes {
        self.buffer[0] = version;
        self.buffer[1..9].copy_from_slice(&time_ms.to_le_bytes());
        // At most MAX_BATCH_REQUESTS, which fits.
        self.buffer[9..HEADER_BYTES].copy_from_slice(&(self.count as u32).to_le_bytes());
        Bytes::from(self.buffer)
    }
}

/// Appends an encoded request to a sequence for [`BatchBuilder::push_all_encoded`].
pub fn append_to_run(run: &mut Vec<u8>, request: &[u8]) -> Result<(), BatchError> {
    check_request_length(request.len())?;
    run.reserve(LENGTH_BYTES + request.len());
    run.extend_from_slice(&(request.len() as u32).to_le_bytes());
    run.extend_from_slice(request);
    Ok(())
}

/// Checks that a sequence for [`BatchBuilder::push_all_encoded`] contains `count` requests that every replica
/// can decode.
pub fn check_requests(count: usize, requests: &[u8]) -> Result<(), BatchError> {
    for (index, framed) in run(count, requests)?.into_iter().enumerate() {
        Decoded::new(framed, index)?;
    }
    Ok(())
}

/// Decodes a sequence for [`BatchBuilder::push_all_encoded`], and leaves out the conditions.
pub fn decode_requests(count: usize, requests: &[u8]) -> Result<Vec<Request>, BatchError> {
    run(count, requests)?
        .into_iter()
        .enumerate()
        .map(|(index, framed)| Ok(Decoded::untagged(framed, index)?.request))
        .collect()
}

/// Decodes such a sequence for the leader of caches, which takes only a [`Request`]. A tagged command is replaced by a released one
/// that touches at least the same nodes, or is left out if it touches none.
pub fn decode_touching(count: usize, requests: &[u8]) -> Result<Vec<Request>, BatchError> {
    let mut touching = Vec::with_capacity(count);
    for (index, framed) in run(count, requests)?.into_iter().enumerate() {
        let Decoded { request, tagged, .. } = Decoded::new(framed, index)?;
        let Some(facts) = tagged.as_deref().map(Op::facts) else {
            touching.push(request);
            continue;
        };
        let command = match facts.touches {
            Touches::Nothing => continue,
            Touches::Catalog(edit) => edit.command(),
            Touches::Node(path, _) => Command::Delete(Delete { path: path.clone(), if_generation: None }),
            _ => return Err(BatchError::BadRequest { index, why: "caches do not know it".to_owned() }),
        };
        // Caches are not disturbed for a sender without the right, but a replica needs none.
        let identity = match facts.sender {
            Sender::Replica => Identity::sessionless(Principal::superuser(), None),
            _ => request.identity,
        };
        touching.push(Request { identity, command });
    }
    Ok(touching)
}

/// Encodes responses to send them to another replica.
pub fn encode_responses(responses: &[Response]) -> Result<Vec<u8>, BatchError> {
    encode_exactly(&Vec::from_iter(responses.iter().map(Stored)))
}

/// Decodes what [`encode_responses`] encoded.
pub fn decode_responses(encoded: &[u8]) -> Result<Vec<Response>, BatchError> {
    Ok(decode_list(encoded)?.into_iter().map(|Stored(response)| response).collect())
}

/// Encodes outcomes as [`encode_responses`] encodes plain ones.
pub fn encode_outcomes(outcomes: &[Outcome]) -> Result<Vec<u8>, BatchError> {
    postcard::to_stdvec(outcomes).map_err(encoding)
}

/// Decodes what [`encode_outcomes`] encoded.
pub fn decode_outcomes(encoded: &[u8]) -> Result<Vec<Outcome>, BatchError> {
    decode_list(encoded)
}

fn decode_list<T: serde::de::DeserializeOwned>(encoded: &[u8]) -> Result<Vec<T>, BatchError> {
    let bad = |why: String| BatchError::BadOutcomes { why };
    match postcard::take_from_bytes(encoded) {
        Ok((outcomes, [])) => Ok(outcomes),
        Ok((_, rest)) => Err(bad(format!("{} bytes follow the last outcome", rest.len()))),
        Err(error) => Err(bad(error.to_string())),
    }
}

/// Splits a sequence of `count` requests; nothing may follow them.
pub(crate) fn run(count: usize, mut rest: &[u8]) -> Result<Vec<&[u8]>, BatchError> {
    // Limits the capacity to what is possible, because a wrong count must not reserve memory.
    let mut requests = Vec::with_capacity(count.min(rest.len() / LENGTH_BYTES));
    for index in 0..count {
        let truncated = BatchError::Truncated { index };
        let Some((length, after)) = rest.split_first_chunk() else {
            return Err(truncated);
        };
        let length = u32::from_le_bytes(*length) as usize;
        check_request_length(length)?;
        let Some((request, after)) = after.split_at_checked(length) else {
            return Err(truncated);
        };
        requests.push(request);
        rest = after;
    }
    match rest.len() {
        0 => Ok(requests),
        bytes => Err(BatchError::TrailingBytes { bytes }),
    }
}

fn decode_request(encoded: &[u8], index: usize) -> Result<Request, BatchError> {
    match Decoded::untagged(encoded, index)? {
        Decoded { request, conditions: None, .. } => Ok(request),
        _ => Err(BatchError::BadRequest { index, why: "it has conditions".to_owned() }),
    }
}

/// Everything in an encoded request.
pub(crate) struct Decoded {
    pub(crate) request: Request,
    pub(crate) conditions: Option<Conditions>,
    /// If there is one, the request has the [`PLACEHOLDER`].
    pub(crate) tagged: Option<Box<Op>>,
}

impl Decoded {
    pub(crate) fn new(encoded: &[u8], index: usize) -> Result<Decoded, BatchError> {
        let bad = |why| BatchError::BadRequest { index, why };
        let (request, tagged, mut rest) = match postcard::take_from_bytes(encoded) {
            Ok((request, rest)) => (request, None, rest),
            Err(error) => {
                let (identity, command) = tagged::split(encoded).ok_or_else(|| bad(error.to_string()))?;
                let (op, rest) = tagged::decode(command).map_err(bad)?;
                (Request { identity, command: PLACEHOLDER }, Some(Box::new(op)), rest)
            }
        };
        let mut conditions = None;
        if let [CONDITIONS_FOLLOW, more @ ..] = rest {
            let (decoded, after) = postcard::take_from_bytes(more).map_err(|error| bad(error.to_string()))?;
            (conditions, rest) = (Some(decoded), after);
        }
        for _ in 0..OpenOption::KINDS {
            let [OPTION_FOLLOWS, more @ ..] = rest else { break };
            let (option, after) = postcard::take_from_bytes(more).map_err(|error| bad(error.to_string()))?;
            conditions.get_or_insert(Conditions::NONE).opening.push(option);
            rest = after;
        }
        if let (Some(conditions), [GENERATION_FOLLOWS, more @ ..]) = (&mut conditions, rest) {
            (conditions.token_generation, rest) =
                postcard::take_from_bytes(more).map_err(|error| bad(error.to_string()))?;
        }
        if !rest.is_empty() {
            return Err(bad(format!("{} bytes follow it", rest.len())));
        }
        check_rules(&request, index)?;
        let has_keys = matches!(request.command, Command::Keyspace(_))
            || tagged.as_deref().is_some_and(Op::may_be_large);
        check_length_of(has_keys, encoded.len())?;
        Ok(Decoded { request, conditions, tagged })
    }

    /// For callers that return only the request, and so would lose a tagged command.
    fn untagged(encoded: &[u8], index: usize) -> Result<Decoded, BatchError> {
        match Decoded::new(encoded, index)? {
            decoded @ Decoded { tagged: None, .. } => Ok(decoded),
            _ => Err(BatchError::BadRequest { index, why: "it has a tagged command".to_owned() }),
        }
    }
}

fn check_rules(request: &Request, index: usize) -> Result<(), BatchError> {
    match request.command {
        Command::RaiseVersion(raise) if !raise.is_known() => {
            Err(BatchError::UnknownRules { index, found: raise.to })
        }
        _ => Ok(()),
    }
}

/// The limit for any request, before it is decoded.
fn check_request_length(bytes: usize) -> Result<(), BatchError> {
    if bytes > MAX_LARGE_CALL_BYTES { Err(BatchError::RequestTooLarge { bytes }) } else { Ok(()) }
}

fn check_length_of(has_keys: bool, bytes: usize) -> Result<(), BatchError> {
    match bytes <= MAX_REQUEST_BYTES || has_keys {
        true => check_request_length(bytes),
        false => Err(BatchError::RequestTooLarge { bytes }),
    }
}

fn encoding(error: postcard::Error) -> BatchError {
    BatchError::Encoding { why: error.to_string() }
}

#[cfg(test)]
mod tests;
