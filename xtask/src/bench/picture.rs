//! Draws a comparison with etcd as pairs of bars.

use std::fmt::Write;

/// One measurement of both systems.
pub(super) struct Row {
    pub(super) key: &'static str,
    pub(super) unit: &'static str,
    pub(super) peer: f64,
    pub(super) ours: f64,
}

const LEFT: f64 = 215.0;
const LONGEST_BAR: f64 = 430.0;
const ROW_HEIGHT: usize = 50;

fn title(key: &str) -> &str {
    match key {
        "write_1" => "writes, 1 client",
        "write_256" => "writes, 256 clients",
        "read_256" => "linearizable reads, 256 clients",
        "etcd_put" => "puts by etcd's API, 256 clients",
        "failover" => "outage after a leader crash",
        other => other,
    }
}

/// Each row has its own scale, because the rates differ by orders of magnitude.
pub(super) fn draw(rows: &[Row], caption: &str) -> String {
    let height = rows.len() * ROW_HEIGHT + 40;
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 800 {height}' font-family='system-ui,sans-serif' \
         font-size='13'>\n<rect width='800' height='{height}' fill='#fff'/>\n"
    );
    for (place, row) in rows.iter().enumerate() {
        let top = 12 + place * ROW_HEIGHT;
        let _ = writeln!(svg, "<text x='8' y='{}'>{}</text>", top + 23, title(row.key));
        let bars = [("Bramah", row.ours, "#4a78b5", top), ("etcd", row.peer, "#a8adb3", top + 19)];
        for (system, value, colour, y) in bars {
            let width = value / row.ours.max(row.peer) * LONGEST_BAR;
            let _ = writeln!(
                svg,
                "<rect x='{LEFT}' y='{y}' width='{width:.1}' height='17' fill='{colour}'/>\
                 <text x='{:.1}' y='{}'>{system}: {value:.0}{}</text>",
                LEFT + width + 6.0,
                y + 13,
                row.unit
            );
        }
    }
    let _ =
        writeln!(svg, "<text x='8' y='{}' font-size='12' fill='#555'>{caption}</text>\n</svg>", height - 10);
    svg
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_in_proportion_within_a_row() {
        let svg = draw(&[Row { key: "write_1", unit: "/s", peer: 100.0, ours: 200.0 }], "two cores");
        for part in ["writes, 1 client", "width='430.0'", "Bramah: 200/s", "width='215.0'", "etcd: 100/s"] {
            assert!(svg.contains(part), "{part} is not in {svg}");
        }
    }
}
