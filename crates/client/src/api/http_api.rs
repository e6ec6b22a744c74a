//! Requests to the HTTP API of one replica, with the TLS settings and the token of a client.

use bramah_wire::transport::channel;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::transport::Channel;
use tower::ServiceExt;

use super::builder::ClientBuilder;
use crate::error::with_causes;
use crate::session::link::TIMEOUTS;

const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// A connection. Its caller sets the deadlines.
#[derive(Clone)]
pub struct HttpApi {
    channel: Channel,
    credentials: HeaderMap,
}

impl HttpApi {
    /// Connects to the replica at `address`.
    ///
    /// # Errors
    /// Why it cannot be reached.
    pub async fn connect(builder: &ClientBuilder, address: &str) -> Result<HttpApi, String> {
        let credentials = builder.token.sign(()).await?.into_parts().0.into_headers();
        let (address, transport) = builder.way_to(address).await.map_err(|error| error.to_string())?;
        let channel = channel(transport, address, TIMEOUTS).await.map_err(|error| with_causes(&error))?;
        Ok(HttpApi { channel, credentials })
    }

    /// Sends a request whose URI has only a path and a query.
    ///
    /// # Errors
    /// Why there is no response. The request may have been done.
    pub async fn send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        request.headers_mut().extend(self.credentials.clone());
        let sending = self.channel.clone().oneshot(request.map(|body| Body::new(Full::new(body))));
        let (head, body) = sending.await.map_err(|error| with_causes(&error))?.into_parts();
        let body =
            Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(|error| error.to_string())?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}
