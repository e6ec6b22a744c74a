//! Durations as Go writes them, such as `1m30.5s`.

use std::time::Duration;

pub fn parse(text: &str) -> Option<Duration> {
    let is_numeric = |letter: char| letter.is_ascii_digit() || letter == '.';
    let mut rest = if text == "0" { "0s" } else { text.strip_prefix('+').unwrap_or(text) };
    let mut nanos = 0.0;
    loop {
        let (number, after) = rest.split_at(rest.find(|letter| !is_numeric(letter))?);
        let (unit, after) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        let unit = match unit {
            "ns" => 1.0,
            "us" | "µs" | "μs" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3_600e9,
            _ => return None,
        };
        (rest, nanos) = (after, nanos + number.parse::<f64>().ok()? * unit);
        if rest.is_empty() {
            return (nanos < i64::MAX as f64).then(|| Duration::from_nanos(nanos.round() as u64));
        }
    }
}

pub fn format(duration: Duration) -> String {
    let minutes = duration.as_secs() / 60;
    let seconds = (duration - Duration::from_secs(minutes * 60)).as_secs_f64();
    match minutes {
        0 if 0.0 < seconds && seconds < 1.0 => format!("{duration:?}"),
        0 => format!("{seconds}s"),
        1..60 => format!("{minutes}m{seconds}s"),
        _ => format!("{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_it_writes_and_needs_a_unit() {
        for text in ["0s", "250ms", "10s", "1m30.5s", "24h0m0s"] {
            assert_eq!(parse(text).map(format).as_deref(), Some(text));
        }
        assert_eq!(["", "5", "s", "1d", "-1s", "1 s", "9999999999h"].map(parse), [None; 7]);
    }
}
