//! Checks an instance once, by TCP, HTTP or the gRPC health protocol (guarantee R-3).

use bramah_wire::grpc_health::HealthCheckRequest;
use bramah_wire::grpc_health::health_check_response::ServingStatus;
use bramah_wire::grpc_health::health_client::HealthClient;
use bramah_wire::registry::{CHECK_HOST, CHECK_PORT, CHECK_TLS, Check, Health, Instance, Probe};
use bramah_wire::transport::{Stream, Tcp};
use bytes::Bytes;
use http_body_util::Empty;
use hyper_util::rt::TokioIo;
use tonic::transport::Endpoint;

use crate::error::with_causes;

/// The largest head of an answer.
const MAX_HEAD_BYTES: usize = 16 << 10;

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
            Probe::Grpc { service } => grpc(connect(b"h2").await?, host, service).await,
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

async fn connect(instance: &Instance, authority: &str, protocol: &[u8]) -> Result<Box<dyn Stream>, String> {
    let tcp = Tcp::stream(authority).await.map_err(|error| format!("no connection: {error}"))?;
    if instance.metadata.get(CHECK_TLS).is_none_or(|value| value != "true") {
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
    let mut builder = hyper::client::conn::http1::Builder::new();
    builder.max_buf_size(MAX_HEAD_BYTES);
    let (mut sender, connection) = builder
        .handshake::<_, Empty<Bytes>>(TokioIo::new(stream))
        .await
        .map_err(|error| with_causes(&error))?;
    let request = http::Request::get(path)
        .header(http::header::HOST, host)
        .header(http::header::USER_AGENT, "bramah-check")
        .header(http::header::CONNECTION, "close")
        .body(Empty::new())
        .map_err(|error| error.to_string())?;
    let answer = sender.send_request(request);
    tokio::pin!(answer);
    let answered = tokio::select! {
        answered = &mut answer => answered,
        // The connection may have ended after the answer, or without one.
        _ = connection => answer.await,
    };
    // The connection is dropped here, because only the status counts.
    let status = answered.map_err(|error| with_causes(&error))?.status();
    let health = match status.as_u16() {
        200..300 => Health::Passing,
        429 => Health::Warning,
        _ => Health::Critical,
    };
    Ok(Observed::new(health, format!("GET {path}: {status}")))
}

async fn grpc(stream: Box<dyn Stream>, host: &str, service: &str) -> Result<Observed, String> {
    let mut stream = Some(TokioIo::new(stream));
    let once =
        tower::service_fn(move |_| std::future::ready(stream.take().ok_or("the connection has ended")));
    let endpoint = Endpoint::from_shared(format!("http://{host}")).map_err(|error| with_causes(&error))?;
    let channel = endpoint.connect_with_connector(once).await;
    let channel = channel.map_err(|error| with_causes(&error))?;
    let request = HealthCheckRequest { service: service.to_owned() };
    let answer = HealthClient::new(channel).check(request).await.map_err(|status| with_causes(&status))?;
    let status = answer.get_ref().status();
    let health = if status == ServingStatus::Serving { Health::Passing } else { Health::Critical };
    Ok(Observed::new(health, format!("grpc.health.v1: {}", status.as_str_name())))
}
