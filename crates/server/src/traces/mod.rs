//! Sends the spans of traced calls to a collector, by OTLP over gRPC.

mod otlp;
mod exporter;

pub(crate) use exporter::{Exporter, Exporting};

/// Where a replica sends the spans of traced calls, and which calls it traces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceOptions {
    /// `host:port` of an OpenTelemetry collector that accepts OTLP over gRPC, without TLS.
    pub endpoint: String,
    /// Of the calls that come without a trace, trace one in this many; `None`: trace only the calls that clients
    /// trace.
    pub one_in: Option<u64>,
}
