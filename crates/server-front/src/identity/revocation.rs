//! Revoked tokens. A file of the cell lists them, so a revocation reaches every replica and survives everything that
//! the data survives.
//!
//! Each line is the id of a token and, if it expires, the time of that in seconds since 1970. A line `generation N NAME`
//! revokes all tokens of a principal below that generation. Comments, line ends and encodings are as in the files of ACLs.

use std::fmt;
use std::str::FromStr;

use bramah_machine::{MAX_CONTENTS_BYTES, text_lines};
use sha2::{Digest, Sha256};

use super::principals::{Claims, TokenError, decode};

/// The file that lists revoked tokens. Anyone who may write files in `/acl` controls permissions, and may also revoke
/// tokens.
pub const REVOKED_TOKENS: &str = "/acl/revoked-tokens";

/// Identifies a token without revealing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TokenId(pub(crate) [u8; 16]);

impl fmt::Display for TokenId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(formatter, "{byte:02x}"))
    }
}

impl FromStr for TokenId {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let wrong = || TokenError::Malformed("a token id has 32 hexadecimal digits");
        if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(wrong());
        }
        let number = u128::from_str_radix(text, 16).map_err(|_| wrong())?;
        Ok(Self(number.to_be_bytes()))
    }
}

/// The unverified claims of a token. Only a replica can tell whether the token is genuine.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenInfo {
    /// The token ID, which is used to revoke it.
    pub id: TokenId,
    /// The principal.
    pub principal: String,
    /// When the token expires, in seconds since 1970, or `None` if it never does.
    pub expires: Option<u64>,
    /// Above 0 for a token that replaces those which were revoked by the name of its principal.
    pub generation: u64,
}

impl TokenInfo {
    /// Decodes a token without verifying it.
    ///
    /// # Errors
    /// If the token is damaged.
    pub fn of(token: &str) -> Result<Self, TokenError> {
        let bytes = decode(token.trim())?;
        let Claims { expires, generation, name } = Claims::of(&bytes)?;
        let hash = Sha256::digest(&bytes);
        let mut id = [0; 16];
        id.copy_from_slice(&hash[..16]);
        Ok(Self {
            id: TokenId(id),
            principal: String::from_utf8_lossy(name).into_owned(),
            generation,
            expires: Some(expires).filter(|expires| *expires != 0),
        })
    }
}

/// Returns the contents of [`REVOKED_TOKENS`] with this token added. `expires` is the token's own expiry time, and `comment`
/// is a human-readable note.
///
/// Tokens that have expired by `now` (in seconds since 1970) are removed only if the file would be too large, the oldest
/// first. A clock that is ahead would otherwise make them valid again.
pub fn revoke(
    file: impl AsRef<[u8]>,
    token: TokenId,
    expires: Option<u64>,
    comment: &str,
    now: u64,
) -> String {
    let mut lines = text_lines(file.as_ref());
    lines.retain(|line| parse(line).is_none_or(|(id, _)| id != token));
    let expiry = |(at, line): (usize, &String)| Some((parse(line)?.1.filter(|expires| *expires <= now)?, at));
    let mut expired: Vec<(u64, usize)> = lines.iter().enumerate().filter_map(expiry).collect();
    expired.sort_unstable();
    let expires = expires.map(|expires| format!(" {expires}")).unwrap_or_default();
    lines.push(format!("{token}{expires} # {}", comment.replace(char::is_control, " ")));
    lines.iter_mut().for_each(|line| line.push('\n'));
    let mut bytes: usize = lines.iter().map(String::len).sum();
    for (_, at) in expired {
        if bytes > MAX_CONTENTS_BYTES {
            bytes -= std::mem::take(&mut lines[at]).len();
        }
    }
    lines.concat()
}

fn parse(line: &str) -> Option<(TokenId, Option<u64>)> {
    let mut words = line.split_whitespace();
    let id = words.next()?.parse().ok()?;
    Some((id, words.next().and_then(|expires| expires.parse().ok())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::principals::TokenKey;

    fn info(name: &str, expires: Option<u64>) -> TokenInfo {
        let token = TokenKey::new(&[1; 32]).and_then(|key| key.create(name, expires)).expect("a token");
        TokenInfo::of(&token).expect("a token")
    }

    #[test]
    fn a_token_tells_its_id_and_its_end() {
        let (ann, ben) = (info("ann", Some(5_000)), info("ben", None));
        assert_eq!((ann.principal.as_str(), ann.expires, ben.expires), ("ann", Some(5_000), None));
        assert_ne!(ann.id, ben.id);
        assert_eq!(ann.id.to_string().parse(), Ok(ann.id));
        assert!("+0000000000000000000000000000000".parse::<TokenId>().is_err());
        assert!(TokenInfo::of("ann").is_err());
    }

    /// Guarantee A-7: the clock may be ahead, so an expired token leaves the list only to make room.
    #[test]
    fn expired_tokens_leave_the_list() {
        let (ann, ben) = (info("ann", Some(5_000)), info("ben", None));
        let file = revoke("# kept\n", ann.id, ann.expires, "ann\nlost it", 1_000);
        assert_eq!(file, format!("# kept\n{} 5000 # ann lost it\n", ann.id));
        let longer = revoke(revoke(&file, ben.id, None, "ben", 9_000), ben.id, None, "ben", 9_000);
        assert_eq!(longer, format!("{file}{} # ben\n", ben.id));

        let older = format!("{} 4000 # has expired before ann's\n", TokenId([1; 16]));
        let padding = "#".repeat(MAX_CONTENTS_BYTES - file.len() - older.len() - 1) + "\n";
        let full = revoke(format!("{file}{older}{padding}"), ben.id, None, "ben", 9_000);
        assert!(full == format!("{file}{padding}{} # ben\n", ben.id));
    }

    /// Guarantee A-7: whichever editor wrote the list, no token in it is lost when another one is added.
    #[test]
    fn a_list_is_read_however_it_was_written() {
        let (ann, ben) = (info("ann", None), info("ben", None));
        let text = format!("\u{feff}{} # ann\r\n", ann.id);
        let utf_16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for list in [text.into_bytes(), utf_16] {
            let longer = revoke(&list, ben.id, None, "ben", 0);
            assert_eq!(longer, format!("{} # ann\n{} # ben\n", ann.id, ben.id));
        }
    }
}
