//! The task that sends spans to the collector.

use std::time::Duration;

use bramah_cell::internal::Backoff;
use bramah_cell::spans::SpanRecorder;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use super::TraceOptions;
use super::otlp::{EXPORT, ExportReply, ExportRequest, Resource, export, text};

/// How long spans wait for others to be sent with them.
const INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of spans in one request.
const MAX_SPANS: usize = 512;

/// How long the collector may take to answer.
const EXPORT_LIMIT: Duration = Duration::from_secs(5);

/// How often the same spans are sent before they are dropped.
const TRIES: usize = 3;

/// Sends what a recorder has.
struct Exporter {
    spans: SpanRecorder,
    collector: Grpc<Channel>,
    /// How to connect to it.
    connecting: Endpoint,
    resource: Resource,
    endpoint: String,
    /// Whether the last request failed: only the first failure is logged.
    is_failing: bool,
}

/// An exporter that is running. Without [`Exporting::finish`], it ends with its runtime.
pub(crate) struct Exporting {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Exporting {
    /// Starts the task on this runtime. It connects when there are spans to send.
    pub(crate) fn start(
        options: &TraceOptions,
        spans: SpanRecorder,
        cell: &str,
        replica: u64,
    ) -> Result<Self, tonic::transport::Error> {
        let connecting = Endpoint::from_shared(format!("http://{}", options.endpoint))?;
        let connecting = connecting.connect_timeout(EXPORT_LIMIT);
        let attributes = vec![
            text("service.name", "bramah"),
            text("service.namespace", cell),
            text("service.instance.id", replica.to_string()),
            text("service.version", env!("CARGO_PKG_VERSION")),
        ];
        let exporter = Exporter {
            spans,
            collector: Grpc::new(connecting.connect_lazy()),
            connecting,
            resource: Resource { attributes },
            endpoint: options.endpoint.clone(),
            is_failing: false,
        };
        let (stop, stopped) = oneshot::channel();
        Ok(Self { stop, task: tokio::spawn(exporter.run(stopped)) })
    }

    /// Sends the last spans, but stops after `limit`.
    pub(crate) async fn finish(self, limit: Duration) {
        drop(self.stop);
        let _ = timeout(limit, AbortOnDropHandle::new(self.task)).await;
    }
}

impl Exporter {
    async fn run(mut self, mut stop: oneshot::Receiver<()>) {
        loop {
            let stopping = tokio::select! {
                () = sleep(INTERVAL) => false,
                _ = &mut stop => true,
            };
            while self.send_some().await {}
            if stopping {
                return;
            }
        }
    }

    /// Sends the oldest spans. Returns whether there may be more.
    async fn send_some(&mut self) -> bool {
        let ended = self.spans.take(MAX_SPANS);
        if ended.dropped > 0 {
            tracing::warn!(spans = ended.dropped, "too many spans for the collector: some were dropped");
        }
        let count = ended.spans.len();
        if count > 0 {
            let request = export(self.resource.clone(), ended.spans);
            self.send(request, count).await;
        }
        count == MAX_SPANS
    }

    async fn send(&mut self, request: ExportRequest, spans: usize) {
        let mut backoff = Backoff::between(INTERVAL, EXPORT_LIMIT);
        for tries_left in (0..TRIES).rev() {
            let sent = timeout(EXPORT_LIMIT, self.try_once(request.clone())).await;
            let status = match sent {
                Ok(Ok(reply)) => return self.succeeded(reply),
                Ok(Err(status)) => status,
                Err(_) => {
                    // If its machine is gone, the connection would stay silent for many minutes.
                    self.collector = Grpc::new(self.connecting.connect_lazy());
                    Status::deadline_exceeded(format!("no response within {EXPORT_LIMIT:?}"))
                }
            };
            if !std::mem::replace(&mut self.is_failing, true) {
                tracing::warn!(endpoint = self.endpoint, %status, "cannot send spans to the collector; check `traces.endpoint`");
            }
            if tries_left > 0 {
                backoff.wait().await;
            }
        }
        tracing::debug!(spans, "dropped spans that the collector did not accept");
    }

    async fn try_once(&mut self, request: ExportRequest) -> Result<ExportReply, Status> {
        let ready = self.collector.ready().await;
        ready.map_err(|error| Status::unavailable(format!("not connected: {error}")))?;
        let codec = ProstCodec::<ExportRequest, ExportReply>::default();
        let path = PathAndQuery::from_static(EXPORT);
        let reply = self.collector.unary(tonic::Request::new(request), path, codec).await?;
        Ok(reply.into_inner())
    }

    fn succeeded(&mut self, reply: ExportReply) {
        if std::mem::take(&mut self.is_failing) {
            tracing::info!(endpoint = self.endpoint, "the collector accepts spans again");
        }
        if let Some(part) = reply.partial_success.filter(|part| part.rejected_spans > 0) {
            let spans = part.rejected_spans;
            let why = part.error_message;
            tracing::warn!(spans, why, "the collector refused some spans");
        }
    }
}

#[cfg(test)]
mod tests;
