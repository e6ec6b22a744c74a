//! Times as text, in UTC (RFC 3339).

use chrono::{DateTime, SecondsFormat};

/// The time that is this many milliseconds after the beginning of 1970, such as `2026-01-31T09:05:00.250Z`.
pub(super) fn rfc_3339(unix_ms: u64) -> String {
    let time = DateTime::from_timestamp_millis(unix_ms.cast_signed()).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_calendar() {
        for (unix_ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (951_868_800_000, "2000-03-01T00:00:00.000Z"),
            (1_767_225_599_001, "2025-12-31T23:59:59.001Z"),
            (1_767_225_600_000, "2026-01-01T00:00:00.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(rfc_3339(unix_ms), text);
        }
    }
}
