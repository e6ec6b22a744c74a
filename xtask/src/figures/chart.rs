//! Draws the README's comparison with etcd as pairs of bars.

use std::fmt::Write;

use serde_json::Value;

use super::measurement::Measurement;

/// A pair of bars.
struct Row {
    /// The name of the measurement in the data file.
    key: &'static str,
    title: &'static str,
    protocol: &'static str,
    network: &'static str,
}

const ETCD: &str = "etcd's protocol";
const NATIVE: &str = "native protocols";
const LOOPBACK: &str = "loopback";
const LAN: &str = "simulated LAN";

const ROWS: [Row; 7] = [
    Row { key: "etcd_put", title: "writes, 256 clients", protocol: ETCD, network: LOOPBACK },
    Row { key: "etcd_range", title: "linearizable reads, 256 clients", protocol: ETCD, network: LOOPBACK },
    Row { key: "lan_put", title: "writes, 1 client", protocol: ETCD, network: LAN },
    Row { key: "lan_write_64", title: "writes, 64 clients", protocol: NATIVE, network: LAN },
    Row { key: "write_256", title: "writes, 256 clients", protocol: NATIVE, network: LOOPBACK },
    Row { key: "lock_own_64", title: "locks, 64 clients", protocol: NATIVE, network: LOOPBACK },
    Row { key: "silent_leader", title: "outage after a silent leader", protocol: NATIVE, network: LOOPBACK },
];

const LEFT: f64 = 235.0;
const LONGEST_BAR: f64 = 290.0;
const TOP: usize = 44;
const ROW_HEIGHT: usize = 50;
const NOTE_HEIGHT: usize = 17;

pub(super) fn draw(data: &Value) -> String {
    let method = &data[ROWS[0].key]["method"];
    let notes = [
        format!(
            "Medians. The replicas and the load generator share {} cores and one disk. Each row has its own scale.",
            method["cores"]
        ),
        "Native: each system uses its own protocol. The simulated LAN adds 1 ms to a round trip, and 2 ms to a sync.".to_owned(),
    ];
    let bottom = TOP + ROWS.len() * ROW_HEIGHT;
    let height = bottom + notes.len() * NOTE_HEIGHT + 10;
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 800 {height}' font-family='system-ui,sans-serif' \
         font-size='13'>\n<rect width='800' height='{height}' fill='#fff'/>\n\
         <text x='8' y='26' font-size='17' font-weight='600'>Bramah beside etcd {}, with three replicas each</text>\n",
        method["etcd"].as_str().unwrap_or_default()
    );
    let rows = ROWS.iter().filter_map(|row| Some((row, Measurement::of_json(&data[row.key])?)));
    for (place, (row, measured)) in rows.enumerate() {
        draw_row(&mut svg, row, measured, TOP + place * ROW_HEIGHT);
    }
    for (line, note) in (1..).zip(&notes) {
        draw_note(&mut svg, note, bottom + line * NOTE_HEIGHT);
    }
    svg + "</svg>\n"
}

/// Each row has its own scale, because the rates differ by orders of magnitude.
fn draw_row(svg: &mut String, row: &Row, measured: Measurement, top: usize) {
    let _ = writeln!(svg, "<text x='8' y='{}'>{}</text>", top + 13, row.title);
    draw_note(svg, &format!("{}, {}", row.protocol, row.network), top + 31);

    let [theirs, ours] = measured.values();
    let [their_text, our_text] = measured.texts();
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

    let direction = if matches!(measured, Measurement::PerSecond(_)) { "as many" } else { "shorter" };
    let _ = writeln!(
        svg,
        "<text x='792' y='{}' text-anchor='end' font-weight='600'>{} × {direction}</text>",
        top + 23,
        measured.ratio()
    );
}

fn draw_note(svg: &mut String, note: &str, y: usize) {
    let _ = writeln!(svg, "<text x='8' y='{y}' font-size='12' fill='#555'>{note}</text>");
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_row_names_its_protocol_and_its_network() {
        for (key, label) in [
            ("etcd_put", ">etcd's protocol, loopback<"),
            ("lan_write_64", ">native protocols, simulated LAN<"),
        ] {
            let svg = draw(&json!({ key: Measurement::PerSecond([1.0, 2.0]).to_json() }));
            assert!(svg.contains(label), "{label} is not in {svg}");
        }
    }

    #[test]
    fn bars_are_in_proportion_within_a_row() {
        let svg = draw(&json!({ "etcd_put": Measurement::PerSecond([1_000.0, 2_000.0]).to_json() }));
        for part in ["width='290.0'", "Bramah: 2,000/s", "width='145.0'", "etcd: 1,000/s", "2.0 × as many"] {
            assert!(svg.contains(part), "{part} is not in {svg}");
        }
    }
}
