//! One measurement of etcd and Bramah, and how its numbers are written.

use serde_json::{Value, json};

/// The medians of etcd and of Bramah, in this order.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Measurement {
    PerSecond([f64; 2]),
    OutageMs([f64; 2]),
}

impl Measurement {
    pub(super) fn to_json(self) -> Value {
        let (unit, [etcd, bramah]) = match self {
            Measurement::PerSecond(values) => ("per_second", values),
            Measurement::OutageMs(values) => ("outage_ms", values),
        };
        json!({ unit: { "etcd": etcd.round(), "bramah": bramah.round() } })
    }

    pub(super) fn of_json(entry: &Value) -> Option<Measurement> {
        let both = |unit: &str| Some([entry[unit]["etcd"].as_f64()?, entry[unit]["bramah"].as_f64()?]);
        both("per_second").map(Measurement::PerSecond).or(both("outage_ms").map(Measurement::OutageMs))
    }

    pub(super) fn values(self) -> [f64; 2] {
        let (Measurement::PerSecond(values) | Measurement::OutageMs(values)) = self;
        values
    }

    /// Both values with their unit.
    pub(super) fn texts(self) -> [String; 2] {
        let unit = if matches!(self, Measurement::PerSecond(_)) { "/s" } else { " ms" };
        self.values().map(|value| format!("{}{unit}", rounded(value)))
    }

    /// How many times better Bramah is.
    pub(super) fn ratio(self) -> String {
        let ratio = match self {
            Measurement::PerSecond([etcd, bramah]) => bramah / etcd,
            Measurement::OutageMs([etcd, bramah]) => etcd / bramah,
        };
        if ratio < 10.0 { format!("{ratio:.1}") } else { rounded(ratio) }
    }
}

/// Three digits, with separators. Runs differ by far more than that.
pub(super) fn rounded(value: f64) -> String {
    let step = 10f64.powi((value.log10().floor() as i32 - 2).max(0));
    let mut text = format!("{:.0}", (value / step).round() * step);
    for place in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(place, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_three_digits_and_better_is_more() {
        assert_eq!([12.4, 999.0, 7_249.0, 2_345_678.0].map(rounded), ["12", "999", "7,250", "2,350,000"]);
        let (rate, outage) = (Measurement::PerSecond([100.0, 250.0]), Measurement::OutageMs([1_200.0, 12.0]));
        assert_eq!([rate.ratio(), outage.ratio()], ["2.5", "100"]);
        assert_eq!(Measurement::of_json(&outage.to_json()), Some(outage));
    }
}
