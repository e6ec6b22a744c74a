//! Writes a metric with its samples, so that its name stands once.

use std::fmt::Display;

use bramah_metrics::{HistogramValues, Kind, MetricsText};

/// Begins metrics. `help` must not end with a full stop.
pub(super) trait Metrics {
    fn metric<'a>(&'a mut self, name: &'a str, kind: Kind, help: &str) -> Metric<'a>;

    fn gauge<'a>(&'a mut self, name: &'a str, help: &str) -> Metric<'a> {
        self.metric(name, Kind::Gauge, help)
    }

    fn counter<'a>(&'a mut self, name: &'a str, help: &str) -> Metric<'a> {
        self.metric(name, Kind::Counter, help)
    }
}

impl Metrics for MetricsText {
    fn metric<'a>(&'a mut self, name: &'a str, kind: Kind, help: &str) -> Metric<'a> {
        self.begin(name, kind, help);
        Metric { text: self, name }
    }
}

/// The metric whose samples follow.
pub(super) struct Metric<'a> {
    text: &'a mut MetricsText,
    name: &'a str,
}

impl Metric<'_> {
    /// The only sample, without labels.
    pub(super) fn set(mut self, value: impl Display) {
        self.sample(&[], value);
    }

    pub(super) fn sample(&mut self, labels: &[(&str, &str)], value: impl Display) {
        self.text.sample(self.name, labels, value);
    }

    pub(super) fn durations(&mut self, labels: &[(&str, &str)], values: &HistogramValues) {
        self.text.histogram(self.name, labels, values.buckets(), values.count(), values.sum_us);
    }
}
