//! Sends the spans of traced calls to a collector, by OTLP over gRPC.

mod otlp;
mod exporter;

pub(crate) use exporter::Exporting;

/// Where a replica sends the spans of traced calls, and which calls it traces.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct TraceOptions {
    /// `host:port` of an OpenTelemetry collector that accepts OTLP over gRPC, without TLS.
    pub endpoint: String,
    /// Sample one in this many of the calls that arrive without a trace context. With `None`, only calls that clients
    /// trace are traced.
    pub one_in: Option<u64>,
}
