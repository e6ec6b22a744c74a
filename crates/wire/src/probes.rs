//! The request of one health check on a new connection (guarantee R-3). The caller applies the timeout.

use bytes::Bytes;
use http::header::{CONNECTION, HeaderValue};
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use tonic::transport::Endpoint;

use crate::grpc_health::HealthCheckRequest;
use crate::grpc_health::health_check_response::ServingStatus;
use crate::grpc_health::health_client::HealthClient;
use crate::registry::Health;
use crate::transport::Stream;

/// The largest head of an answer.
const MAX_HEAD_BYTES: usize = 16 << 10;

/// Why a check got no answer.
pub type ProbeError = Box<dyn std::error::Error + Send + Sync>;

/// Sends a request over HTTP/1.1. Returns the health by its status, and the response with up to `body_bytes` of its body.
pub async fn probe_http(
    stream: Box<dyn Stream>,
    mut request: Request<Bytes>,
    body_bytes: usize,
) -> Result<(Health, Response<Vec<u8>>), ProbeError> {
    let mut builder = hyper::client::conn::http1::Builder::new();
    let (mut sender, connection) =
        builder.max_buf_size(MAX_HEAD_BYTES).handshake(TokioIo::new(stream)).await?;
    request.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    let sent = sender.send_request(request.map(Full::new));
    let mut answer = std::pin::pin!(async {
        let (head, mut body) = sent.await?.into_parts();
        let mut beginning = Vec::new();
        while beginning.len() < body_bytes
            && let Some(Ok(frame)) = body.frame().await
        {
            beginning.extend(frame.into_data().unwrap_or_default());
        }
        beginning.truncate(body_bytes);
        Ok::<_, hyper::Error>(Response::from_parts(head, beginning))
    });
    let response = tokio::select! {
        answered = &mut answer => answered,
        // The connection may have ended after the answer, or without one.
        _ = connection => answer.await,
    }?;
    let health = match response.status().as_u16() {
        200..300 => Health::Passing,
        429 => Health::Warning,
        _ => Health::Critical,
    };
    Ok((health, response))
}

/// Asks by gRPC's health protocol. Returns the health, and the name of the status.
pub async fn probe_grpc(
    stream: Box<dyn Stream>,
    is_tls: bool,
    host: &str,
    service: &str,
) -> Result<(Health, &'static str), ProbeError> {
    let mut stream = Some(TokioIo::new(stream));
    let once =
        tower::service_fn(move |_| std::future::ready(stream.take().ok_or("the connection has ended")));
    // The stream is already encrypted, but a server may refuse a request whose scheme does not say so.
    let origin = format!("{}://{host}", if is_tls { "https" } else { "http" }).parse()?;
    let channel =
        Endpoint::from_shared(format!("http://{host}"))?.origin(origin).connect_with_connector(once).await?;
    let request = HealthCheckRequest { service: service.to_owned() };
    let status = HealthClient::new(channel).check(request).await?.get_ref().status();
    Ok((
        if status == ServingStatus::Serving { Health::Passing } else { Health::Critical },
        status.as_str_name(),
    ))
}

#[cfg(test)]
mod tests {
    use hyper::server::conn::http2::Builder;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioExecutor;

    use super::*;

    #[tokio::test]
    async fn the_scheme_of_a_grpc_check_is_that_of_its_connection() {
        for (is_tls, expected) in [(false, "http://a:1/"), (true, "https://a:1/")] {
            let (ours, theirs) = tokio::io::duplex(1 << 16);
            let echo = service_fn(|request: Request<_>| async move {
                Ok::<_, ProbeError>(
                    tonic::Status::not_found(request.uri().to_string()).into_http::<Full<Bytes>>(),
                )
            });
            tokio::spawn(Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(theirs), echo));
            let refusal = probe_grpc(Box::new(ours), is_tls, "a:1", "").await.unwrap_err().to_string();
            assert!(refusal.contains(expected), "{refusal}");
        }
    }
}
