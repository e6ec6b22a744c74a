//! Messages that commands of several groups print.

use std::time::Duration;

use bramah_client::Error;

use crate::output::{Exit, Failure};

/// The failure when no replica has answered.
pub(crate) fn nobody<T>(addresses: &[String], replies: &[(String, Result<T, Error>)]) -> Failure {
    let error = replies.iter().find_map(|(_, reply)| reply.as_ref().err());
    let reason = error.map(|error| format!(" ({error})"));
    let next = match error {
        // The TLS handshake fails with this error, too.
        Some(Error::Unauthenticated { .. }) => {
            "for TLS, use https:// and --ca-file; give credentials with --cert-file or --token-file"
        }
        _ => "start one with `bramah dev`, or give the addresses of the cell with --addresses",
    };
    Failure {
        exit: Exit::Unavailable,
        code: "unavailable".into(),
        message: format!("no replica answers at {}{}", addresses.join(", "), reason.unwrap_or_default()),
        next: Some(next.into()),
    }
}

/// What a new history does about locks. `None` if they do not wait.
pub(crate) fn lock_wait(chosen: Option<Duration>) -> Option<String> {
    let of_tree = Duration::from_secs(600);
    Some(match chosen {
        None => "grants no locks for two minutes".to_owned(),
        Some(Duration::ZERO) => return None,
        Some(delay) if delay <= of_tree => format!("grants no locks for {delay:?}"),
        Some(delay) => format!("grants no locks for {of_tree:?}, and none to clients of etcd for {delay:?}"),
    })
}
