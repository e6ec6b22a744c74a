//! Draws the README's comparison with etcd as pairs of bars.

use std::fmt::Write;

use serde_json::Value;

use super::measurement::Measurement;

const ROWS: [(&str, &str); 5] = [
    ("write_1", "writes, 1 client"),
    ("write_256", "writes, 256 clients"),
    ("read_256", "linearizable reads, 256 clients"),
    ("etcd_put", "puts by etcd's API, 256 clients"),
    ("failover", "outage after a leader crash"),
];

const LEFT: f64 = 235.0;
const LONGEST_BAR: f64 = 290.0;
const TOP: usize = 44;
const ROW_HEIGHT: usize = 50;

/// Each row has its own scale, because the rates differ by orders of magnitude.
pub(super) fn draw(data: &Value) -> String {
    let (height, method) = (TOP + ROWS.len() * ROW_HEIGHT + 24, &data[ROWS[0].0]["method"]);
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 800 {height}' font-family='system-ui,sans-serif' \
         font-size='13'>\n<rect width='800' height='{height}' fill='#fff'/>\n\
         <text x='8' y='26' font-size='17' font-weight='600'>Bramah beside etcd {}, with three replicas each</text>\n",
        method["etcd"].as_str().unwrap_or_default()
    );
    let rows = ROWS.iter().filter_map(|(key, title)| Some((title, Measurement::of_json(&data[key])?)));
    for (place, (title, measured)) in rows.enumerate() {
        let (top, [theirs, ours], [their_text, our_text]) =
            (TOP + place * ROW_HEIGHT, measured.values(), measured.texts());
        let direction = if matches!(measured, Measurement::PerSecond(_)) { "as many" } else { "shorter" };
        let _ = writeln!(
            svg,
            "<text x='8' y='{0}'>{title}</text><text x='792' y='{0}' text-anchor='end' font-weight='600'>{1} × {direction}</text>",
            top + 23,
            measured.ratio()
        );
        for (system, value, text, colour, y) in
            [("Bramah", ours, our_text, "#4a78b5", top), ("etcd", theirs, their_text, "#a8adb3", top + 19)]
        {
            let width = value / ours.max(theirs) * LONGEST_BAR;
            let _ = writeln!(
                svg,
                "<rect x='{LEFT}' y='{y}' width='{width:.1}' height='17' fill='{colour}'/><text x='{:.1}' y='{}'>{system}: {text}</text>",
                LEFT + width + 6.0,
                y + 13
            );
        }
    }
    let caption = format!(
        "Medians. The replicas and the load generator share {} cores and one disk. Each row has its own scale.",
        method["cores"]
    );
    let _ =
        writeln!(svg, "<text x='8' y='{}' font-size='12' fill='#555'>{caption}</text>\n</svg>", height - 10);
    svg
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bars_are_in_proportion_within_a_row() {
        let svg = draw(&json!({ "write_1": Measurement::PerSecond([1_000.0, 2_000.0]).to_json() }));
        for part in ["width='290.0'", "Bramah: 2,000/s", "width='145.0'", "etcd: 1,000/s", "2.0 × as many"] {
            assert!(svg.contains(part), "{part} is not in {svg}");
        }
    }
}
