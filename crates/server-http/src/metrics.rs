//! `/metrics`: the metrics of the replica for Prometheus.

use std::sync::Arc;
use std::time::Duration;

use bramah_metrics::MetricsText;
use bramah_server_front::calls::Front;
use bramah_server_front::etcd::EtcdService;
use bramah_server_front::reports::metrics::{Sources, Traffic, write};
use bytes::Bytes;
use http::StatusCode;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::response::{Response, respond};

/// A text answers all requests that come within this time, so that many scrapers cost no more than one, and slow ones
/// share its memory.
const REUSED_FOR: Duration = Duration::from_millis(100);

/// The newest text, and when it was written.
#[derive(Default)]
struct NewestText(Mutex<Option<(Instant, Bytes)>>);

impl NewestText {
    fn get(&self, write: impl FnOnce() -> String) -> Bytes {
        let mut newest = self.0.lock();
        match &*newest {
            Some((written, text)) if written.elapsed() < REUSED_FOR => text.clone(),
            _ => newest.insert((Instant::now(), write().into())).1.clone(),
        }
    }
}

/// Answers scrapers.
pub(crate) struct Metrics {
    traffic: Arc<Traffic>,
    max_connections: usize,
    newest: NewestText,
}

impl Metrics {
    pub(crate) fn new(traffic: Arc<Traffic>, max_connections: usize) -> Self {
        Self { traffic, max_connections, newest: NewestText::default() }
    }

    pub(crate) async fn serve(&self, front: &Front, etcd: &dyn EtcdService) -> Response {
        let warnings = front.sources.warnings.now(&front.cell).await;
        let sources = Sources {
            warnings: &warnings,
            backups: front.sources.backups.latest(&front.cell),
            short_reach: front.sources.backups.short_reach(&front.cell),
            cell: &front.cell,
            requests: front.observer.requests(),
            traffic: &self.traffic,
            max_connections: self.max_connections,
            keyspace_watches: etcd.watch_count(),
            etcd_calls: etcd.counts(),
            failed_proposals: etcd.failed_proposals(),
            now_ms: front.sources.clock.now_ms(),
            memory: &front.admission.memory,
            certificate_ends: &front.sources.warnings.certificate_ends(),
            credential_ends: &front.sources.warnings.credentials.ends(front.sources.clock.now_ms() / 1_000),
        };
        respond(StatusCode::OK, MetricsText::CONTENT_TYPE, self.newest.get(|| write(&sources)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn scrapers_that_come_together_share_a_text() {
        let newest = NewestText::default();
        let first = newest.get(|| "first".to_owned());
        let second = newest.get(|| "second".to_owned());
        assert_eq!((&first[..], first.as_ptr()), (&b"first"[..], second.as_ptr()));
        tokio::time::advance(REUSED_FOR).await;
        assert_eq!(&newest.get(|| "third".to_owned())[..], b"third");
    }
}
