//! A gRPC connection in plain text that reuses its buffers, and sends all waiting calls in one system call.
//!
//! It carries either many calls with small responses, or one call at a time with responses of any size.

use std::io::ErrorKind::{Interrupted, WouldBlock};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::hpack::{Decoder, Encoder};

/// A message is sent whole, so it must fit the smallest window that a server may leave open.
pub(super) const MOST_REQUEST_BYTES: usize = 48_000;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

const FRAME_HEAD: usize = 9;
const MESSAGE_HEAD: usize = 5;
const FRAME_BYTES: usize = 16_384;
const INITIAL_WINDOW: usize = 65_535;

/// The largest receive window of gRPC for Go.
const WINDOW: u32 = 16 << 20;

pub(super) enum Reply<'a> {
    Message(&'a [u8]),
    Finished,
    Failed(&'a str),
}

pub(super) struct Connection {
    socket: TcpStream,
    input: Vec<u8>,
    filled: usize,
    output: Vec<u8>,
    block: Vec<u8>,
    encoder: Encoder,
    decoder: Decoder,
    messages: Messages,
    next_stream: u32,
    send_window: usize,
    /// Bytes received since the last window update: of the connection (stream 0), and of the latest stream.
    received: [(u32, u32); 2],
}

impl Connection {
    /// `patience` is how long [`Self::receive`] and [`Self::flush`] may block.
    pub(super) fn open(address: &str, patience: Option<Duration>) -> Result<Self> {
        let socket = TcpStream::connect_timeout(&address.parse()?, Duration::from_secs(1))
            .context("cannot connect")?;
        socket.set_nodelay(true)?;
        socket.set_nonblocking(patience.is_none())?;
        socket.set_read_timeout(patience)?;
        socket.set_write_timeout(patience)?;
        let mut output = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        frame(&mut output, SETTINGS, 0, 0, &[&[0, 4], &WINDOW.to_be_bytes()]);
        frame(&mut output, WINDOW_UPDATE, 0, 0, &[&WINDOW.to_be_bytes()]);
        Ok(Connection {
            socket,
            input: vec![0; 256 << 10],
            filled: 0,
            output,
            block: Vec::new(),
            encoder: Encoder::default(),
            decoder: Decoder::default(),
            messages: Messages::default(),
            next_stream: 1,
            send_window: INITIAL_WINDOW,
            received: [(0, 0); 2],
        })
    }

    pub(super) fn has_room(&self, message: &[u8]) -> bool {
        self.send_window >= MESSAGE_HEAD + message.len()
    }

    /// Begins a call, and returns its stream.
    pub(super) fn begin(&mut self, path: &'static str) -> u32 {
        let stream = self.next_stream;
        self.next_stream += 2;
        self.block.clear();
        self.encoder.request(path, &mut self.block);
        frame(&mut self.output, HEADERS, END_HEADERS, stream, &[&self.block]);
        stream
    }

    pub(super) fn send(&mut self, stream: u32, mut message: &[u8], is_last: bool) -> Result<()> {
        ensure!(self.has_room(message), "the server does not read its requests");
        self.send_window -= MESSAGE_HEAD + message.len();
        let length = (message.len() as u64).to_be_bytes();
        let mut head = &length[length.len() - MESSAGE_HEAD..];
        while head.len() + message.len() > 0 {
            let (part, rest) = message.split_at(message.len().min(FRAME_BYTES - head.len()));
            let flags = if is_last && rest.is_empty() { END_STREAM } else { 0 };
            frame(&mut self.output, DATA, flags, stream, &[head, part]);
            (head, message) = (&[], rest);
        }
        Ok(())
    }

    /// Writes as much as the socket takes.
    pub(super) fn flush(&mut self) -> Result<()> {
        if !self.output.is_empty() {
            match self.socket.write(&self.output) {
                Ok(bytes) => drop(self.output.drain(..bytes)),
                Err(error) if matches!(error.kind(), WouldBlock | Interrupted) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Reads once, passes the replies with their streams to `handle`, and returns the number of bytes.
    pub(super) fn receive(&mut self, mut handle: impl FnMut(u32, Reply<'_>) -> Result<()>) -> Result<usize> {
        let bytes = match self.socket.read(&mut self.input[self.filled..]) {
            Ok(0) => bail!("the server closed the connection"),
            Ok(bytes) => bytes,
            Err(error) if matches!(error.kind(), WouldBlock | Interrupted) => return Ok(0),
            Err(error) => return Err(error.into()),
        };
        let end = self.filled + bytes;
        let mut rest = &self.input[..end];
        while let Some((head, tail)) = rest.split_first_chunk::<FRAME_HEAD>()
            && let Some((payload, tail)) = tail.split_at_checked(big_endian(&head[..3]))
        {
            rest = tail;
            let (kind, flags, stream) = (head[3], head[4], big_endian(&head[5..]) as u32);
            match (kind, flags & !END_STREAM) {
                (DATA, 0) => {
                    self.messages.add(stream, payload, |message| handle(stream, Reply::Message(message)))?;
                    if self.received[1].0 != stream {
                        self.received[1] = (stream, 0);
                    }
                    for (stream, bytes) in &mut self.received {
                        *bytes += payload.len() as u32;
                        if *bytes >= WINDOW / 4 {
                            frame(
                                &mut self.output,
                                WINDOW_UPDATE,
                                0,
                                *stream,
                                &[&std::mem::take(bytes).to_be_bytes()],
                            );
                        }
                    }
                }
                (HEADERS, END_HEADERS) => {
                    let error = status(&mut self.decoder, payload)?;
                    if flags & END_STREAM != 0 {
                        handle(stream, error.as_deref().map_or(Reply::Finished, Reply::Failed))?;
                    }
                }
                (DATA | HEADERS, _) => bail!("padded and continued frames are not supported"),
                (RESET, _) => handle(stream, Reply::Failed("the server reset the stream"))?,
                (SETTINGS, _) if flags != ACK => frame(&mut self.output, SETTINGS, ACK, 0, &[]),
                (PING, _) if flags != ACK => frame(&mut self.output, PING, ACK, 0, &[payload]),
                (WINDOW_UPDATE, _) if stream == 0 => self.send_window += big_endian(payload),
                (GO_AWAY, _) => bail!("the server sent GOAWAY: {}", payload.escape_ascii()),
                _ => {}
            }
        }
        self.filled = rest.len();
        self.input.copy_within(end - self.filled..end, 0);
        Ok(bytes)
    }
}

/// The error message, unless the headers report success.
fn status(decoder: &mut Decoder, block: &[u8]) -> Result<Option<String>> {
    let (mut succeeded, mut message) = (false, String::new());
    decoder.read(block, |name, value| match name {
        "grpc-status" => succeeded = value == "0",
        "grpc-message" if !value.is_empty() => message = value.replace("%20", " "),
        _ => {}
    })?;
    Ok((!succeeded).then_some(message))
}

fn frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, parts: &[&[u8]]) {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    out.extend_from_slice(&[0, (length >> 8) as u8, length as u8, kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

fn big_endian(bytes: &[u8]) -> usize {
    bytes.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte))
}

/// The beginnings of messages that span frames, by stream. An empty buffer is free for any stream.
#[derive(Default)]
struct Messages(Vec<(u32, Vec<u8>)>);

impl Messages {
    fn add(&mut self, stream: u32, data: &[u8], handle: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        if let Some((_, begun)) =
            self.0.iter_mut().find(|(owner, begun)| *owner == stream && !begun.is_empty())
        {
            begun.extend_from_slice(data);
            let used = begun.len() - whole_messages(begun, handle)?.len();
            begun.drain(..used);
        } else if let rest @ [_, ..] = whole_messages(data, handle)? {
            match self.0.iter_mut().find(|(_, begun)| begun.is_empty()) {
                Some((owner, free)) => {
                    *owner = stream;
                    free.extend_from_slice(rest);
                }
                None => self.0.push((stream, rest.to_vec())),
            }
        }
        Ok(())
    }
}

/// Returns what follows the last whole message.
fn whole_messages(mut data: &[u8], mut handle: impl FnMut(&[u8]) -> Result<()>) -> Result<&[u8]> {
    while let Some((head, tail)) = data.split_first_chunk::<MESSAGE_HEAD>()
        && let Some((message, tail)) = tail.split_at_checked(big_endian(&head[1..]))
    {
        handle(message)?;
        data = tail;
    }
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interleaved_streams_may_be_cut_anywhere() {
        let data = b"\0\0\0\0\x03one\0\0\0\0\0\0\0\0\0\x05three";
        for size in 1..=data.len() {
            let (mut messages, mut found) = (Messages::default(), [Vec::new(), Vec::new()]);
            for part in data.chunks(size) {
                for (stream, found) in (1..).zip(&mut found) {
                    let keep = |message: &[u8]| {
                        found.push(message.escape_ascii().to_string());
                        Ok(())
                    };
                    messages.add(stream, part, keep).unwrap();
                }
            }
            assert_eq!(found, [["one", "", "three"]; 2], "{size}");
        }
    }
}
