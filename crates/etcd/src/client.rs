//! A client for a single connection to a cell or to etcd. It does not retry, reconnect or set timeouts.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bramah_wire::transport::{Tcp, Transport};
use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderValue, Uri};
use prost::Message;
use tokio_util::task::AbortOnDropHandle;

use crate::framing::{Deframer, decode, frame};
use crate::methods::Typed;
use crate::status::{Code, Status};

/// How much the server may send ahead on one stream, and on the connection.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 1 << 30;

/// A connection. Clones share it, and it closes when the last clone and the last stream are dropped.
#[derive(Clone, Debug)]
pub struct Client {
    calls: SendRequest<Bytes>,
    authority: Authority,
    pub(crate) token: Option<HeaderValue>,
    /// etcd counts requests by this label.
    pub(crate) label: Option<&'static str>,
    connection: Arc<AbortOnDropHandle<()>>,
}

/// The sending half of a call. Requests are buffered in memory until the server accepts them.
#[derive(Debug)]
pub struct Requests<M>(SendStream<Bytes>, PhantomData<fn(M)>);

/// The receiving half of a call. Dropping both halves cancels the call.
#[derive(Debug)]
pub struct Responses<M> {
    head: ResponseFuture,
    body: Option<RecvStream>,
    has_ended: bool,
    deframer: Deframer,
    _connection: Arc<AbortOnDropHandle<()>>,
    message: PhantomData<fn() -> M>,
}

/// What the transport reports. A call that fails so may have been done.
pub(crate) fn broken(error: impl fmt::Display) -> Status {
    Status::new(Code::Unavailable, error)
}

impl Client {
    /// Connects to `host:port`.
    ///
    /// # Errors
    /// If the address is invalid or the connection fails.
    pub async fn connect(transport: &dyn Transport, address: &str) -> Result<Client, Status> {
        let authority = address.parse().map_err(|error| Status::new(Code::InvalidArgument, error))?;
        let stream = transport.connect(address).await.map_err(broken)?;
        let mut settings = h2::client::Builder::new();
        settings.initial_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
        let (calls, connection) = settings.enable_push(false).handshake(stream).await.map_err(broken)?;
        // Each call reports the error of the connection.
        let connection = Arc::new(AbortOnDropHandle::new(tokio::spawn(async { drop(connection.await) })));
        Ok(Client { calls, authority, token: None, label: None, connection })
    }

    /// Connects to `host:port` over TCP, without TLS.
    ///
    /// # Errors
    /// See [`Client::connect`].
    pub async fn connect_in_plain_text(address: &str) -> Result<Client, Status> {
        Client::connect(&Tcp, address).await
    }

    /// Returns a client that shares this connection and sends an etcd Auth token or a cell token with each call.
    ///
    /// # Errors
    /// If the token is not a valid header value.
    pub fn with_token(&self, token: &str) -> Result<Client, Status> {
        let mut token =
            HeaderValue::try_from(token).map_err(|error| Status::new(Code::InvalidArgument, error))?;
        token.set_sensitive(true);
        Ok(Client { token: Some(token), ..self.clone() })
    }

    pub(crate) fn without_token(&self) -> Client {
        Client { token: None, ..self.clone() }
    }

    /// Makes a unary call.
    ///
    /// # Errors
    /// The server's error, or [`Code::Unavailable`] if the connection fails.
    pub async fn call<Q: Message, R: Message + Default>(
        &self,
        method: Typed<Q, R>,
        request: &Q,
    ) -> Result<R, Status> {
        self.call_at(method.0.path(), request).await
    }

    /// The same for a method that a cell does not have.
    pub(crate) async fn call_at<Q: Message, R: Message + Default>(
        &self,
        path: &'static str,
        request: &Q,
    ) -> Result<R, Status> {
        let mut responses = self.download_at(path, request).await?;
        let response =
            responses.next().await?.ok_or(Status::of(Code::Internal, "the server sent no response"))?;
        responses.next().await.map(|_| response)
    }

    /// Starts a server-streaming call.
    ///
    /// # Errors
    /// If the connection has failed.
    pub async fn download<Q: Message, R>(
        &self,
        method: Typed<Q, R>,
        request: &Q,
    ) -> Result<Responses<R>, Status> {
        self.download_at(method.0.path(), request).await
    }

    async fn download_at<Q: Message, R>(
        &self,
        path: &'static str,
        request: &Q,
    ) -> Result<Responses<R>, Status> {
        let (mut requests, responses) = self.open_at::<Q, R>(path).await?;
        // If the server has refused the call already, the responses say why.
        let _ = requests.0.send_data(frame(request), true);
        Ok(responses)
    }

    /// Starts a bidirectional streaming call.
    ///
    /// # Errors
    /// If the connection has failed.
    pub async fn open<Q, R>(&self, method: Typed<Q, R>) -> Result<(Requests<Q>, Responses<R>), Status> {
        self.open_at(method.0.path()).await
    }

    async fn open_at<Q, R>(&self, path: &'static str) -> Result<(Requests<Q>, Responses<R>), Status> {
        let mut calls = self.calls.clone().ready().await.map_err(broken)?;
        let (head, requests) = calls.send_request(self.head(path)?, false).map_err(broken)?;
        let responses = Responses {
            head,
            body: None,
            has_ended: false,
            deframer: Deframer::new(i32::MAX as usize),
            _connection: Arc::clone(&self.connection),
            message: PhantomData,
        };
        Ok((Requests(requests, PhantomData), responses))
    }

    fn head(&self, path: &'static str) -> Result<http::Request<()>, Status> {
        let uri = Uri::builder().scheme(Scheme::HTTP).authority(self.authority.clone());
        let mut head = http::Request::new(());
        *head.method_mut() = http::Method::POST;
        *head.uri_mut() = uri.path_and_query(PathAndQuery::from_static(path)).build().map_err(broken)?;
        let headers = head.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        if let Some(token) = &self.token {
            headers.insert("token", token.clone());
        }
        if let Some(label) = self.label {
            headers.insert("client-api-version", HeaderValue::from_static(label));
        }
        Ok(head)
    }
}

impl<M: Message> Requests<M> {
    /// Sends a request.
    ///
    /// # Errors
    /// If the call has ended.
    pub fn send(&mut self, request: &M) -> Result<(), Status> {
        self.0.send_data(frame(request), false).map_err(broken)
    }
}

impl<M: Message + Default> Responses<M> {
    /// Returns the next response, or `None` once the call has ended successfully. Cancel-safe.
    ///
    /// # Errors
    /// The server's error, or [`Code::Unavailable`] if the connection fails.
    pub async fn next(&mut self) -> Result<Option<M>, Status> {
        self.next_encoded().await?.map(decode).transpose()
    }

    /// Like [`Responses::next`], but does not decode the response.
    ///
    /// # Errors
    /// See [`Responses::next`].
    pub async fn next_encoded(&mut self) -> Result<Option<Bytes>, Status> {
        while !self.has_ended {
            if let Some(message) = self.deframer.pop()? {
                return Ok(Some(message));
            }
            if let Some(result) = self.receive().await? {
                self.has_ended = true;
                result?;
            }
        }
        Ok(None)
    }

    /// Waits for the next part of the response. Returns the result of the call if that was its end.
    async fn receive(&mut self) -> Result<Option<Result<(), Status>>, Status> {
        let Some(body) = &mut self.body else {
            let (head, body) = (&mut self.head).await.map_err(broken)?.into_parts();
            self.body = Some(body);
            return Ok(Status::in_headers(&head.headers));
        };
        if let Some(piece) = body.data().await.transpose().map_err(broken)? {
            let _ = body.flow_control().release_capacity(piece.len());
            self.deframer.push(piece);
            return Ok(None);
        }
        let result =
            body.trailers().await.map_err(broken)?.and_then(|trailers| Status::in_headers(&trailers));
        Ok(Some(result.unwrap_or_else(|| Err(broken("the call ended without a status")))))
    }
}
