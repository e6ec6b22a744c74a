//! Fills in the numbers that a page quotes from the report of a benchmark.
//!
//! Such a number follows a marker, as in `<!--=bulk/after_load/p99_ms-->12`. The marker names a run in the data file, and a JSON
//! pointer into its report.

use anyhow::{Context, Result};
use serde_json::Value;

use super::measurement::rounded;

const BEGIN: &str = "<!--=";
const END: &str = "-->";

/// The pointers into the report of a run.
pub(super) fn pointers<'a>(page: &'a str, run: &str) -> impl Iterator<Item = &'a str> {
    let names = page.split(BEGIN).skip(1).filter_map(|rest| rest.split(END).next());
    names.filter_map(move |name| name.strip_prefix(run)).filter(|pointer| pointer.starts_with('/'))
}

pub(super) fn filled(page: &str, data: &Value) -> Result<String> {
    let mut parts = page.split(BEGIN);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once(END).context("a marker has no end")?;
        let (run, pointer) = name.split_at(name.find('/').unwrap_or(0));
        let value =
            data[run]["quoted"][pointer].as_f64().with_context(|| format!("{name} was not measured"))?;
        let old = rest.split(|it| !matches!(it, '0'..='9' | ',' | '.')).next().unwrap_or_default();
        text.extend([BEGIN, name, END, &written(value), &rest[old.trim_end_matches([',', '.']).len()..]]);
    }
    Ok(text)
}

fn written(value: f64) -> String {
    let scale = if value < 2.0 { 100.0 } else { 10.0 };
    if value < 10.0 { ((value * scale).round() / scale).to_string() } else { rounded(value) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_number_after_a_marker_is_replaced() {
        let data = json!({ "a": { "quoted": { "/b/c": 12_345, "/d": 0.456 } } });
        let page = |one, other| format!("1 or <!--=a/b/c-->{one}, and <!--=a/d-->{other}. 2");
        assert_eq!(filled(&page("1.5", ""), &data).unwrap(), page("12,300", "0.46"));
        assert_eq!(Vec::from_iter(pointers(&(page("", "") + "<!--=ab/e-->"), "a")), ["/b/c", "/d"]);
        assert!(filled("<!--=a/e-->1", &data).is_err());
    }
}
