//! The settings of a proxy.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bramah_balance::{
    Automatic, BudgetSettings, LeastRequest, Maglev, OutlierSettings, Policy, Random, Ring, RoundRobin,
    SlowStart, SmoothWeighted, TwoChoices, WeightedRandom,
};
use bramah_routes::HashKey;
use http::HeaderName;

/// A proxy's settings. `Settings::default()` listens on a free loopback port.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Settings {
    /// The address that clients connect to.
    pub listen: SocketAddr,
    /// What the proxy forwards.
    pub mode: Mode,
    /// The number of worker threads. Each can use one core.
    pub workers: usize,
    /// The policy that picks instances.
    pub policy: PolicyKind,
    /// The part of a request that consistent hashing policies use as the key.
    pub hash_by: Option<HashBy>,
    /// The seed of the policy. Give each proxy a different one.
    pub seed: u64,
    /// The outlier detection, which temporarily ejects failing instances. `None` disables it.
    pub outliers: Option<OutlierSettings>,
    /// The slow start for new instances.
    pub slow_start: SlowStart,
    /// The retry policy.
    pub retries: Retries,
    /// The HTTP version that the proxy speaks to instances.
    pub upstream_http: UpstreamHttp,
    /// TLS for client connections.
    pub tls: Option<TlsSettings>,
    /// TLS for connections to instances.
    pub upstream_tls: Option<UpstreamTlsSettings>,
    /// Whether the proxy keeps the `x-forwarded-…` headers of clients and adds to them, as it should behind another
    /// proxy. Otherwise it replaces them.
    pub trust_forwarded: bool,
    /// The size and concurrency limits.
    pub limits: Limits,
    /// The timeouts.
    pub times: Times,
    /// The address that serves metrics and health checks. `None` disables it.
    pub admin: Option<SocketAddr>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            mode: Mode::Http,
            workers: 1,
            policy: PolicyKind::Automatic,
            hash_by: None,
            seed: 0,
            outliers: Some(OutlierSettings::default()),
            slow_start: SlowStart::default(),
            retries: Retries::default(),
            upstream_http: UpstreamHttp::Http1,
            tls: None,
            upstream_tls: None,
            trust_forwarded: false,
            limits: Limits::default(),
            times: Times::default(),
            admin: None,
        }
    }
}

/// What a proxy forwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Mode {
    /// HTTP/1.1 and HTTP/2: the proxy picks an instance for each request.
    Http,
    /// TCP: the proxy picks an instance for each connection.
    Tcp,
    /// UDP: all datagrams from one source go to one instance, until the flow has been idle for
    /// [`Times::stream_idle`].
    Udp {
        /// The number of response datagrams expected for each client datagram, or `None` if unknown. Once all
        /// have arrived, the source's next datagram may go to another instance. Missing responses count as a
        /// failure of the instance.
        responses: Option<u32>,
    },
}

/// The HTTP version that a proxy speaks to instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum UpstreamHttp {
    /// HTTP/1.1, but HTTP/2 for gRPC, which needs it.
    Http1,
    /// HTTP/2, and HTTP/1.1 for upgrades such as WebSocket.
    Http2,
}

/// The part of a request that consistent hashing policies use as the key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum HashBy {
    /// The value of this header. A request without it goes to any instance.
    Header(HeaderName),
    /// The address of the client.
    Source,
    /// The value of this cookie. A request without it goes to any instance.
    Cookie(Arc<str>),
}

impl From<HashKey> for HashBy {
    fn from(key: HashKey) -> Self {
        match key {
            HashKey::Header(name) => HashBy::Header(name),
            HashKey::Cookie(name) => HashBy::Cookie(name),
            HashKey::Source => HashBy::Source,
        }
    }
}

/// A load balancing policy. `docs/balancing.md` says which one to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PolicyKind {
    /// Least request for up to 32 instances, and two choices above.
    Automatic,
    /// Each instance in turn.
    RoundRobin,
    /// At random.
    Random,
    /// In turn, in proportion to the weights.
    SmoothWeighted,
    /// At random, in proportion to the weights.
    WeightedRandom,
    /// The instance with the fewest requests in flight.
    LeastRequest,
    /// Of two random instances, the one with fewer requests in flight.
    TwoChoices,
    /// Of two random instances, the one that answers faster.
    PeakEwma,
    /// Consistent hashing with a Maglev table: the same key goes to the same instance.
    Maglev,
    /// Consistent hashing with a ring: the same key goes to the same instance.
    Ring,
    /// Like `Maglev`, but no instance gets more than 1.25 times the mean load.
    BoundedMaglev,
    /// Like `Ring`, with the same bound.
    BoundedRing,
}

/// How much more than the mean load an instance may get from a bounded policy.
const EXCESS: f64 = 0.25;

impl PolicyKind {
    /// The policy with one of the names in [`bramah_routes::POLICIES`].
    pub(crate) fn named(name: &str) -> Option<Self> {
        use PolicyKind::*;
        let kinds = [
            Automatic,
            RoundRobin,
            Random,
            SmoothWeighted,
            WeightedRandom,
            LeastRequest,
            TwoChoices,
            PeakEwma,
            Maglev,
            Ring,
            BoundedMaglev,
            BoundedRing,
        ];
        bramah_routes::POLICIES.into_iter().zip(kinds).find(|(known, _)| *known == name).map(|(_, kind)| kind)
    }

    /// Whether it picks by a [key](HashBy).
    pub fn hashes(self) -> bool {
        matches!(self, Self::Maglev | Self::Ring | Self::BoundedMaglev | Self::BoundedRing)
    }

    /// Creates the policy, without any instances.
    pub fn policy(self, seed: u64) -> Box<dyn Policy> {
        match self {
            PolicyKind::Automatic => Box::new(Automatic::seeded(seed)),
            PolicyKind::RoundRobin => Box::new(RoundRobin::seeded(seed)),
            PolicyKind::Random => Box::new(Random::seeded(seed)),
            PolicyKind::SmoothWeighted => Box::new(SmoothWeighted::new()),
            PolicyKind::WeightedRandom => Box::new(WeightedRandom::seeded(seed)),
            PolicyKind::LeastRequest => Box::new(LeastRequest::seeded(seed)),
            PolicyKind::TwoChoices => Box::new(TwoChoices::least_request(seed)),
            PolicyKind::PeakEwma => Box::new(TwoChoices::peak_ewma(seed)),
            PolicyKind::Maglev => Box::new(Maglev::seeded(seed)),
            PolicyKind::Ring => Box::new(Ring::seeded(seed)),
            PolicyKind::BoundedMaglev => Box::new(Maglev::seeded(seed).bounded(EXCESS)),
            PolicyKind::BoundedRing => Box::new(Ring::seeded(seed).bounded(EXCESS)),
        }
    }
}

/// The retry policy. A failed request is retried only if that is safe (`docs/proxy.md`) and within the
/// budget.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Retries {
    /// Maximum number of attempts, including the first. Default: 3.
    pub tries: u32,
    /// The limit on retries in proportion to requests.
    pub budget: BudgetSettings,
    /// How many bytes of a request body are buffered for a retry until the response starts. Default: 16 KiB.
    pub kept_body: usize,
}

impl Default for Retries {
    fn default() -> Self {
        Retries { tries: 3, budget: BudgetSettings::default(), kept_body: 16 * 1024 }
    }
}

/// Size and concurrency limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Limits {
    /// Maximum number of concurrent client connections. Further ones are closed immediately. Default: 20,000.
    pub connections: usize,
    /// Maximum number of concurrent requests. Further ones get a 503 response. Default: 10,000.
    pub requests: usize,
    /// Maximum size of a request head in bytes, at least 8 KiB. Default: 16 KiB.
    pub head_bytes: usize,
    /// Maximum number of headers in a request. Default: 100.
    pub headers: usize,
    /// Maximum size of a request body in bytes. Default: 1 GiB.
    pub body_bytes: u64,
    /// Maximum number of concurrent requests on one HTTP/2 client connection. Default: 128.
    pub streams: u32,
    /// Idle connections that each worker keeps to each instance. Default: 256.
    pub idle_upstream: usize,
    /// Maximum number of concurrent requests on one HTTP/2 connection to an instance. Default: 100.
    pub upstream_streams: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            connections: 20_000,
            requests: 10_000,
            head_bytes: 16 * 1024,
            headers: 100,
            body_bytes: 1024 * 1024 * 1024,
            streams: 128,
            idle_upstream: 256,
            upstream_streams: 100,
        }
    }
}

/// Timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Times {
    /// Timeout from the first byte of a request to the end of its head. It also applies to the TLS handshake.
    /// Default: 10 s.
    pub head: Duration,
    /// Idle timeout for a client connection without a request. Default: 75 s.
    pub idle: Duration,
    /// Timeout from the end of a request to the start of its response, across all attempts. Default: 60 s. A
    /// gRPC call uses its own deadline instead, or `stream_idle` if it has none.
    pub request: Duration,
    /// Timeout for each attempt of a retryable request. If it is `None`, only `request` applies.
    pub each_try: Option<Duration>,
    /// Idle timeout for a body, a tunnel or a UDP flow. Default: 300 s.
    pub stream_idle: Duration,
    /// Timeout for connecting to an instance, including TLS. Default: 2 s. In `udp` mode, an instance that is
    /// unhealthy or was removed loses its flows when it has been silent for this long.
    pub connect: Duration,
    /// Idle timeout for a connection to an instance. Default: 4 s, because many servers close idle
    /// connections after 5 s. If an instance announces a shorter timeout, that applies.
    pub upstream_idle: Duration,
}

impl Default for Times {
    fn default() -> Self {
        Times {
            head: Duration::from_secs(10),
            idle: Duration::from_secs(75),
            request: Duration::from_secs(60),
            each_try: None,
            stream_idle: Duration::from_secs(300),
            connect: Duration::from_secs(2),
            upstream_idle: Duration::from_secs(4),
        }
    }
}

/// TLS for client connections. The files are in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct TlsSettings {
    /// The certificate, followed by its intermediate certificates.
    pub certificates: PathBuf,
    /// The private key of the certificate.
    pub key: PathBuf,
}

/// TLS for connections to instances.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct UpstreamTlsSettings {
    /// The PEM file with the root certificates that the instances' certificates must chain to.
    pub roots: PathBuf,
    /// The name that the instances' certificates must contain. `None` uses each instance's address.
    pub name: Option<Arc<str>>,
}
