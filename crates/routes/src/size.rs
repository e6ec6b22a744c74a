//! Sizes in bytes, as people write them in route tables, flags and settings.

/// Parses a size such as `65536`, `64KiB`, `1.5GiB` or `10 MB`. `None` unless it is a whole number of bytes.
pub fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim();
    let number = text.trim_end_matches(char::is_alphabetic);
    let factor: u128 = match &*text[number.len()..].to_ascii_lowercase() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "kib" | "ki" => 1 << 10,
        "mib" | "mi" => 1 << 20,
        "gib" | "gi" => 1 << 30,
        // Some programs mean 64,000,000 bytes by 64M, and others 64MiB.
        _ => return None,
    };
    let number = number.trim_end();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if !fraction.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    // Floating point would make 1.1MB a little more than 1,100,000 bytes.
    let scaled = format!("{whole}{fraction}").parse::<u128>().ok()?.checked_mul(factor)?;
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    u64::try_from(scaled / scale).ok().filter(|_| scaled.is_multiple_of(scale))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_a_whole_number_of_bytes() {
        let sizes = [
            ("0", 0),
            (" 64 mib ", 64 << 20),
            (".5Ki", 512),
            ("2.kB", 2_000),
            ("+1b", 1),
            ("18446744073709551615", u64::MAX),
        ];
        for (text, bytes) in sizes {
            assert_eq!(parse_size(text), Some(bytes), "{text}");
        }
        for wrong in [
            "",
            ".",
            "MiB",
            "1.5",
            "0.1KiB",
            "64M",
            "1,5GiB",
            "-1",
            ".+5kB",
            "1.2.3kB",
            "1e9",
            "1 1",
            "17179869184GiB",
        ] {
            assert_eq!(parse_size(wrong), None, "{wrong}");
        }
    }
}
