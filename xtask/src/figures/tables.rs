//! Fills in the tables of a page that follow a marker. A row whose first cell is `` `KEY` `` ends with etcd's figure, Bramah's, and the ratio.

use anyhow::{Context, Result};
use serde_json::Value;

use super::measurement::Measurement;

const MARKER: &str = "<!-- figures -->";

pub(super) fn filled(page: &str, data: &Value) -> Result<String> {
    let mut text = String::new();
    let mut is_marked = false;
    for line in page.lines() {
        is_marked = line == MARKER || (is_marked && (line.is_empty() || line.starts_with('|')));
        let key = line.strip_prefix("| `").and_then(|rest| rest.split_once("` |")).filter(|_| is_marked);
        match (key, line.rsplitn(5, '|').nth(4)) {
            (Some((key, _)), Some(first_cells)) => {
                let measured =
                    Measurement::of_json(&data[key]).with_context(|| format!("{key} was not measured"))?;
                let [etcd, bramah] = measured.texts();
                text += &format!("{first_cells}| {etcd} | {bramah} | {} |\n", measured.ratio());
            }
            _ => text += &format!("{line}\n"),
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_rows_with_a_key_in_a_marked_table_are_filled() {
        let data = json!({ "a": Measurement::PerSecond([100.0, 2_000.0]).to_json() });
        let page =
            |row: &str| format!("{MARKER}\n\n{row}\n| other | x | 1 | 2 | 3 |\ntext\n| `a` | x | | | |\n");
        assert_eq!(
            filled(&page("| `a` | x | 1 | | |"), &data).unwrap(),
            page("| `a` | x | 100/s | 2,000/s | 20 |")
        );
        assert!(filled(&page("| `b` | x | | | |"), &data).is_err());
    }
}
