//! Validates where the requests of an HTTP/1 client begin and end, before the parser reads them.
//!
//! Request smuggling needs two programs that read the same bytes as different requests. hyper's parser is lenient where
//! RFC 9112 allows it: if there are both Content-Length and Transfer-Encoding, it ignores the former, and a line may
//! end with LF alone. The validator refuses everything that another program could read differently, and everything
//! after it on that connection.

use std::ops::Range;

use super::chunks::ChunkPosition;
use super::{header, target};

/// What is wrong with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FramingError {
    #[error("a line in the request head ends without CR; end each line with CR LF")]
    BareLineFeed,
    #[error("a header is folded over more than one line (RFC 9112 §5.2); write it in one")]
    Folded,
    #[error("a line in the request head is not a header; write `name: value`")]
    NoHeader,
    #[error("Content-Length is not a number; send digits only")]
    LengthInvalid,
    #[error("there is more than one Content-Length; send one")]
    LengthRepeated,
    #[error("the request has both Content-Length and Transfer-Encoding; send one of them (RFC 9112 §6.1)")]
    LengthAndEncoding,
    #[error("Transfer-Encoding is not exactly `chunked`; this proxy supports no other")]
    Encoding,
    #[error("HTTP/1.0 has no Transfer-Encoding; send Content-Length")]
    EncodingInHttp10,
    #[error("the request head is too long; send fewer or shorter headers")]
    TooLong,
    #[error("the chunked body is malformed (RFC 9112 §7.1)")]
    Chunk,
}

impl FramingError {
    /// All of them, so that an atomic integer can hold one.
    const ALL: [FramingError; 10] = [
        FramingError::BareLineFeed,
        FramingError::Folded,
        FramingError::NoHeader,
        FramingError::LengthInvalid,
        FramingError::LengthRepeated,
        FramingError::LengthAndEncoding,
        FramingError::Encoding,
        FramingError::EncodingInHttp10,
        FramingError::TooLong,
        FramingError::Chunk,
    ];

    pub(crate) fn to_number(self) -> u8 {
        FramingError::ALL.iter().position(|error| *error == self).unwrap_or(0) as u8
    }

    pub(crate) fn from_number(number: u8) -> Option<FramingError> {
        FramingError::ALL.get(usize::from(number)).copied()
    }
}

/// Follows the requests of one connection, and finds the first whose framing is ambiguous.
#[derive(Debug)]
pub(crate) struct Validator {
    state: State,
    /// The number of the request that the next bytes belong to. The first one of the connection has 0.
    request: u64,
    /// The beginning of a line whose end has not come yet.
    partial: Vec<u8>,
    longest_head: usize,
    /// The parts of the latest bytes that belong to a target and must still be percent-encoded, and whether each begins
    /// its line.
    unencoded: Vec<(Range<usize>, bool)>,
    /// A request has asked for an upgrade. What follows may not be HTTP, and is not changed.
    asks_upgrade: bool,
}

#[derive(Debug)]
enum State {
    Head(Head),
    Body(u64),
    Chunks(ChunkPosition),
    /// The trailers after the last chunk, of which this many bytes have come.
    Trailers(usize),
    Refused,
}

/// What is known of a head that has not ended yet.
#[derive(Debug, Default)]
struct Head {
    bytes: usize,
    lines: usize,
    http_10: bool,
    length: Option<u64>,
    chunked: bool,
    upgrade: bool,
}

/// The most targets that are encoded in one piece of input. The parser refuses the others.
const MOST_UNENCODED: usize = 16;
/// The most empty lines before a request. RFC 9112 §2.2 demands that at least one is accepted.
const MOST_EMPTY_LINES: usize = 8;

impl Validator {
    pub(crate) fn new(longest_head: usize) -> Self {
        let state = State::Head(Head::default());
        Validator {
            state,
            request: 0,
            partial: Vec::new(),
            longest_head,
            unencoded: Vec::new(),
            asks_upgrade: false,
        }
    }

    /// Reads the next bytes of the client. The error is the first request that is refused, and why.
    pub(crate) fn feed(&mut self, mut bytes: &[u8]) -> Result<(), (u64, FramingError)> {
        let all = bytes.len();
        while !bytes.is_empty() {
            let begins = self.partial.is_empty();
            let names_target = matches!(&self.state, State::Head(head) if head.lines == 0);
            match self.step(bytes) {
                Ok(taken) => {
                    if names_target
                        && !self.asks_upgrade
                        && target::is_unencoded(&bytes[..taken])
                        && self.unencoded.len() < MOST_UNENCODED
                    {
                        let at = all - bytes.len();
                        self.unencoded.push((at..at + taken, begins));
                    }
                    bytes = &bytes[taken..];
                }
                Err(error) => {
                    // After a bad body, nobody knows where the next request begins.
                    let inside = matches!(self.state, State::Head(_));
                    self.state = State::Refused;
                    self.partial = Vec::new();
                    return Err((if inside { self.request } else { self.request + 1 }, error));
                }
            }
        }
        Ok(())
    }

    /// All requests have been answered, so what follows is HTTP even after an upgrade was requested.
    pub(crate) fn all_answered(&mut self) {
        self.asks_upgrade = false;
    }

    /// The latest bytes with their targets encoded for the parser; `None` if nothing had to be encoded.
    pub(crate) fn encoded(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        if self.unencoded.is_empty() {
            return None;
        }
        let mut all = Vec::with_capacity(bytes.len() + bytes.len() / 2);
        let mut at = 0;
        for (piece, begins) in self.unencoded.drain(..) {
            all.extend_from_slice(&bytes[at..piece.start]);
            all.extend(target::encoded(&bytes[piece.clone()], begins));
            at = piece.end;
        }
        all.extend_from_slice(&bytes[at..]);
        Some(all)
    }

    /// Whether exactly this many requests are complete, and no other has begun.
    pub(crate) fn is_after(&self, requests: u64) -> bool {
        self.complete() == Some(requests)
    }

    /// How many requests are complete, unless another has begun.
    pub(crate) fn complete(&self) -> Option<u64> {
        matches!(&self.state, State::Head(head) if head.bytes == 0 && self.partial.is_empty())
            .then_some(self.request)
    }

    /// Whether a head has begun and not ended.
    pub(crate) fn is_within_head(&self) -> bool {
        matches!(&self.state, State::Head(head) if head.bytes > 0 || !self.partial.is_empty())
    }

    /// Reads a part of these bytes, and returns its length, which is at least 1.
    fn step(&mut self, bytes: &[u8]) -> Result<usize, FramingError> {
        match &mut self.state {
            State::Head(_) | State::Trailers(_) => self.line(bytes),
            State::Body(left) => {
                let taken = bytes.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                *left -= taken as u64;
                if *left == 0 {
                    self.next_request();
                }
                Ok(taken)
            }
            State::Chunks(position) => {
                let (taken, next) = position.step(bytes).ok_or(FramingError::Chunk)?;
                self.state = match next {
                    Some(position) => State::Chunks(position),
                    None => State::Trailers(0),
                };
                Ok(taken)
            }
            State::Refused => Ok(bytes.len()),
        }
    }

    fn next_request(&mut self) {
        self.request += 1;
        self.state = State::Head(Head::default());
    }

    fn line(&mut self, bytes: &[u8]) -> Result<usize, FramingError> {
        let Some(end) = memchr::memchr(b'\n', bytes) else {
            if self.partial.len() + bytes.len() > self.longest_head {
                return Err(FramingError::TooLong);
            }
            self.partial.extend_from_slice(bytes);
            return Ok(bytes.len());
        };
        let taken = end + 1;
        if self.partial.is_empty() {
            self.whole_line(&bytes[..taken])?;
        } else {
            let mut line = std::mem::take(&mut self.partial);
            line.extend_from_slice(&bytes[..taken]);
            self.whole_line(&line)?;
        }
        Ok(taken)
    }

    fn whole_line(&mut self, line: &[u8]) -> Result<(), FramingError> {
        let longest = self.longest_head;
        match &mut self.state {
            State::Head(head) => {
                head.bytes += line.len();
                if head.bytes > longest {
                    return Err(FramingError::TooLong);
                }
                let text = line.strip_suffix(b"\r\n").ok_or(FramingError::BareLineFeed)?;
                if head.read_line(text)? {
                    self.asks_upgrade |= head.upgrade;
                    match (head.length, head.chunked) {
                        (_, true) => self.state = State::Chunks(ChunkPosition::START),
                        (Some(length @ 1..), false) => self.state = State::Body(length),
                        (_, false) => self.next_request(),
                    }
                }
            }
            State::Trailers(length) => {
                *length += line.len();
                let text = line.strip_suffix(b"\r\n").ok_or(FramingError::Chunk)?;
                if *length > longest {
                    return Err(FramingError::TooLong);
                }
                if text.is_empty() {
                    self.next_request();
                }
            }
            State::Body(_) | State::Chunks(_) | State::Refused => {}
        }
        Ok(())
    }
}

impl Head {
    /// Reads a line without its end. Returns whether it was the last one.
    fn read_line(&mut self, line: &[u8]) -> Result<bool, FramingError> {
        if line.is_empty() {
            if self.lines > 0 {
                return Ok(true);
            }
            // An empty line before the request line counts only as bytes.
            return if self.bytes > 2 * MOST_EMPTY_LINES { Err(FramingError::NoHeader) } else { Ok(false) };
        }
        self.lines += 1;
        if self.lines == 1 {
            self.http_10 = line.ends_with(b"HTTP/1.0");
            return Ok(false);
        }
        if matches!(line[0], b' ' | b'\t') {
            return Err(FramingError::Folded);
        }
        let end = line.iter().position(|byte| matches!(byte, b':' | b' ' | b'\t'));
        let colon = end.filter(|end| *end > 0 && line[*end] == b':').ok_or(FramingError::NoHeader)?;
        let name = &line[..colon];
        let value = &line[colon + 1..];
        if name.eq_ignore_ascii_case(b"content-length") {
            self.read_length(value.trim_ascii())?;
        } else if name.eq_ignore_ascii_case(b"transfer-encoding") {
            self.read_encoding(value.trim_ascii())?;
        }
        self.upgrade |= name.eq_ignore_ascii_case(b"upgrade");
        Ok(false)
    }

    fn read_length(&mut self, value: &[u8]) -> Result<(), FramingError> {
        if self.chunked {
            return Err(FramingError::LengthAndEncoding);
        }
        if self.length.is_some() {
            return Err(FramingError::LengthRepeated);
        }
        // This refuses `+5` and `5, 5`.
        self.length = Some(header::length(value).ok_or(FramingError::LengthInvalid)?);
        Ok(())
    }

    fn read_encoding(&mut self, value: &[u8]) -> Result<(), FramingError> {
        if self.length.is_some() {
            return Err(FramingError::LengthAndEncoding);
        }
        if self.http_10 {
            return Err(FramingError::EncodingInHttp10);
        }
        if self.chunked || !value.eq_ignore_ascii_case(b"chunked") {
            return Err(FramingError::Encoding);
        }
        self.chunked = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn verdict(text: &str) -> Result<(), (u64, FramingError)> {
        Validator::new(1_000).feed(text.as_bytes())
    }

    fn refused(headers: &str) -> Option<FramingError> {
        let text = format!("POST / HTTP/1.1\r\nHost: a\r\n{headers}\r\n");
        verdict(&text).err().map(|(request, error)| {
            assert_eq!(request, 0);
            error
        })
    }

    /// Guarantee F-2: no known form of request smuggling can be read in two ways.
    #[test]
    fn what_could_be_read_in_two_ways_is_refused() {
        for (headers, error) in [
            ("Content-Length: 5\r\nTransfer-Encoding: chunked\r\n", FramingError::LengthAndEncoding),
            ("Transfer-Encoding: chunked\r\nContent-Length: 5\r\n", FramingError::LengthAndEncoding),
            ("Content-Length: 5\r\nContent-Length: 6\r\n", FramingError::LengthRepeated),
            ("Content-Length: 5\r\nContent-Length: 5\r\n", FramingError::LengthRepeated),
            ("Content-Length: 5, 5\r\n", FramingError::LengthInvalid),
            ("Content-Length: +5\r\n", FramingError::LengthInvalid),
            ("Content-Length: -1\r\n", FramingError::LengthInvalid),
            ("Content-Length: 0x5\r\n", FramingError::LengthInvalid),
            ("Content-Length:\r\n", FramingError::LengthInvalid),
            ("Content-Length: 99999999999999999999\r\n", FramingError::LengthInvalid),
            ("Content-Length : 5\r\n", FramingError::NoHeader),
            ("Transfer-Encoding : chunked\r\n", FramingError::NoHeader),
            ("Transfer-Encoding: identity\r\n", FramingError::Encoding),
            ("Transfer-Encoding: chunked, identity\r\n", FramingError::Encoding),
            ("Transfer-Encoding: gzip, chunked\r\n", FramingError::Encoding),
            ("Transfer-Encoding: xchunked\r\n", FramingError::Encoding),
            ("Transfer-Encoding: chunked\r\nTransfer-Encoding: identity\r\n", FramingError::Encoding),
            ("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n", FramingError::Encoding),
            ("Transfer-Encoding:\x0bchunked\r\n", FramingError::Encoding),
            ("Transfer-Encoding:\r\n chunked\r\n", FramingError::Encoding),
            ("X: a\r\n Transfer-Encoding: chunked\r\n", FramingError::Folded),
            ("X: a\r\n\tb\r\n", FramingError::Folded),
            ("X: a\nContent-Length: 5\r\n", FramingError::BareLineFeed),
            ("X: a\n", FramingError::BareLineFeed),
            ("nothing\r\n", FramingError::NoHeader),
            (": nothing\r\n", FramingError::NoHeader),
        ] {
            assert_eq!(refused(headers), Some(error), "{headers:?}");
        }
        let old = "POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n";
        assert_eq!(verdict(old), Err((0, FramingError::EncodingInHttp10)));
    }

    #[test]
    fn what_has_one_reading_is_fine() {
        for headers in ["", "Content-Length: 5\r\n", "transfer-encoding:  CHUNKED \r\n", "X:\r\nY: a: b\r\n"]
        {
            assert_eq!(refused(headers), None, "{headers:?}");
        }
        assert_eq!(verdict("\r\n\r\nGET / HTTP/1.1\r\n\r\n"), Ok(()));
        assert_eq!(verdict(&"\r\n".repeat(9)), Err((0, FramingError::NoHeader)));
    }

    /// Guarantee F-2: the next request is found where the body ends, however the body is framed.
    #[test]
    fn the_bad_one_of_many_requests_is_named() {
        let good = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
        let length = "PUT / HTTP/1.1\r\nContent-Length: 14\r\n\r\nX: a\n\nGET / \r\n";
        let chunked = "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\na\n\n\r\nA;x=y\r\n0\r\n\r\nGET /\r\n0\r\nT: x\r\n\r\n";
        let bad = "GET / HTTP/1.1\nHost: a\r\n\r\n";
        assert_eq!(verdict(&format!("{good}{length}{chunked}{good}")), Ok(()));
        assert_eq!(
            verdict(&format!("{good}{length}{chunked}{good}{bad}{good}")),
            Err((4, FramingError::BareLineFeed))
        );
    }

    #[test]
    fn chunks_have_one_reading_too() {
        let after =
            |chunks: &str| verdict(&format!("PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}"));
        let long = format!("1;{}\r\n", "x".repeat(2_000));
        for chunks in [
            "\r\n",
            "x\r\n",
            "1\n",
            "1\r\nab",
            "1\r\na\n",
            "-1\r\n",
            "0x1\r\n",
            "1;a\n",
            "0\r\na: b\n",
            &long,
        ] {
            assert_eq!(after(chunks), Err((1, FramingError::Chunk)), "{chunks:?}");
        }
        assert_eq!(after("1000000000000000\r\n"), Err((1, FramingError::Chunk)));
    }

    #[test]
    fn heads_have_an_end() {
        assert_eq!(verdict(&"a".repeat(1_001)), Err((0, FramingError::TooLong)));
        assert_eq!(
            verdict(&format!("GET / HTTP/1.1\r\n{}", "a: b\r\n".repeat(200))),
            Err((0, FramingError::TooLong))
        );
    }

    #[test]
    fn a_head_that_has_begun_is_seen() {
        let mut validator = Validator::new(1_000);
        assert!(!validator.is_within_head());
        for (text, within) in [
            ("G", true),
            ("ET / HTTP/1.1\r\n", true),
            ("Content-Length: 2\r\n\r", true),
            ("\n", false),
            ("ab", false),
            ("GET", true),
        ] {
            validator.feed(text.as_bytes()).unwrap();
            assert_eq!(validator.is_within_head(), within, "{text:?}");
        }
    }

    #[test]
    fn targets_are_encoded_wherever_they_stand() {
        let requests =
            "PUT /\"a HTTP/1.1\r\nContent-Length: 3\r\nX: \"\r\n\r\n\"\"\"GET /<b HTTP/1.1\r\nX: <\r\n\r\n";
        let wanted = requests.replacen("/\"a", "/%22a", 1).replacen("/<b", "/%3Cb", 1);
        for size in 1..requests.len() {
            let mut validator = Validator::new(1_000);
            let mut came = Vec::new();
            for piece in requests.as_bytes().chunks(size) {
                validator.feed(piece).unwrap();
                came.extend(validator.encoded(piece).unwrap_or_else(|| piece.to_vec()));
            }
            assert_eq!(String::from_utf8(came).unwrap(), wanted, "in pieces of {size}");
            assert!(validator.is_after(2));
        }
    }

    /// After a request for an upgrade, the client may send bytes of the other protocol.
    #[test]
    fn what_may_be_no_http_stays_as_it_is() {
        let mut validator = Validator::new(1_000);
        let seen = |validator: &mut Validator, text: &str| {
            validator.feed(text.as_bytes()).unwrap();
            validator.encoded(text.as_bytes()).map(|bytes| String::from_utf8(bytes).unwrap())
        };
        assert_eq!(seen(&mut validator, "GET / HTTP/1.1\r\nupgrade: x\r\n\r\n\"<>\r\n"), None);
        assert_eq!(seen(&mut validator, "a: b\r\n\r\n<\r\n\r\n"), None);
        validator.all_answered();
        let encoded = seen(&mut validator, "GET /< HTTP/1.1\r\n\r\n");
        assert_eq!(encoded.as_deref(), Some("GET /%3C HTTP/1.1\r\n\r\n"));
    }

    #[test]
    fn faults_travel_as_numbers() {
        for error in FramingError::ALL {
            assert_eq!(FramingError::from_number(error.to_number()), Some(error));
        }
        assert_eq!(FramingError::from_number(99), None);
    }

    const PIECES: &[&str] = &[
        "GET / HTTP/1.1\r\n",
        "Host: a\r\n",
        "Content-Length: 3\r\n",
        "Transfer-Encoding: chunked\r\n",
        "\r\n",
        "abc",
        "3\r\n",
        "0\r\n\r\n",
        "\n",
        "\r",
        " ",
        ":",
    ];

    /// How many complete requests the parser of hyper reads. `None` if it refuses one.
    fn by_the_parser(mut bytes: &[u8]) -> Option<u64> {
        let mut whole = 0;
        while !bytes.is_empty() {
            let mut headers = [httparse::EMPTY_HEADER; 128];
            let mut request = httparse::Request::new(&mut headers);
            let httparse::Status::Complete(head) = request.parse(bytes).ok()? else { break };
            let value = |name: &str| {
                let found = request.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
                found.map(|header| header.value)
            };
            let chunked = value("transfer-encoding").is_some();
            let length = value("content-length").map(|length| str::from_utf8(length).ok()?.parse().ok());
            bytes = &bytes[head..];
            let body = if chunked { chunks(bytes)? } else { Some(length.unwrap_or(Some(0))?) };
            let Some(after) = body.and_then(|body| bytes.get(body..)) else { break };
            bytes = after;
            whole += 1;
        }
        Some(whole)
    }

    /// The length of a chunked body. The inner `None` means that the body is incomplete.
    fn chunks(bytes: &[u8]) -> Option<Option<usize>> {
        let mut at = 0;
        loop {
            let httparse::Status::Complete((line, size)) = httparse::parse_chunk_size(&bytes[at..]).ok()?
            else {
                return Some(None);
            };
            at += line;
            if size == 0 {
                let mut trailers = [httparse::EMPTY_HEADER; 128];
                return match httparse::parse_headers(&bytes[at..], &mut trailers).ok()? {
                    httparse::Status::Complete((length, _)) => Some(Some(at + length)),
                    httparse::Status::Partial => Some(None),
                };
            }
            let end = usize::try_from(size).ok()?.checked_add(at)?;
            match bytes.get(end..end + 2) {
                Some(b"\r\n") => at = end + 2,
                Some(_) => return None,
                None => return Some(None),
            }
        }
    }

    /// Guarantee F-2: for any bytes, the result does not depend on how they are split, the validator keeps no more of
    /// them than a head may be long, and the parser reads what is accepted as the same requests.
    #[test]
    fn any_bytes() {
        bramah_fuzz::fuzz!("http1", |bytes| {
            let mut validator = Validator::new(1_000);
            let verdict = bramah_fuzz::within_bytes(4_096, || validator.feed(bytes));
            let mut careful = Validator::new(1_000);
            assert_eq!(bytes.iter().try_for_each(|byte| careful.feed(&[*byte])), verdict);
            if let (Ok(()), Some(whole)) = (verdict, by_the_parser(bytes)) {
                assert_eq!(validator.request, whole);
            }
        });
    }

    proptest! {
        /// Guarantee F-2: the result does not depend on how the bytes are split into packets.
        #[test]
        fn packets_dont_matter(pieces in prop::collection::vec(0..PIECES.len(), 0..30), cuts in prop::collection::vec(1..9_usize, 1..20)) {
            let text: String = pieces.iter().map(|piece| PIECES[*piece]).collect();
            let whole = verdict(&text);
            let mut validator = Validator::new(1_000);
            let mut rest = text.as_bytes();
            let mut parts = Ok(());
            for cut in cuts.iter().cycle() {
                if rest.is_empty() || parts.is_err() {
                    break;
                }
                let (part, after) = rest.split_at(rest.len().min(*cut));
                parts = validator.feed(part);
                rest = after;
            }
            prop_assert_eq!(whole, parts);
        }
    }
}
