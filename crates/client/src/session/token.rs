//! The token that identifies the client. It is sent with each call and stream (guarantee A-2).

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use bramah_wire::limits::MAX_TOKEN_BYTES;
use tonic::Request;
use tonic::metadata::MetadataValue;

/// Where the token comes from.
#[derive(Clone, Default)]
pub(crate) enum Token {
    /// No token.
    #[default]
    Anonymous,
    Given(Arc<str>),
    /// The file is read for each connection, so that the token can be renewed.
    File(Arc<PathBuf>),
}

impl fmt::Debug for Token {
    /// Leaves the token itself out.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous => formatter.write_str("Anonymous"),
            Self::Given(_) => formatter.write_str("Given(..)"),
            Self::File(path) => formatter.debug_tuple("File").field(path).finish(),
        }
    }
}

impl Token {
    /// Adds the token to `message`.
    pub(crate) async fn sign<T>(&self, message: T) -> Result<Request<T>, String> {
        let mut request = Request::new(message);
        let token = match self {
            Self::Anonymous => return Ok(request),
            Self::Given(token) => token.to_string(),
            Self::File(path) => {
                let read = tokio::fs::read(path.as_ref()).await;
                text(&read.map_err(|error| format!("cannot read the token in {}: {error}", path.display()))?)
            }
        };
        let token = bare(&token);
        if token.starts_with("-----BEGIN") {
            return Err("this is a certificate or a key, not a token: use the TLS options for it".into());
        }
        if token.is_empty() || token.len() > MAX_TOKEN_BYTES {
            return Err(format!(
                "a token has 1 to {MAX_TOKEN_BYTES} bytes, but this one has {}",
                token.len()
            ));
        }
        let value = MetadataValue::try_from(format!("Bearer {token}"));
        let mut value =
            value.map_err(|_| "a token must contain only printable ASCII characters".to_owned())?;
        value.set_sensitive(true);
        request.metadata_mut().insert("authorization", value);
        Ok(request)
    }
}

/// A token without what people copy along with it: blanks, quotes, and the words before it in a header.
fn bare(text: &str) -> &str {
    let mut token = text;
    for word in ["authorization:", "bearer ", ""] {
        token = token.trim_matches(|char: char| char.is_whitespace() || matches!(char, '"' | '\''));
        if token.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word)) {
            token = &token[word.len()..];
        }
    }
    token
}

/// Decodes a token file. A token has only ASCII characters, but some editors and shells write a byte order mark
/// first, or write UTF-16, which adds a zero byte to each character.
fn text(file: &[u8]) -> String {
    let is_mark = |byte: &u8| matches!(byte, 0 | 0xbb | 0xbf | 0xef | 0xfe | 0xff);
    let text: Vec<u8> = file.iter().copied().filter(|byte| !is_mark(byte)).collect();
    String::from_utf8_lossy(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_as_any_editor_saves_it() {
        let marked = "\u{feff}AQx-_\r\n";
        let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for file in [&b"AQx-_\n"[..], marked.as_bytes(), &little, &big] {
            assert_eq!(text(file).trim(), "AQx-_", "{file:?}");
        }
        assert!(!text(b"caf\xe9").is_ascii());
    }

    #[tokio::test]
    async fn a_certificate_is_no_token() {
        let error =
            Token::Given("-----BEGIN CERTIFICATE-----\n".into()).sign(()).await.expect_err("no token");
        assert!(error.contains("a certificate or a key"), "{error}");
    }

    #[test]
    fn a_token_is_taken_out_of_quotes_and_headers() {
        for text in ["AQ-x", "\"AQ-x\"\n", "'Bearer AQ-x'", "Authorization: bearer \"AQ-x\""] {
            assert_eq!(bare(text), "AQ-x");
        }
    }

    #[test]
    fn a_token_is_not_shown() {
        assert_eq!(format!("{:?}", Token::Given("secret".into())), "Given(..)");
    }
}
