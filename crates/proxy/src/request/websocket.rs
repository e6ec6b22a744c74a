//! Follows the frames that a WebSocket server sends (RFC 6455 §5.2), so that the proxy can close between two of them.

/// A Close frame with the code 1001, "going away".
pub(super) const GOING_AWAY: [u8; 4] = [0x88, 2, 0x03, 0xe9];

/// What the next byte of the stream is. The frames of a server have no mask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    Opcode,
    Length,
    LongLength { bytes_left: u8, so_far: u64 },
    Payload { bytes_left: u64 },
}

impl Position {
    /// How many bytes certainly belong to the frame that has begun.
    pub(super) fn rest_of_frame(self) -> usize {
        match self {
            Position::Opcode => 0,
            Position::Length | Position::LongLength { .. } => 1,
            Position::Payload { bytes_left } => bytes_left.try_into().unwrap_or(usize::MAX),
        }
    }

    pub(super) fn advance(&mut self, mut bytes: &[u8]) {
        let payload =
            |bytes_left| if bytes_left == 0 { Position::Opcode } else { Position::Payload { bytes_left } };
        while let Some(&byte) = bytes.first() {
            let taken = self.rest_of_frame().clamp(1, bytes.len());
            *self = match *self {
                Position::Opcode => Position::Length,
                Position::Length if byte == 126 => Position::LongLength { bytes_left: 2, so_far: 0 },
                Position::Length if byte == 127 => Position::LongLength { bytes_left: 8, so_far: 0 },
                Position::Length => payload(byte.into()),
                Position::LongLength { bytes_left: 1, so_far } => payload(so_far << 8 | u64::from(byte)),
                Position::LongLength { bytes_left, so_far } => {
                    Position::LongLength { bytes_left: bytes_left - 1, so_far: so_far << 8 | u64::from(byte) }
                }
                Position::Payload { bytes_left } => payload(bytes_left - taken as u64),
            };
            bytes = &bytes[taken..];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_ends_at_the_same_byte_wherever_it_is_split() {
        let heads: [(&[u8], usize); 4] = [
            (&[0x89, 0], 0),
            (&[0x81, 5], 5),
            (&[0x82, 126, 1, 2], 258),
            (&[0x82, 127, 0, 0, 0, 0, 0, 1, 0, 0], 65_536),
        ];
        for (head, length) in heads {
            let frame = [head, &vec![126; length]].concat();
            for split in 1..frame.len() {
                let mut position = Position::Opcode;
                position.advance(&frame[..split]);
                assert!((1..=frame.len() - split).contains(&position.rest_of_frame()));
                position.advance(&frame[split..]);
                assert_eq!(position, Position::Opcode);
            }
        }
    }
}
