//! The counters of a proxy, and their formats.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bramah_metrics::{Histogram, Kind, MetricsText};
use serde::Serialize;

/// The counters of one worker. They have cache lines of their own, so that workers do not slow down each other.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct Counts {
    pub(crate) connections: AtomicU64,
    pub(crate) connections_refused: AtomicU64,
    pub(crate) connections_overdue: AtomicU64,
    pub(crate) handshakes_failed: AtomicU64,
    pub(crate) requests: AtomicU64,
    /// By class of status, from 1xx to 5xx.
    pub(crate) answers: [AtomicU64; 5],
    pub(crate) refused: AtomicU64,
    pub(crate) over_limit: AtomicU64,
    pub(crate) retries: AtomicU64,
    pub(crate) retries_denied: AtomicU64,
    pub(crate) no_instance: AtomicU64,
    pub(crate) timed_out: AtomicU64,
    pub(crate) broken_answers: AtomicU64,
    pub(crate) tunnels: AtomicU64,
    pub(crate) upstream_connections: AtomicU64,
    pub(crate) upstream_refused: AtomicU64,
    pub(crate) datagrams: AtomicU64,
    pub(crate) datagrams_back: AtomicU64,
    pub(crate) datagrams_lost: AtomicU64,
}

impl Counts {
    pub(crate) fn answered(&self, status: http::StatusCode) {
        self.answers[class_of(status)].fetch_add(1, Relaxed);
    }
}

fn class_of(status: http::StatusCode) -> usize {
    usize::from(status.as_u16() / 100).clamp(1, 5) - 1
}

/// The counters of a route.
#[derive(Debug, Default)]
pub(crate) struct RouteCounts {
    answers: [AtomicU64; 5],
    latency: Histogram,
}

impl RouteCounts {
    pub(crate) fn answered(&self, status: http::StatusCode, latency: std::time::Duration) {
        self.answers[class_of(status)].fetch_add(1, Relaxed);
        self.latency.record(latency);
    }

    /// `None` before the first request.
    pub(crate) fn figures(&self, name: &str) -> Option<RouteFigures> {
        let answers = self.answers.each_ref().map(|count| count.load(Relaxed));
        let latency = (answers != [0; 5]).then(|| self.latency.values())?;
        let latency_classes = latency.buckets().collect();
        let latency_count = latency.count();
        Some(RouteFigures {
            name: name.to_owned(),
            answers,
            latency_classes,
            latency_count,
            latency_sum_us: latency.sum_us,
        })
    }
}

/// The requests of one route.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct RouteFigures {
    /// Its name.
    pub name: String,
    /// Responses by status class, from 1xx to 5xx.
    pub answers: [u64; 5],
    /// As in [`InstanceFigures`], but from the start of the request.
    pub latency_classes: Vec<(u64, u64)>,
    /// The total number of responses.
    pub latency_count: u64,
    /// The sum of their latencies, in microseconds.
    pub latency_sum_us: u64,
}

/// One worker's counters of an endpoint.
#[derive(Debug, Default)]
pub(crate) struct EndpointCounts {
    pub(crate) calls: AtomicU64,
    pub(crate) failures: AtomicU64,
    /// The time until answers began.
    pub(crate) latency: Histogram,
}

/// A snapshot of a proxy's metrics.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Figures {
    /// Open client connections, or flows in `udp` mode.
    pub connections_now: u64,
    /// Requests in flight, or connections in `tcp` mode.
    pub requests_now: u64,
    /// Connections that were accepted.
    pub connections: u64,
    /// Connections closed immediately because the connection limit was reached.
    pub connections_refused: u64,
    /// Connections closed because the client took too long to send a request or to read a response.
    pub connections_overdue: u64,
    /// TLS handshakes of HTTP clients that failed, as for a name without a certificate.
    pub handshakes_failed: u64,
    /// Requests, or connections in `tcp` mode, or flows in `udp` mode.
    pub requests: u64,
    /// Responses by status class, from 1xx to 5xx, including those that the proxy generated.
    pub answers: [u64; 5],
    /// Requests refused because they are malformed.
    pub refused: u64,
    /// Requests refused because the concurrency limit was reached.
    pub over_limit: u64,
    /// Retries.
    pub retries: u64,
    /// Retries that the budget did not allow.
    pub retries_denied: u64,
    /// Requests for which there was no instance.
    pub no_instance: u64,
    /// Attempts that timed out.
    pub timed_out: u64,
    /// Responses that an instance aborted.
    pub broken_answers: u64,
    /// Upgrades, such as to WebSocket.
    pub tunnels: u64,
    /// Attempts to connect to an instance.
    pub upstream_connections: u64,
    /// Attempts to connect to an instance that failed.
    pub upstream_refused: u64,
    /// Datagrams from clients, in `udp` mode.
    pub datagrams: u64,
    /// Datagrams from instances.
    pub datagrams_back: u64,
    /// Datagrams that could not be forwarded.
    pub datagrams_lost: u64,
    /// How often an instance was ejected because it failed.
    pub ejections: u64,
    /// Whether the proxy is in panic mode: so few instances work that it uses failing ones.
    pub panics: bool,
    /// The instances.
    pub instances: Vec<InstanceFigures>,
    /// The routes of the table that have had a request.
    pub routes: Vec<RouteFigures>,
    /// For how long the routes and instances have not been confirmed by the cell.
    pub stale_seconds: u64,
    /// Whether the table in the cell is invalid or missing, so that the proxy uses the previous one.
    pub table_invalid: bool,
    /// Whether the state folder cannot be written.
    pub state_failing: bool,
    /// Whether the TLS files cannot be used, so that the proxy uses the previous ones.
    pub tls_failing: bool,
    /// Lines that could not be written to the access log.
    pub access_log_lost: u64,
    /// The certificates that the proxy presents.
    pub certificates: Vec<CertificateFigures>,
    /// Hosts that are to get a certificate by ACME, and have no valid one.
    pub certificates_missing: u64,
}

/// The certificate that a proxy presents for one name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct CertificateFigures {
    /// The DNS name, or the file of a certificate that has none.
    pub name: String,
    /// When it expires, in seconds since 1970.
    pub expires: u64,
    /// Whether it should have been renewed by now.
    pub expiring: bool,
}

/// One instance as a proxy sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct InstanceFigures {
    /// With a route table: the service or leader that it belongs to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub backend: String,
    /// The instance name.
    pub id: String,
    /// Its address.
    pub address: String,
    /// Calls in flight.
    pub in_flight: u32,
    /// Calls that were sent to it.
    pub calls: u64,
    /// Calls that the instance failed.
    pub failures: u64,
    /// Whether it is ejected at the moment because of failures.
    pub ejected: bool,
    /// Open connections to it that can take another request.
    pub waiting_connections: usize,
    /// The moving average of its latency that policies see, in microseconds.
    pub latency_us: Option<u64>,
    /// A histogram of the time until the response starts. Each bucket has an upper bound in microseconds and
    /// a count.
    pub latency_classes: Vec<(u64, u64)>,
    /// The total number of responses.
    pub latency_count: u64,
    /// The sum of their latencies, in microseconds.
    pub latency_sum_us: u64,
}

impl Figures {
    pub(crate) fn add(&mut self, counts: &Counts) {
        for (sum, count) in [
            (&mut self.connections, &counts.connections),
            (&mut self.connections_refused, &counts.connections_refused),
            (&mut self.connections_overdue, &counts.connections_overdue),
            (&mut self.handshakes_failed, &counts.handshakes_failed),
            (&mut self.requests, &counts.requests),
            (&mut self.refused, &counts.refused),
            (&mut self.over_limit, &counts.over_limit),
            (&mut self.retries, &counts.retries),
            (&mut self.retries_denied, &counts.retries_denied),
            (&mut self.no_instance, &counts.no_instance),
            (&mut self.timed_out, &counts.timed_out),
            (&mut self.broken_answers, &counts.broken_answers),
            (&mut self.tunnels, &counts.tunnels),
            (&mut self.upstream_connections, &counts.upstream_connections),
            (&mut self.upstream_refused, &counts.upstream_refused),
            (&mut self.datagrams, &counts.datagrams),
            (&mut self.datagrams_back, &counts.datagrams_back),
            (&mut self.datagrams_lost, &counts.datagrams_lost),
        ] {
            *sum += count.load(Relaxed);
        }
        for (sum, count) in self.answers.iter_mut().zip(&counts.answers) {
            *sum += count.load(Relaxed);
        }
    }

    /// Renders the metrics in the Prometheus text format.
    pub fn prometheus(&self) -> String {
        let mut text = MetricsText::new("bramah_proxy_");
        for (name, kind, help, value) in [
            ("connections", Kind::Gauge, "Open client connections", self.connections_now),
            ("requests_in_flight", Kind::Gauge, "Requests in flight", self.requests_now),
            (
                "panic",
                Kind::Gauge,
                "1 if failing instances get calls because too few others work",
                u64::from(self.panics),
            ),
            ("connections_total", Kind::Counter, "Connections accepted", self.connections),
            (
                "connections_refused_total",
                Kind::Counter,
                "Connections refused at the connection limit",
                self.connections_refused,
            ),
            (
                "connections_overdue_total",
                Kind::Counter,
                "Client connections closed after a timeout",
                self.connections_overdue,
            ),
            ("handshakes_failed_total", Kind::Counter, "Failed TLS handshakes", self.handshakes_failed),
            ("requests_total", Kind::Counter, "Requests", self.requests),
            ("requests_refused_total", Kind::Counter, "Malformed requests", self.refused),
            (
                "requests_over_limit_total",
                Kind::Counter,
                "Requests refused at the concurrency limit",
                self.over_limit,
            ),
            ("retries_total", Kind::Counter, "Retries", self.retries),
            (
                "retries_denied_total",
                Kind::Counter,
                "Retries denied by the retry budget",
                self.retries_denied,
            ),
            ("no_instance_total", Kind::Counter, "Requests with no available instance", self.no_instance),
            ("timed_out_total", Kind::Counter, "Attempts that timed out", self.timed_out),
            ("broken_answers_total", Kind::Counter, "Responses aborted by an instance", self.broken_answers),
            ("tunnels_total", Kind::Counter, "Protocol upgrades, such as to WebSocket", self.tunnels),
            (
                "upstream_connections_total",
                Kind::Counter,
                "Connection attempts to instances",
                self.upstream_connections,
            ),
            (
                "upstream_refused_total",
                Kind::Counter,
                "Failed connection attempts to instances",
                self.upstream_refused,
            ),
            ("datagrams_total", Kind::Counter, "Datagrams from clients", self.datagrams),
            ("datagrams_back_total", Kind::Counter, "Datagrams from instances", self.datagrams_back),
            (
                "datagrams_lost_total",
                Kind::Counter,
                "Datagrams that could not be forwarded",
                self.datagrams_lost,
            ),
            ("ejections_total", Kind::Counter, "Ejections of failing instances", self.ejections),
            (
                "stale_seconds",
                Kind::Gauge,
                "Time since the cell confirmed the routes and instances",
                self.stale_seconds,
            ),
            (
                "table_invalid",
                Kind::Gauge,
                "1 if the route table in the cell cannot be used",
                self.table_invalid.into(),
            ),
            (
                "state_failing",
                Kind::Gauge,
                "1 if the state folder cannot be written",
                self.state_failing.into(),
            ),
            ("tls_failing", Kind::Gauge, "1 if the TLS files cannot be used", self.tls_failing.into()),
            (
                "access_log_lost_total",
                Kind::Counter,
                "Lines missing from the access log",
                self.access_log_lost,
            ),
        ] {
            text.single(name, kind, help, value);
        }
        text.begin("answers_total", Kind::Counter, "Responses by status class");
        for (class, count) in (1..).zip(self.answers) {
            text.sample("answers_total", &[("class", format!("{class}xx").as_str())], count);
        }
        self.write_instances(&mut text);
        self.write_routes(&mut text);
        self.write_certificates(&mut text);
        text.finish()
    }

    fn write_certificates(&self, text: &mut MetricsText) {
        let expiring = self.certificates.iter().filter(|it| it.expiring).count() as u64;
        text.single(
            "certificates_expiring",
            Kind::Gauge,
            "Names whose certificate should have been renewed",
            expiring,
        );
        text.single(
            "certificates_missing",
            Kind::Gauge,
            "Hosts for which ACME has brought no valid certificate",
            self.certificates_missing,
        );
        let name = "certificate_expiry_timestamp_seconds";
        text.begin(name, Kind::Gauge, "When the certificate for a name expires");
        self.certificates.iter().for_each(|it| text.sample(name, &[("name", &it.name)], it.expires));
    }

    fn write_routes(&self, text: &mut MetricsText) {
        text.begin("route_answers_total", Kind::Counter, "Responses of a route by status class");
        for route in &self.routes {
            for (class, count) in (1..).zip(route.answers) {
                text.sample(
                    "route_answers_total",
                    &[("route", &route.name), ("class", &format!("{class}xx"))],
                    count,
                );
            }
        }
        let name = "route_latency_seconds";
        text.begin(name, Kind::Histogram, "Time until the response of a route started");
        for one in &self.routes {
            let buckets = one.latency_classes.iter().copied();
            text.histogram(name, &[("route", &one.name)], buckets, one.latency_count, one.latency_sum_us);
        }
    }

    fn write_instances(&self, text: &mut MetricsText) {
        type Pick = fn(&InstanceFigures) -> u64;
        let columns: [(&str, Kind, &str, Pick); 5] = [
            ("instance_in_flight", Kind::Gauge, "Calls in flight", |one| u64::from(one.in_flight)),
            ("instance_calls_total", Kind::Counter, "Calls", |one| one.calls),
            ("instance_failures_total", Kind::Counter, "Calls that failed", |one| one.failures),
            ("instance_ejected", Kind::Gauge, "1 if the instance is ejected", |one| u64::from(one.ejected)),
            (
                "instance_waiting_connections",
                Kind::Gauge,
                "Connections that can take another request",
                |one| one.waiting_connections as u64,
            ),
        ];
        for (name, kind, help, pick) in columns {
            text.begin(name, kind, help);
            for instance in &self.instances {
                text.sample(name, &instance.labels(), pick(instance));
            }
        }
        let name = "instance_latency_seconds";
        text.begin(name, Kind::Histogram, "Time until the response started");
        for one in &self.instances {
            let buckets = one.latency_classes.iter().copied();
            text.histogram(name, &one.labels(), buckets, one.latency_count, one.latency_sum_us);
        }
    }
}

impl InstanceFigures {
    pub(crate) fn add(&mut self, counts: &EndpointCounts) {
        self.calls += counts.calls.load(Relaxed);
        self.failures += counts.failures.load(Relaxed);
        let latency = counts.latency.values();
        self.latency_sum_us += latency.sum_us;
        self.latency_count += latency.count();
        if self.latency_classes.is_empty() {
            self.latency_classes = latency.buckets().map(|(end, _)| (end, 0)).collect();
        }
        for ((_, sum), (_, count)) in self.latency_classes.iter_mut().zip(latency.buckets()) {
            *sum += count;
        }
    }

    fn labels(&self) -> Vec<(&str, &str)> {
        let backend = Some(("backend", self.backend.as_str())).filter(|_| !self.backend.is_empty());
        [("instance", self.id.as_str()), ("address", self.address.as_str())]
            .into_iter()
            .chain(backend)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Guarantee F-2: Prometheus can read the figures. The buckets are cumulative, and each value has a line.
    #[test]
    fn figures_are_told_as_prometheus_reads_them() {
        let counts = EndpointCounts::default();
        for micros in [100, 300, 300, 20_000_000] {
            counts.latency.record(Duration::from_micros(micros));
        }
        let mut instance =
            InstanceFigures { id: "a\"b".into(), address: "1.2.3.4:5".into(), ..Default::default() };
        instance.add(&counts);
        let figures = Figures {
            requests: 7,
            answers: [0, 6, 0, 0, 1],
            instances: vec![instance],
            ..Default::default()
        };
        let text = figures.prometheus();
        for wanted in [
            "bramah_proxy_requests_total 7",
            "bramah_proxy_answers_total{class=\"5xx\"} 1",
            "bramah_proxy_instance_latency_seconds_bucket{instance=\"a\\\"b\",address=\"1.2.3.4:5\",le=\"0.00025\"} 1",
            "bramah_proxy_instance_latency_seconds_bucket{instance=\"a\\\"b\",address=\"1.2.3.4:5\",le=\"10\"} 3",
            "bramah_proxy_instance_latency_seconds_bucket{instance=\"a\\\"b\",address=\"1.2.3.4:5\",le=\"+Inf\"} 4",
            "bramah_proxy_instance_latency_seconds_sum{instance=\"a\\\"b\",address=\"1.2.3.4:5\"} 20.0007",
        ] {
            assert!(text.lines().any(|line| line == wanted), "{wanted} is not in\n{text}");
        }
    }
}
