//! The bodies of messages between replicas: postcard inside the messages of `peer.proto`.

use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tonic::Status;

/// The largest message between replicas: a log entry of the largest size with room for its wrapping.
pub(crate) const MAX_MESSAGE_BYTES: usize = bramah_wire::limits::MAX_PEER_MESSAGE_BYTES;

/// Bytes of a snapshot sent in one message.
pub(crate) const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Bytes, io::Error> {
    postcard::to_stdvec(value).map(Bytes::from).map_err(io::Error::other)
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Status> {
    postcard::from_bytes(body).map_err(unreadable)
}

pub(super) fn unreadable(error: postcard::Error) -> Status {
    Status::invalid_argument(format!(
        "a peer message cannot be decoded ({error}); do all replicas run the same version?"
    ))
}

pub(crate) fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}
