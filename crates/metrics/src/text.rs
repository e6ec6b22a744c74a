//! Writes metrics in the Prometheus text format, version 0.0.4.

use std::fmt::{Display, Write};

/// The kinds of metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Kind {
    /// A number that only grows, and begins at 0 with the process.
    Counter,
    /// A number that goes up and down.
    Gauge,
    /// A distribution of durations.
    Histogram,
}

/// The metrics of a process in the Prometheus text format. All names share a prefix.
#[derive(Debug)]
pub struct MetricsText {
    prefix: &'static str,
    text: String,
}

impl MetricsText {
    /// The media type of the text.
    pub const CONTENT_TYPE: &'static str = "text/plain; version=0.0.4; charset=utf-8";

    /// Creates an empty text.
    pub fn new(prefix: &'static str) -> MetricsText {
        MetricsText { prefix, text: String::new() }
    }

    /// Begins a metric. Its samples must follow. `help` must not end with a full stop.
    pub fn begin(&mut self, name: &str, kind: Kind, help: &str) {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        let prefix = self.prefix;
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "# HELP {prefix}{name} {help}.\n# TYPE {prefix}{name} {kind}");
    }

    /// Adds a sample to the current metric.
    pub fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.write(name, "", labels, None, value);
    }

    /// Adds a metric with one sample and no labels.
    pub fn single(&mut self, name: &str, kind: Kind, help: &str, value: impl Display) {
        self.begin(name, kind, help);
        self.sample(name, &[], value);
    }

    /// Adds a histogram to the current metric. `buckets` has each upper bound in microseconds, and
    /// the number of durations in that bucket; `count` also counts those that are longer than all bounds.
    pub fn histogram(
        &mut self,
        name: &str,
        labels: &[(&str, &str)],
        buckets: impl IntoIterator<Item = (u64, u64)>,
        count: u64,
        sum_us: u64,
    ) {
        let mut so_far = 0;
        for (end, in_bucket) in buckets {
            so_far += in_bucket;
            self.write(name, "_bucket", labels, Some(&seconds(end)), so_far);
        }
        self.write(name, "_bucket", labels, Some(&"+Inf"), count);
        self.write(name, "_count", labels, None, count);
        self.write(name, "_sum", labels, None, seconds(sum_us));
    }

    /// The whole text.
    pub fn finish(self) -> String {
        self.text
    }

    fn write(
        &mut self,
        name: &str,
        suffix: &str,
        labels: &[(&str, &str)],
        end: Option<&dyn Display>,
        value: impl Display,
    ) {
        let text = &mut self.text;
        let _ = write!(text, "{}{name}{suffix}", self.prefix);
        let mut separator = '{';
        for (label, value) in labels {
            let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            let _ = write!(text, "{separator}{label}=\"{value}\"");
            separator = ',';
        }
        if let Some(end) = end {
            let _ = write!(text, "{separator}le=\"{end}\"");
            separator = ',';
        }
        if separator == ',' {
            text.push('}');
        }
        let _ = writeln!(text, " {value}");
    }
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Histogram;

    #[test]
    fn metrics_are_written_as_prometheus_reads_them() {
        let mut text = MetricsText::new("test_");
        text.single("nodes", Kind::Gauge, "Nodes", 7);
        text.begin("requests_total", Kind::Counter, "Requests");
        text.sample("requests_total", &[("kind", "a\"b\\\n"), ("outcome", "ok")], 2);
        let expected = "# HELP test_nodes Nodes.\n# TYPE test_nodes gauge\ntest_nodes 7\n\
                        # HELP test_requests_total Requests.\n# TYPE test_requests_total counter\n\
                        test_requests_total{kind=\"a\\\"b\\\\\\n\",outcome=\"ok\"} 2\n";
        assert_eq!(text.finish(), expected);
    }

    #[test]
    fn the_buckets_of_a_histogram_are_cumulative() {
        let histogram = Histogram::default();
        for micros in [100, 300, 300, 20_000_000] {
            histogram.record(Duration::from_micros(micros));
        }
        let values = histogram.values();
        let mut text = MetricsText::new("");
        text.histogram("wait_seconds", &[], values.buckets(), values.count(), values.sum_us);
        let text = text.finish();
        for line in [
            "wait_seconds_bucket{le=\"0.00025\"} 1",
            "wait_seconds_bucket{le=\"0.0005\"} 3",
            "wait_seconds_bucket{le=\"10\"} 3",
            "wait_seconds_bucket{le=\"+Inf\"} 4",
            "wait_seconds_count 4",
            "wait_seconds_sum 20.0007",
        ] {
            assert!(text.lines().any(|written| written == line), "{line} is not in\n{text}");
        }
    }
}
