//! gRPC message framing. Each message is prefixed with a one-byte compression flag and its length (u32, big-endian).

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

use crate::status::{Code, Status};

/// The length of the message prefix.
pub const PREFIX_BYTES: usize = 5;

/// Appends the prefix for a message of this length.
pub fn put_prefix(length: usize, output: &mut Vec<u8>) {
    output.put_u8(0);
    output.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
}

/// Appends a message.
pub fn put(message: &impl Message, output: &mut Vec<u8>) {
    let length = message.encoded_len();
    output.reserve(PREFIX_BYTES + length);
    put_prefix(length, output);
    message.encode_raw(output);
}

/// Encodes a message with its prefix.
pub fn frame(message: &impl Message) -> Bytes {
    let mut output = Vec::new();
    put(message, &mut output);
    output.into()
}

/// Decodes a message that has no prefix.
///
/// # Errors
/// If the bytes are not a valid message of this type.
pub fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes)
        .map_err(|error| Status::new(Code::Internal, format_args!("grpc: error unmarshalling: {error}")))
}

/// Extracts messages from a body that arrives in chunks.
#[derive(Debug)]
pub struct Deframer {
    /// The beginning of a message. Most messages arrive in one piece, and are never copied here.
    partial: BytesMut,
    rest: Bytes,
    max_bytes: usize,
}

impl Deframer {
    /// Creates a deframer that rejects messages larger than `max_bytes`.
    pub fn new(max_bytes: usize) -> Deframer {
        Deframer { partial: BytesMut::new(), rest: Bytes::new(), max_bytes }
    }

    /// Adds the next chunk.
    pub fn push(&mut self, piece: Bytes) {
        self.partial.extend_from_slice(&self.rest);
        self.rest = piece;
    }

    /// The number of buffered bytes that have not been returned as a message yet.
    pub fn buffered(&self) -> usize {
        self.partial.len() + self.rest.len()
    }

    /// Returns the next message, if it is complete.
    ///
    /// # Errors
    /// If the message is too large or is compressed.
    pub fn pop(&mut self) -> Result<Option<Bytes>, Status> {
        if !self.partial.is_empty() {
            self.partial.extend_from_slice(&std::mem::take(&mut self.rest));
            if self.complete_length(&self.partial)?.is_none() {
                return Ok(None);
            }
            self.rest = std::mem::take(&mut self.partial).freeze();
        }
        Ok(self.complete_length(&self.rest)?.map(|length| {
            self.rest.advance(PREFIX_BYTES);
            self.rest.split_to(length)
        }))
    }

    fn complete_length(&self, bytes: &[u8]) -> Result<Option<usize>, Status> {
        let Some((&[is_compressed, ref length @ ..], message)) = bytes.split_first_chunk::<PREFIX_BYTES>()
        else {
            return Ok(None);
        };
        match u32::from_be_bytes(*length) as usize {
            _ if is_compressed != 0 => {
                Err(Status::of(Code::Unimplemented, "grpc: compression is not supported"))
            }
            length if length > self.max_bytes => Err(Status::new(
                Code::ResourceExhausted,
                format_args!("grpc: received message larger than max ({length} vs. {})", self.max_bytes),
            )),
            length => Ok((length <= message.len()).then_some(length)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb;

    #[test]
    fn messages_are_found_wherever_the_pieces_end() {
        let names = ["", "a", &"b".repeat(40), "", "c"].map(|name| pb::Name { name: name.to_owned() });
        let body: Vec<u8> = names.iter().flat_map(frame).collect();
        for size in 1..=body.len() {
            let (mut deframer, mut found) = (Deframer::new(42), Vec::<pb::Name>::new());
            for piece in body.chunks(size) {
                deframer.push(Bytes::copy_from_slice(piece));
                found.extend(
                    std::iter::from_fn(|| deframer.pop().unwrap()).map(|bytes| decode(bytes).unwrap()),
                );
            }
            assert_eq!((&found[..], deframer.buffered()), (&names[..], 0));
        }
    }

    #[test]
    fn a_long_or_compressed_message_is_refused_before_it_has_arrived() {
        for (prefix, code) in
            [(&[0, 0, 0, 0, 43], Code::ResourceExhausted), (&[1, 0, 0, 0, 1], Code::Unimplemented)]
        {
            let mut deframer = Deframer::new(42);
            deframer.push(Bytes::from_static(prefix));
            assert_eq!(deframer.pop().unwrap_err().code, code);
        }
    }
}
