//! Thread-safe histograms and a writer for the Prometheus text format.
//!
//! Recording a duration takes three atomic additions, and no lock or allocation.

mod histogram;
mod text;

pub use histogram::{BUCKETS, Histogram, HistogramValues, end_of, quantile, range_of};
pub use text::{Kind, MetricsText};
