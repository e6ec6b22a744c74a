//! Whether the clock of this machine is synchronised, and how far it is from those of the other members. A
//! cell only needs it for the expiry of tokens.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use super::finding::{Finding, time};

/// From this difference on, tokens expire noticeably early or late.
const MOST_APART: Duration = Duration::from_secs(1);

const ANSWER_LIMIT: Duration = Duration::from_secs(1);

/// While this file exists, systemd-timesyncd has synchronised the clock.
const TIMESYNCD: &str = "/run/systemd/timesync/synchronized";

/// Whether the kernel regards the clock as synchronised. `None`: there is nobody to ask, as in a container.
pub(super) async fn is_synchronised() -> Option<bool> {
    if Path::new(TIMESYNCD).exists() {
        return Some(true);
    }
    let mut command = Command::new("timedatectl");
    command.args(["show", "--property=NTPSynchronized", "--value"]);
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(ANSWER_LIMIT, command.output()).await.ok()?.ok()?;
    match output.stdout.trim_ascii() {
        b"yes" => Some(true),
        b"no" => Some(false),
        _ => None,
    }
}

/// `furthest` is the largest difference from another member, and its number.
pub(super) fn finding(synchronised: Option<bool>, furthest: Option<(Duration, u64)>) -> Finding {
    let check = "clock";
    let service = match synchronised {
        Some(true) => "synchronised",
        Some(false) => "not synchronised",
        None => "cannot determine whether it is synchronised",
    };
    let advice = "run a time service such as chrony on each machine: token expiry depends on this clock";
    let Some((apart, replica)) = furthest else {
        return match synchronised {
            Some(true) => Finding::pass(check, service),
            _ => Finding::warn(check, service, advice),
        };
    };
    let found = format!("{service}; at most {} from those of the other members", time(apart));
    if apart >= MOST_APART {
        let found = format!("{service}; {} from that of replica {replica}", time(apart));
        return Finding::warn(check, found, advice);
    }
    match synchronised {
        Some(false) => Finding::warn(check, found, advice),
        _ => Finding::pass(check, found),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict::{Pass, Warn};
    use super::*;

    #[test]
    fn a_clock_is_judged_by_the_service_and_by_the_others() {
        let near = Some((Duration::from_millis(3), 2));
        let far = Some((Duration::from_secs(7), 2));
        for (synchronised, furthest, verdict) in [
            (Some(true), None, Pass),
            (Some(true), near, Pass),
            (Some(true), far, Warn),
            (Some(false), near, Warn),
            (None, near, Pass),
            (None, None, Warn),
        ] {
            assert_eq!(finding(synchronised, furthest).verdict, verdict, "{synchronised:?}, {furthest:?}");
        }
        assert!(finding(None, far).found.ends_with("7.0 s from that of replica 2"));
    }
}
