//! Checks an instance once, by TCP, HTTP or the gRPC health protocol (guarantee R-3).

use bramah_wire::internal::{probe_grpc, probe_http};
use bramah_wire::registry::{CHECK_HOST, CHECK_PORT, CHECK_TLS, Check, Health, Instance, Probe};
use bramah_wire::transport::{Stream, Tcp};
use bytes::Bytes;

use crate::error::with_causes;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Observed {
    /// The health of the instance, according to this check.
    pub health: Health,
    /// The human-readable reason.
    pub note: String,
}

impl Observed {
    fn new(health: Health, note: impl Into<String>) -> Self {
        Self { health, note: note.into() }
    }
}

/// Checks an instance once. A timeout counts as a failure.
pub async fn probe(instance: &Instance, check: &Check) -> Observed {
    let port = instance.metadata.get(CHECK_PORT).map(|port| port.parse());
    let Ok(port) = port.unwrap_or(Ok(instance.port)) else {
        return Observed::new(Health::Critical, format!("the metadata `{CHECK_PORT}` is not a port"));
    };
    let authority = Instance::new(&instance.address, port).authority();
    let host = instance.metadata.get(CHECK_HOST).unwrap_or(&authority);
    let asked = async {
        let connect = |protocol| connect(instance, &authority, protocol);
        match &check.probe {
            Probe::Tcp => {
                connect(b"").await.map(|_| Observed::new(Health::Passing, "it accepts connections"))
            }
            Probe::Http { path } => http(connect(b"http/1.1").await?, host, path).await,
            Probe::Grpc { service } => grpc(connect(b"h2").await?, uses_tls(instance), host, service).await,
        }
    };
    match tokio::time::timeout(check.timeout(), asked).await {
        Ok(Ok(observed)) => observed,
        Ok(Err(problem)) => Observed::new(Health::Critical, format!("{authority}: {problem}")),
        Err(_) => {
            Observed::new(Health::Critical, format!("{authority}: no answer within {} ms", check.timeout_ms))
        }
    }
}

fn uses_tls(instance: &Instance) -> bool {
    instance.metadata.get(CHECK_TLS).is_some_and(|value| value == "true")
}

async fn connect(instance: &Instance, authority: &str, protocol: &[u8]) -> Result<Box<dyn Stream>, String> {
    let tcp = Tcp::stream(authority).await.map_err(|error| format!("no connection: {error}"))?;
    if !uses_tls(instance) {
        return Ok(Box::new(tcp));
    }
    let host = instance.metadata.get(CHECK_HOST).map(|host| host.split(':').next().unwrap_or(host));
    encrypt(tcp, host.unwrap_or(&instance.address), protocol)
        .await
        .map_err(|error| format!("no TLS: {error}"))
}

#[cfg(feature = "tls")]
use bramah_wire::tls::connect_unverified as encrypt;

#[cfg(not(feature = "tls"))]
async fn encrypt(_: impl Stream, _: &str, _: &[u8]) -> Result<Box<dyn Stream>, &'static str> {
    Err("this program was built without the feature `tls`")
}

async fn http(stream: Box<dyn Stream>, host: &str, path: &str) -> Result<Observed, String> {
    let request = http::Request::get(path)
        .header(http::header::HOST, host)
        .header(http::header::USER_AGENT, "bramah-check")
        .body(Bytes::new())
        .map_err(|error| error.to_string())?;
    let (health, response) = probe_http(stream, request, 0).await.map_err(|error| with_causes(&*error))?;
    Ok(Observed::new(health, format!("GET {path}: {}", response.status())))
}

async fn grpc(stream: Box<dyn Stream>, is_tls: bool, host: &str, service: &str) -> Result<Observed, String> {
    let (health, status) =
        probe_grpc(stream, is_tls, host, service).await.map_err(|error| with_causes(&*error))?;
    Ok(Observed::new(health, format!("grpc.health.v1: {status}")))
}
