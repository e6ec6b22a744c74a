//! Trace contexts, as defined by the W3C Trace Context recommendation.

use std::fmt;
use std::str::FromStr;

/// The length of `traceparent` in version 00.
const TEXT_BYTES: usize = 55;

/// The bit of the flags that asks for the spans of the trace to be recorded.
const SAMPLED: u8 = 1;

/// A call's trace context: the trace, the calling span, and whether the trace is sampled. Its text form is
/// the value of the `traceparent` header, such as `00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TraceContext {
    trace: [u8; 16],
    span: [u8; 8],
    flags: u8,
}

/// The error for a string that is not a valid `traceparent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "it is not a W3C Trace Context `traceparent`, such as 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct InvalidTraceContext;

impl TraceContext {
    /// The context of a span; `None` if the trace or the span is 0, which stands for none.
    #[must_use]
    pub fn new(trace: [u8; 16], span: [u8; 8], is_sampled: bool) -> Option<Self> {
        let flags = if is_sampled { SAMPLED } else { 0 };
        (trace != [0; 16] && span != [0; 8]).then_some(Self { trace, span, flags })
    }

    /// The trace ID.
    #[must_use]
    pub fn trace(&self) -> [u8; 16] {
        self.trace
    }

    /// The span ID.
    #[must_use]
    pub fn span(&self) -> [u8; 8] {
        self.span
    }

    /// Whether the spans of the trace are recorded.
    #[must_use]
    pub fn is_sampled(&self) -> bool {
        self.flags & SAMPLED != 0
    }

    /// The same trace at another span.
    #[must_use]
    pub fn at_span(self, span: [u8; 8]) -> Self {
        Self { span, ..self }
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let trace = u128::from_be_bytes(self.trace);
        let span = u64::from_be_bytes(self.span);
        write!(formatter, "00-{trace:032x}-{span:016x}-{:02x}", self.flags)
    }
}

impl FromStr for TraceContext {
    type Err = InvalidTraceContext;

    /// A later version may have more fields after these.
    fn from_str(text: &str) -> Result<Self, InvalidTraceContext> {
        let bytes = text.as_bytes();
        let (known, rest) = bytes.split_at_checked(TEXT_BYTES).ok_or(InvalidTraceContext)?;
        let version: [u8; 1] = hex(&known[..2])?;
        let good_end = rest.is_empty() || (version != [0] && rest[0] == b'-');
        if version == [0xff] || !good_end || [known[2], known[35], known[52]] != *b"---" {
            return Err(InvalidTraceContext);
        }
        let [flags] = hex(&known[53..])?;
        let context = Self { trace: hex(&known[3..35])?, span: hex(&known[36..52])?, flags };
        let is_valid = context.trace != [0; 16] && context.span != [0; 8];
        is_valid.then_some(context).ok_or(InvalidTraceContext)
    }
}

/// Decodes lower-case digits; the recommendation allows no others.
fn hex<const N: usize>(digits: &[u8]) -> Result<[u8; N], InvalidTraceContext> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Ok(byte - b'0'),
        b'a'..=b'f' => Ok(byte - b'a' + 10),
        _ => Err(InvalidTraceContext),
    };
    let mut decoded = [0; N];
    for (byte, pair) in decoded.iter_mut().zip(digits.chunks_exact(2)) {
        *byte = digit(pair[0])? << 4 | digit(pair[1])?;
    }
    Ok(decoded)
}

#[cfg(test)]
mod tests {
    use bramah_fuzz::fuzz;

    use super::*;

    const TEXT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn the_header_is_read_as_it_is_written() {
        let context: TraceContext = TEXT.parse().expect("it is valid");
        assert_eq!(context.to_string(), TEXT);
        assert_eq!((context.trace()[0], context.span()[1], context.is_sampled()), (0x4b, 0xf0, true));
        assert_eq!(TraceContext::new(context.trace(), context.span(), true), Some(context));
        assert!(!TEXT.replace("-01", "-00").parse::<TraceContext>().expect("it is valid").is_sampled());
        let later = format!("cc{}-more", &TEXT[2..]);
        assert_eq!(later.parse::<TraceContext>(), Ok(context), "a later version may add fields");
    }

    #[test]
    fn what_the_recommendation_forbids_is_refused() {
        let none = "00-00000000000000000000000000000000-00f067aa0ba902b7-01";
        let no_span = "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01";
        let (more, future) = (format!("{TEXT}-more"), TEXT.replacen("00", "ff", 1));
        for text in ["", "00", none, no_span, &more, &future, &TEXT.to_uppercase(), &TEXT.replace('-', "_")] {
            assert_eq!(text.parse::<TraceContext>(), Err(InvalidTraceContext), "{text:?}");
        }
    }

    #[test]
    fn any_text() {
        fuzz!("traceparent", |bytes| {
            let Ok(text) = std::str::from_utf8(bytes) else { return };
            if let Ok(context) = text.parse::<TraceContext>() {
                assert_eq!(context.to_string().parse::<TraceContext>(), Ok(context));
                assert!(!text.starts_with("00") || context.to_string() == text);
            }
        });
    }
}
