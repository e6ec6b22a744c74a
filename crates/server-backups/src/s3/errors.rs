//! Shortens the errors of an object store. Its answers may repeat the keys of a request, and everybody can read the
//! status of a replica.

use std::error::Error;
use std::io;

/// How many characters of each part of an error are kept.
const MAX_CHARS: usize = 200;

/// How the client introduces the status and the body of an answer.
const ANSWERS: [&str; 2] = ["status code: ", "error response"];

/// The status, code and message of the store's answer, or else why there was none.
pub(super) fn failed(error: object_store::Error) -> io::Error {
    let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
    let cause = causes.last().map(ToString::to_string).unwrap_or_default();
    let parts = match ANSWERS.iter().find_map(|begin| cause.split_once(begin)) {
        Some((_, answer)) => {
            let element = |name: &str| Some(answer.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
            vec![answer.split(':').next(), element("Code"), element("Message")]
        }
        None => vec![Some(&*cause)],
    };
    let clean = |part: &str| -> String {
        part.trim().chars().take(MAX_CHARS).map(|char| if char.is_control() { ' ' } else { char }).collect()
    };
    let parts: Vec<String> = parts.into_iter().flatten().map(clean).filter(|part| !part.is_empty()).collect();
    let kind = match error {
        object_store::Error::NotFound { .. } => io::ErrorKind::NotFound,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, format!("the object store failed: {}", parts.join(": ")))
}

/// Whether the store has refused an upload because it has no checksum, as a bucket with Object Lock does.
pub(super) fn demands_checksum(error: &io::Error) -> bool {
    let text = error.to_string().to_ascii_lowercase();
    text.contains("content-md5") || text.contains("x-amz-checksum")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shortened(text: String) -> String {
        failed(object_store::Error::Generic { store: "S3", source: text.into() }).to_string()
    }

    #[test]
    fn only_status_code_and_message_are_kept() {
        let answer =
            |body: &str| shortened(format!("Server returned non-2xx status code: 403 Forbidden: {body}"));
        let body = "<Error><Code>Wrong</Code><Message>No\u{1b}way</Message><Token>SECRET</Token></Error>";
        assert_eq!(answer(body), "the object store failed: 403 Forbidden: Wrong: No way");
        assert_eq!(answer(&"<html>x".repeat(100_000)), "the object store failed: 403 Forbidden");
        assert!(shortened("x\n".repeat(100_000)).len() < 300);
    }
}
