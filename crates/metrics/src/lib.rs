//! Histograms that many threads can fill, and the text format in which Prometheus reads metrics.
//!
//! Recording a duration takes three additions to atomic numbers, and no lock or allocation.

mod histogram;
mod text;

pub use histogram::{BUCKETS, Histogram, HistogramValues, end_of, quantile, range_of};
pub use text::{Kind, MetricsText};
