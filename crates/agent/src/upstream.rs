//! One connection to one replica, and the move to another when that fails.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bramah_client::Client;
use bramah_consul::agent_calls::PREFIX;
use bramah_consul::problem::{Kind, MAY_HAVE_BEEN_DONE, Problem, Result, unavailable};
use bramah_consul::request::KNOWN_LEADER;
use bramah_wire::tls::{ConnectSettings, TlsTransport};
use bramah_wire::transport::{Tcp, Transport, first_success};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep, timeout};

/// For how long other replicas are tried after a failure.
const RETRY_LIMIT: Duration = Duration::from_secs(7);
/// How long a replica may take besides the wait of a blocking query.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
const CONNECT_LIMIT: Duration = Duration::from_secs(3);
/// After this time, the next address is tried beside a silent one.
const HEAD_START: Duration = Duration::from_millis(250);
/// How often a silent replica is pinged, and how long it has to answer.
const PING: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(3));

type Connection = Arc<SendRequest<Full<Bytes>>>;

pub(crate) struct Upstream {
    transport: Arc<dyn Transport>,
    /// It finds members that were added after the start.
    pub(crate) client: SetOnce<Client>,
    current: parking_lot::Mutex<Option<Connection>>,
    /// The next to try comes first. It is locked while a connection is made.
    addresses: tokio::sync::Mutex<Vec<String>>,
}

/// How a request may be sent again.
#[derive(Clone, Copy)]
pub(crate) enum Repeat {
    /// Only if it was certainly not done.
    IfNotDone,
    Always,
    /// Also if a replica has not answered within this time.
    After(Duration),
    /// It is a blocking query, which waits for this long in all.
    Waiting(Duration),
}

/// How an agent on a real host reaches the replicas.
pub fn transport(tls: Option<&ConnectSettings>) -> std::result::Result<Arc<dyn Transport>, String> {
    match tls {
        Some(_) => {
            Ok(Arc::new(TlsTransport::new(Arc::new(Tcp), tls, None).map_err(|error| error.to_string())?))
        }
        None => Ok(Arc::new(Tcp)),
    }
}

impl Upstream {
    pub(crate) fn new(transport: Arc<dyn Transport>, mut addresses: Vec<String>) -> Upstream {
        rand::seq::SliceRandom::shuffle(&mut addresses[..], &mut rand::rng());
        Upstream {
            transport,
            client: SetOnce::new(),
            current: Default::default(),
            addresses: addresses.into(),
        }
    }

    pub(crate) async fn send(&self, request: Request<Bytes>, repeat: Repeat) -> Result<Response<Bytes>> {
        let began = Instant::now();
        let mut failing_since = None;
        let mut was_uncertain = false;
        loop {
            let wait = if let Repeat::Waiting(wait) = repeat {
                Some(wait.saturating_sub(began.elapsed()))
            } else {
                None
            };
            let limit = if let Repeat::After(limit) = repeat {
                limit
            } else {
                ANSWER_LIMIT + wait.unwrap_or_default()
            };
            let tried = Instant::now();
            let Problem { kind, text, .. } = match self.try_once(&request, wait, limit).await {
                Err(problem) if matches!(problem.kind, Kind::Unavailable { .. }) => problem,
                result => return result,
            };
            was_uncertain |= kind == Kind::Unavailable { may_have_been_done: true };
            if wait.is_some() && tried.elapsed() > RETRY_LIMIT {
                failing_since = None;
            }
            let failing_for = failing_since.get_or_insert_with(Instant::now).elapsed();
            if failing_for > RETRY_LIMIT || (was_uncertain && matches!(repeat, Repeat::IfNotDone)) {
                return Err(Kind::Unavailable { may_have_been_done: was_uncertain }.because(text));
            }
            sleep(failing_for.clamp(Duration::from_millis(10), Duration::from_millis(500))).await;
        }
    }

    async fn try_once(
        &self,
        request: &Request<Bytes>,
        wait: Option<Duration>,
        limit: Duration,
    ) -> Result<Response<Bytes>> {
        let connection = timeout(CONNECT_LIMIT, self.connection())
            .await
            .map_err(|_| unavailable("no replica answers"))??;
        let mut copy = request.clone().map(Full::new);
        let uri = request.uri();
        // The first `wait` counts.
        let rest = wait.map(|wait| format!("wait={}ms&", wait.as_millis() + 1)).unwrap_or_default();
        let uri = format!("http://cell{}?{rest}{}", uri.path(), uri.query().unwrap_or_default());
        *copy.uri_mut() = uri.parse().map_err(|error| Kind::Invalid.because(error))?;
        let failed = |may_have_been_done, why: &dyn Error| {
            Kind::Unavailable { may_have_been_done }
                .because(format_args!("the connection to a replica has failed: {why}"))
        };
        let exchange = async {
            let sent = SendRequest::clone(&connection).try_send_request(copy).await;
            let response =
                sent.map_err(|it| failed(it.message().is_none() && !was_refused(it.error()), it.error()))?;
            let (head, body) = response.into_parts();
            let body = body.collect().await.map_err(|error| failed(true, &error))?.to_bytes();
            match head.headers.get(MAY_HAVE_BEEN_DONE) {
                Some(done) => Err(Kind::Unavailable { may_have_been_done: done == "true" }
                    .because(String::from_utf8_lossy(&body))),
                // Bramah's own HTTP API has answered.
                None if head.headers.get(CONTENT_TYPE).is_some_and(|it| it == "application/problem+json") => {
                    Err(unavailable("a replica has no API for agents; upgrade all replicas"))
                }
                None if head.status == StatusCode::NOT_IMPLEMENTED
                    && request.uri().path()["/v1/".len()..].starts_with(PREFIX) =>
                {
                    Err(unavailable("a replica is older than this agent; upgrade all replicas"))
                }
                None => Ok(Response::from_parts(head, body)),
            }
        };
        let result = timeout(limit, exchange).await.unwrap_or_else(|late| Err(failed(true, &late)));
        if !result
            .as_ref()
            .is_ok_and(|response| response.headers().get(KNOWN_LEADER).is_none_or(|known| known == "true"))
        {
            self.current.lock().take_if(|current| Arc::ptr_eq(current, &connection));
        }
        result
    }

    async fn connection(&self) -> Result<Connection> {
        let mut addresses = self.addresses.lock().await;
        if let Some(current) = self.current.lock().clone().filter(|current| !current.is_closed()) {
            return Ok(current);
        }
        let learned = self
            .client
            .get()
            .and_then(Client::session)
            .map(|session| session.address)
            .filter(|it| !addresses.contains(it));
        addresses.extend(learned);
        let mut attempts = Vec::new();
        for (place, address) in addresses.iter().cloned().enumerate() {
            attempts.push(async move {
                self.connect(&address)
                    .await
                    .map(|it| (place, it))
                    .map_err(|error| format!("{address}: {error}"))
            });
        }
        let connected = first_success(attempts, HEAD_START)
            .await
            .unwrap_or_else(|| Err("there is no address".to_owned()));
        let (place, connection) =
            connected.map_err(|why| unavailable(format_args!("no replica can be reached: {why}")))?;
        addresses.rotate_left(place + 1);
        Ok(Arc::clone(self.current.lock().insert(connection)))
    }

    async fn connect(&self, address: &str) -> std::io::Result<Connection> {
        let stream = self.transport.connect(address).await?;
        let mut settings = Builder::new(TokioExecutor::new());
        settings
            .timer(TokioTimer::new())
            .keep_alive_interval(PING.0)
            .keep_alive_timeout(PING.1)
            .keep_alive_while_idle(true);
        let (sender, connection) =
            settings.handshake(TokioIo::new(stream)).await.map_err(std::io::Error::other)?;
        tokio::spawn(connection);
        Ok(Arc::new(sender))
    }
}

/// Whether a replica that is stopping has said that it did not take the request.
fn was_refused(error: &hyper::Error) -> bool {
    let error = error.source().and_then(|source| source.downcast_ref::<h2::Error>());
    error.is_some_and(|it| {
        it.is_remote() && (it.is_go_away() || it.reason() == Some(h2::Reason::REFUSED_STREAM))
    })
}
