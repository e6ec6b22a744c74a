//! Numbers, durations, sizes, and words from a short list.

use std::time::Duration;

use bramah_proxy::routes::internal::parse_size;

use super::bare;

/// A whole number from 1.
pub fn number(text: &str) -> Result<u64, String> {
    match bare(text).parse::<u64>() {
        Ok(number) if number > 0 => Ok(number),
        _ => Err(format!("{text:?} is not a positive integer")),
    }
}

/// `true` or `false`.
pub fn switch(text: &str) -> Result<bool, String> {
    match bare(text).to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err(format!("{text:?} is neither true nor false")),
    }
}

/// One of these words.
pub fn choice(text: &str, words: &[&'static str]) -> Result<&'static str, String> {
    let found = words.iter().find(|word| word.eq_ignore_ascii_case(bare(text)));
    found.copied().ok_or_else(|| format!("{text:?} is not one of {}", words.join(", ")))
}

/// A year. A longer duration is a mistake, and times so far ahead overflow clocks.
const LONGEST_DURATION: Duration = Duration::from_secs(365 * 24 * 3600);

/// Numbers with units, such as `50ms`, `1.5s` or `1h 30m`; at most a year.
pub fn duration(text: &str) -> Result<Duration, String> {
    let wrong = || format!("{text:?} is not a duration; write a number and a unit, such as 50ms, 2s or 1m");
    let mut rest = bare(text);
    // 0 needs no unit.
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    let mut length = Duration::ZERO;
    loop {
        let (number, unit, after) = split_unit(rest).ok_or_else(wrong)?;
        let seconds = number * unit_seconds(unit).ok_or_else(wrong)?;
        let part = Duration::try_from_secs_f64(seconds).map_err(|_| wrong())?;
        length = length
            .checked_add(part)
            .filter(|length| *length <= LONGEST_DURATION)
            .ok_or_else(|| format!("{text:?} is longer than a year; the maximum is 8760h"))?;
        if after.is_empty() {
            return Ok(length);
        }
        rest = after;
    }
}

fn unit_seconds(unit: &str) -> Option<f64> {
    Some(match unit.to_lowercase().as_str() {
        "us" | "µs" | "μs" => 1e-6,
        "ms" => 1e-3,
        "s" | "sec" | "secs" | "second" | "seconds" => 1.0,
        "m" | "min" | "mins" | "minute" | "minutes" => 60.0,
        "h" | "hour" | "hours" => 3_600.0,
        "d" | "day" | "days" => 86_400.0,
        _ => return None,
    })
}

/// A duration in seconds, with or without a unit.
pub fn seconds(text: &str) -> Result<f64, String> {
    bare(text).parse().or_else(|_| duration(text).map(|length| length.as_secs_f64()))
}

/// A number of bytes: `65536`, `64KiB`, `1.5GiB`, `10MB`.
pub fn bytes(text: &str) -> Result<u64, String> {
    parse_size(bare(text))
        .ok_or_else(|| format!("{text:?} is not a number of bytes; write 65536, 64KiB or 64MiB"))
}

/// Splits off a number and its unit.
fn split_unit(text: &str) -> Option<(f64, &str, &str)> {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let number = text[..end].parse().ok()?;
    let unit = text[end..].trim_start();
    let end = unit.find(|c: char| !c.is_alphabetic()).unwrap_or(unit.len());
    Some((number, &unit[..end], unit[end..].trim_start()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_a_unit() {
        for (text, milliseconds) in [
            ("50ms", 50),
            ("1.5s", 1_500),
            ("2m", 120_000),
            ("0", 0),
            ("5 Minutes", 300_000),
            ("10S", 10_000),
            ("\"2s\"", 2_000),
            ("1h30m", 5_400_000),
            ("1m 1\u{a0}s", 61_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
        for wrong in
            ["50", "", "ms", "-1s", "1 year", "1m30", "1,5s", "99999999999999999999999h", "300d 100d"]
        {
            assert!(duration(wrong).is_err(), "{wrong:?} was taken");
        }
        assert_eq!((seconds("0.5"), seconds("1m")), (Ok(0.5), Ok(60.0)));
    }

    #[test]
    fn bytes_are_whole() {
        for (text, expected) in [
            ("65536", 65_536),
            ("64MiB", 64 << 20),
            ("1.5KiB", 1_536),
            ("64 mib", 64 << 20),
            ("1Gi", 1 << 30),
        ] {
            assert_eq!(bytes(text), Ok(expected), "{text}");
        }
        for wrong in ["", "1.5", "64M", "MiB", "1e9", "1KiB 1B"] {
            assert!(bytes(wrong).is_err(), "{wrong:?} was taken");
        }
    }

    #[test]
    fn words_have_any_case() {
        for (text, expected) in [("True", true), ("yes", true), ("1", true), ("OFF", false), ("'no'", false)]
        {
            assert_eq!(switch(text), Ok(expected), "{text}");
        }
        assert!(switch("ja").is_err());
        assert_eq!(choice("JSON", &["text", "json"]), Ok("json"));
        assert!(choice("xml", &["text", "json"]).is_err_and(|error| error.contains("not one of text, json")));
    }
}
