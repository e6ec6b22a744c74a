//! Sends HTTP/1.1 requests to the instances of a service (guarantee F-1).

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bramah_balance::key_of;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{HOST, HeaderValue};
use http::uri::Scheme;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use tonic::body::Body;
use tower::Service;

use super::balanced::{Balanced, CallSettings};
use super::call_error::CallError;
use super::connector::{BoxError, Connector, InFlight, Verdict};
use super::grpc::{KEY_HEADER, Repeatable};
use super::grpc_body::RequestBody;
use super::http_answer::HttpBody;
use super::http_pool::{Pool, Unsent};
use crate::discovery::follow::Follower;
use crate::discovery::registered::Registered;

/// A `tower` service that sends each HTTP request to an instance of a service, created by
/// [`Registry::http`](crate::discovery::Registry::http). Clones share its connections.
///
/// ```no_run
/// # async fn example(client: bramah_client::Client) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
/// use bramah_client::discovery::CallSettings;
/// use http_body_util::{BodyExt, Empty};
///
/// let web = client.registry().http("web", CallSettings::default()).await?;
/// let request = http::Request::get("http://web/greeting").body(Empty::<bytes::Bytes>::new())?;
/// let response = web.send(request).await?;
/// println!("{}: {:?}", response.status(), response.into_body().collect().await?.to_bytes());
/// # Ok(())
/// # }
/// ```
///
/// * Requests and responses use the same types as hyper, with any `http_body` body. With reqwest, convert
///   them from `reqwest::Request` and to `reqwest::Response`.
/// * The registry decides where a request goes. The authority of its URI only becomes the `Host` header, if there is
///   none yet.
/// * A request that was definitely not sent is retried on another instance. A request that may have been
///   sent, or that got a 502, 503 or 504 response, is retried if its method is idempotent (GET, HEAD,
///   OPTIONS, TRACE, PUT, DELETE) or it has the [`Repeatable`] extension. A request whose body is streamed or
///   larger than 256 KiB is sent only once.
/// * The response must begin within the [deadline](CallSettings::deadline).
/// * TLS and upgrades to other protocols are not supported.
#[derive(Clone, Debug)]
pub struct HttpChannel {
    service: Arc<str>,
    balanced: Balanced<HttpConnector, HttpRequest>,
}

impl HttpChannel {
    /// Creates a channel to the instances of `service`. `follower` must follow that service.
    pub fn new(service: &str, follower: Follower, settings: CallSettings) -> Self {
        let timeout = settings.connect;
        let balanced = Balanced::new(service, follower, HttpConnector { timeout }, settings);
        Self { service: service.into(), balanced }
    }

    /// Makes requests wait for an instance: see [`Balanced::wait_for_ready`].
    #[must_use]
    pub fn wait_for_ready(self) -> Self {
        Self { balanced: self.balanced.wait_for_ready(), ..self }
    }

    /// The underlying balanced service.
    #[must_use]
    pub fn balanced(&self) -> &Balanced<HttpConnector, HttpRequest> {
        &self.balanced
    }

    /// Sends a request.
    ///
    /// # Errors
    /// [`CallError`] says whether the request [may have been executed](CallError::may_have_been_done). A
    /// response with an error status is not an error here. [`CallError::Unencrypted`] for a request to
    /// `https://`.
    pub async fn send<B>(&self, request: http::Request<B>) -> Result<http::Response<HttpBody>, CallError>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let (head, body) = request.into_parts();
        if head.uri.scheme() == Some(&Scheme::HTTPS) {
            return Err(CallError::Unencrypted { service: Arc::clone(&self.service) });
        }
        self.balanced.send(HttpRequest { head, body: RequestBody::gather(Body::new(body)) }).await
    }
}

impl<B> Service<http::Request<B>> for HttpChannel
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = http::Response<HttpBody>;
    type Error = CallError;
    type Future = BoxFuture<'static, Result<http::Response<HttpBody>, CallError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), CallError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let channel = self.clone();
        Box::pin(async move { channel.send(request).await })
    }
}

/// An HTTP request to an instance.
#[derive(Debug)]
pub struct HttpRequest {
    head: http::request::Parts,
    body: RequestBody,
}

/// Connects to instances that support HTTP/1.1, without TLS.
#[derive(Clone, Debug)]
pub struct HttpConnector {
    timeout: Duration,
}

/// The connections to an instance.
#[derive(Clone, Debug)]
pub struct HttpConnection(Arc<Pool>);

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct HttpError {
    #[source]
    error: BoxError,
    /// The request, if it was not sent. It is in a lock because threads share errors, and cannot share a body.
    request: Mutex<Option<Box<HttpRequest>>>,
}

impl Connector<HttpRequest> for HttpConnector {
    type Service = HttpConnection;
    type Response = http::Response<HttpBody>;
    type Error = HttpError;

    fn connect(
        &self,
        instance: &Registered,
    ) -> impl Future<Output = Result<HttpConnection, BoxError>> + Send + 'static {
        let authority = instance.instance.authority();
        let timeout = self.timeout;
        async move { Ok(HttpConnection(Pool::begin(authority, timeout).await?)) }
    }

    fn is_alive(&self, connection: &HttpConnection) -> bool {
        connection.0.is_alive()
    }

    fn copy(&self, request: &HttpRequest) -> Option<HttpRequest> {
        Some(HttpRequest { head: request.head.clone(), body: request.body.copy()? })
    }

    fn may_repeat(&self, request: &HttpRequest) -> bool {
        // RFC 9110 §9.2.2.
        let idempotent =
            [Method::GET, Method::HEAD, Method::OPTIONS, Method::TRACE, Method::PUT, Method::DELETE];
        idempotent.contains(&request.head.method) || request.head.extensions.get::<Repeatable>().is_some()
    }

    fn key(&self, request: &HttpRequest) -> Option<u64> {
        Some(key_of(request.head.headers.get(KEY_HEADER)?.as_bytes()))
    }

    fn unsent(&self, mut error: HttpError) -> Result<HttpRequest, HttpError> {
        error.request.get_mut().take().map(|request| *request).ok_or(error)
    }

    fn judge(&self, response: &http::Response<HttpBody>) -> Verdict {
        match response.status() {
            StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => {
                Verdict::Failed
            }
            _ => Verdict::Well,
        }
    }

    fn finish(&self, response: http::Response<HttpBody>, call: InFlight) -> http::Response<HttpBody> {
        let failed = response.status().is_server_error();
        response.map(|body| body.tracking(call, failed))
    }
}

impl Service<HttpRequest> for HttpConnection {
    type Response = http::Response<HttpBody>;
    type Error = HttpError;
    type Future = BoxFuture<'static, Result<http::Response<HttpBody>, HttpError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), HttpError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: HttpRequest) -> Self::Future {
        let pool = self.0.clone();
        Box::pin(async move {
            let HttpRequest { mut head, body } = request;
            set_target(&mut head, pool.authority());
            match pool.send(http::Request::from_parts(head, body.into_body())).await {
                Ok((response, sender)) => Ok(response.map(|body| HttpBody::new(body, sender, pool))),
                Err(Unsent { error, request }) => {
                    let request = request.map(|request| {
                        let (head, body) = request.into_parts();
                        Box::new(HttpRequest { head, body: RequestBody::Stream(body) })
                    });
                    Err(HttpError { error, request: Mutex::new(request) })
                }
            }
        })
    }
}

/// Writes the head as HTTP/1.1 has it: the path in the first line, and the authority in a header.
fn set_target(head: &mut http::request::Parts, instance: &str) {
    head.version = http::Version::HTTP_11;
    if !head.headers.contains_key(HOST) {
        let authority = head.uri.authority().map_or(instance, |authority| authority.as_str());
        // A URI may have a name and a password, which do not belong into the header.
        let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
        if let Ok(host) = HeaderValue::from_str(host) {
            head.headers.insert(HOST, host);
        }
    }
    let path = head.uri.path_and_query().cloned();
    head.uri = path.map_or_else(|| http::Uri::from_static("/"), http::Uri::from);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_shared<T: Send + Sync + 'static>() {}

    #[test]
    fn clients_of_other_libraries_can_take_an_answer() {
        // `reqwest::Body::wrap` requires it.
        is_shared::<HttpBody>();
        is_shared::<HttpChannel>();
    }

    #[test]
    fn a_request_names_its_path_and_its_host() {
        for (uri, host, path) in [
            ("http://web/a?b=c", "web", "/a?b=c"),
            ("http://me:secret@web:80", "web:80", "/"),
            ("http://web?b", "web", "/?b"),
            ("/a", "10.0.0.7:8080", "/a"),
        ] {
            let (mut head, ()) = http::Request::get(uri).body(()).unwrap().into_parts();
            set_target(&mut head, "10.0.0.7:8080");
            assert_eq!((head.headers[HOST].to_str().unwrap(), head.uri.to_string()), (host, path.to_owned()));
        }
    }
}
