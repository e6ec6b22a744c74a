//! Times of day, and moments in the history of a cell.

use std::time::{SystemTime, UNIX_EPOCH};

use bramah_server::backup::Until;
use chrono::{DateTime, NaiveDateTime};

use super::amount::duration;
use super::{bare, shortened};

/// The forms of a time without its zone, once its blanks are gone. The last is that in the names of backups.
const FORMS: [&str; 3] = ["%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%dT%H:%M", "%Y%m%dT%H%M%S"];

/// Whether a time counts back from now.
pub fn is_relative(text: &str) -> bool {
    bare(text).to_uppercase().ends_with("AGO")
}

/// A time with its zone, or a duration and `ago`, in milliseconds since 1970. A time without a zone is refused, because
/// a wrong guess would restore the wrong hour.
pub fn time(text: &str) -> Result<u64, String> {
    let text = bare(text);
    let upper = text.to_uppercase();
    if let Some(ago) = upper.strip_suffix("AGO") {
        let then = SystemTime::now().checked_sub(duration(&ago.to_lowercase())?);
        return Ok(then
            .and_then(|then| then.duration_since(UNIX_EPOCH).ok())
            .map_or(0, |since| since.as_millis() as u64));
    }
    let words: Vec<&str> = upper.split_whitespace().collect();
    let joined = match &words[..] {
        [date, rest @ ..] if !date.contains('T') => format!("{date}T{}", rest.concat()),
        _ => words.concat(),
    };
    let joined = ["UTC", "GMT"]
        .iter()
        .find_map(|zone| joined.strip_suffix(zone))
        .map_or(joined.clone(), |it| format!("{it}Z"));
    let shown = shortened(text);
    match FORMS.iter().find_map(|form| DateTime::parse_from_str(&joined, &format!("{form}%#z")).ok()) {
        Some(time) => time.timestamp_millis().try_into().map_err(|_| format!("{shown:?} is before 1970")),
        None if FORMS.iter().any(|form| NaiveDateTime::parse_from_str(&joined, form).is_ok()) => {
            Err(format!("{shown:?} has no time zone; add Z for UTC, or an offset such as +01:00"))
        }
        None => Err(format!(
            "{shown:?} is not a time; write 2026-12-22T10:00:00Z, or a duration such as '15m ago'"
        )),
    }
}

/// A [`time`], `revision:N`, `etcd:N` or `entry:N`.
pub fn moment(text: &str) -> Result<Until, String> {
    let text = bare(text);
    let shown = shortened(text);
    let number = |digits: &str| {
        let digits = digits.trim().replace([',', '_'], "");
        digits
            .parse::<i64>()
            .ok()
            .filter(|number| *number >= 0)
            .ok_or_else(|| format!("{shown:?} lacks a whole number"))
    };
    match text.to_lowercase().split_once([':', '=', ' ']) {
        Some(("revision", digits)) => Ok(Until::Revision(number(digits)?.unsigned_abs())),
        Some(("etcd", digits)) => Ok(Until::KeyspaceRevision(number(digits)?)),
        Some(("entry", digits)) => Ok(Until::Entry(number(digits)?.unsigned_abs())),
        _ if number(text).is_ok() => Err(format!(
            "write etcd:{shown} for a keyspace revision, or revision:{shown} for a tree revision"
        )),
        _ => time(text).map(Until::Time),
    }
}

/// The id of a history.
pub fn history(text: &str) -> Result<u64, String> {
    let text = bare(text);
    let id = u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16 && !text.starts_with('+'));
    id.ok_or_else(|| format!("{:?} is not a history ID; `bramah backup list` shows them", shortened(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEN_MS: u64 = 1_797_933_600_000;

    #[test]
    fn times_are_read_as_people_and_programs_write_them() {
        for text in [
            "2026-12-22T10:00:00Z",
            "2026-12-22t10:00z",
            " \"2026-12-22 10:00:00 UTC\" ",
            "2026-12-22 10:00:00.000 utc",
            "2026-12-22T11:00:00+01:00",
            "2026-12-22 05:00:00 -0500",
            "20261222T100000Z",
        ] {
            assert_eq!(moment(text), Ok(Until::Time(TEN_MS)), "{text}");
        }
        assert_eq!(time("2026-12-22T10:00:00.25Z"), Ok(TEN_MS + 250));
        assert!(time("15m ago").unwrap() < time("1 min AGO").unwrap());
    }

    #[test]
    fn revisions_say_what_they_are_of() {
        assert_eq!(moment("etcd:4,711"), Ok(Until::KeyspaceRevision(4_711)));
        assert_eq!(moment("Revision 88"), Ok(Until::Revision(88)));
        assert_eq!(moment("entry:9"), Ok(Until::Entry(9)));
    }

    #[test]
    fn what_could_mean_two_things_is_refused() {
        for (text, why) in [
            ("2026-12-22 10:00:00", "no time zone"),
            ("4711", "etcd:4711"),
            ("2026-12-22", "not a time"),
            ("2026-02-30T10:00:00Z", "not a time"),
            ("2026-12-22 10:00 CET", "not a time"),
            ("etcd:-1", "whole number"),
            ("", "not a time"),
        ] {
            assert!(moment(text).is_err_and(|error| error.contains(why)), "{text}: {:?}", moment(text));
        }
    }
}
