//! Counts the calls of etcd's protocol by method and status code, as gRPC's own metrics do.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bramah_etcd::{Code, Method};
use bramah_metrics::MetricsText;

use super::text::Metrics;

/// The codes of gRPC, by their numbers, with the names that Go gives them.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The codes that etcd's alerts count as failures have a series from the start, so that the first one is an increase.
const ALWAYS_WRITTEN: [Code; 4] = [Code::Ok, Code::Unavailable, Code::ResourceExhausted, Code::Internal];

#[derive(Default)]
struct OfMethod {
    started: AtomicU64,
    handled: [AtomicU64; CODES.len()],
}

pub struct EtcdCalls(Vec<OfMethod>);

impl Default for EtcdCalls {
    fn default() -> Self {
        Self(Method::ALL.iter().map(|_| OfMethod::default()).collect())
    }
}

/// A call under way. One that is dropped counts as cancelled.
pub struct CountedCall {
    calls: Arc<EtcdCalls>,
    method: Method,
    code: Code,
}

impl CountedCall {
    pub fn end(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        self.calls.0[self.method as usize].handled[self.code as usize].fetch_add(1, Relaxed);
    }
}

impl EtcdCalls {
    pub fn begin(self: &Arc<Self>, method: Method) -> CountedCall {
        self.0[method as usize].started.fetch_add(1, Relaxed);
        CountedCall { calls: Arc::clone(self), method, code: Code::Cancelled }
    }

    pub(super) fn write(&self, text: &mut MetricsText) {
        let mut started = text.counter("grpc_server_started_total", "Number of etcd API calls started");
        for (method, counts) in Method::ALL.iter().zip(&self.0) {
            started.sample(&labels(*method), counts.started.load(Relaxed));
        }
        let mut handled =
            text.counter("grpc_server_handled_total", "Number of etcd API calls completed, by status code");
        for (method, counts) in Method::ALL.iter().zip(&self.0) {
            for (code, count) in counts.handled.iter().map(|count| count.load(Relaxed)).enumerate() {
                if count > 0 || ALWAYS_WRITTEN.contains(&Code::from(code as i32)) {
                    handled.sample(&[&[("grpc_code", CODES[code])], &labels(*method)[..]].concat(), count);
                }
            }
        }
    }
}

fn labels(method: Method) -> [(&'static str, &'static str); 3] {
    let (service, name) = method.path()[1..].split_once('/').unwrap_or_default();
    let kind = match method {
        Method::Watch | Method::LeaseKeepAlive => "bidi_stream",
        _ if method.streams() => "server_stream",
        _ => "unary",
    };
    [("grpc_method", name), ("grpc_service", service), ("grpc_type", kind)]
}
