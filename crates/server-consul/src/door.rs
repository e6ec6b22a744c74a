//! Takes a request from the port: identifies and admits its caller, reads its body, and gives the answer its headers.

use std::convert::Infallible;

use bramah_consul::agent_calls;
use bramah_consul::problem::{Kind, Result, invalid};
use bramah_consul::request::{INDEX, KNOWN_LEADER, MAX_BODY_BYTES, Target, read_body};
use bramah_machine::{Principal, State};
use bramah_server_front::admission::{NoMemory, REQUEST_COPIES};
use bramah_server_front::connection::{Connection, Entrance};
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::metrics::{RequestKind, RequestOutcome};
use bramah_server_front::protocol::{Flow, Protocol, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, stream};
use http::header::{CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Request};
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use tokio::time::Instant;
use tonic::body::Body;

use crate::answer::{Answer, JSON};
use crate::call::Call;
use crate::start::ConsulFront;
use crate::writer::Caller;
use crate::{api, failures};

/// A body is sent in such pieces, so that one which many clients share is not charged to each of them as a whole.
const PIECE_BYTES: usize = 16 << 10;

/// Consul's API at one port.
struct Door {
    consul: ConsulFront,
    entrance: Entrance,
}

impl ConsulFront {
    /// Its own port has nothing else. On the others, it takes only the requests of agents.
    pub fn protocol(&self, entrance: Entrance) -> std::sync::Arc<dyn Protocol> {
        std::sync::Arc::new(Door { consul: self.clone(), entrance })
    }
}

impl Protocol for Door {
    fn recognise(&self, head: &Parts) -> Option<Flow> {
        (self.entrance == Entrance::Consul || head.headers.contains_key(agent_calls::NODE))
            .then(Flow::default)
    }

    fn serve(&self, request: Request<Body>, connection: Connection) -> BoxFuture<'static, Response> {
        let answering = answer(self.consul.clone(), request, connection);
        answering
            .map(|answered| in_pieces(answered.map_or_else(|problem| problem.response(), with_headers)))
            .boxed()
    }

    fn no_memory(&self, was_done: bool) -> Response {
        in_pieces(Kind::Unavailable { may_have_been_done: was_done }.because(NoMemory).response())
    }
}

async fn answer(door: ConsulFront, request: Request<Body>, connection: Connection) -> Result<Answer> {
    let (front, (head, body), mut arrived) = (&door.front, request.into_parts(), Instant::now());
    let target = Target::of(&head)?;
    let (handler, name_at) = api::route(&head.method, &target.path)?;
    let (kind, is_pretty, blocks) =
        (handler.kind(&head.method), target.has("pretty"), target.has("index") || target.has("hash"));
    let answering = async {
        let consul = door.ready().await?;
        let identity = identify(&door, &head, &target, &connection)?;
        front.count_calls(&identity.principal, connection.remote, "consul", kind, 1);
        let agent = head
            .headers
            .get(agent_calls::NODE)
            .map(|name| String::from_utf8_lossy(name.as_bytes()).into_owned());
        if agent.as_ref().is_some_and(|name| name.is_empty() || consul.is_cell(name)) {
            return Err(invalid("the node of an agent needs a name other than that of the cell; use --node"));
        }
        if kind != RequestKind::KeepAlive {
            front.admission.rates.wait(&identity.principal, None).await.map_err(failures::of_cell)?;
        }
        let limit = if target.path.starts_with(agent_calls::PREFIX) {
            agent_calls::MAX_BODY_BYTES
        } else {
            MAX_BODY_BYTES
        };
        let mut charge = connection.memory.empty_charge();
        let body = read_body(body, limit, |bytes| {
            charge.grow_request(REQUEST_COPIES * bytes).map_err(failures::of_cell)
        })
        .await?;
        let caller = Caller { identity, address: Some(connection.remote) };
        let registers = matches!(handler, api::Handler::Put(RequestKind::Write, _));
        let voucher = (registers && agent.is_some()).then(|| voucher(&door, &head, &connection)).flatten();
        let call =
            Call { consul, voucher, caller, target, name_at, body, agent, memory: connection.memory.clone() };
        handler.answer(&head.method, call)?.await
    };
    let answered = answering.await;
    let outcome = match answered.as_ref().map_err(|problem| problem.kind) {
        Ok(_) => RequestOutcome::Ok,
        Err(Kind::Overloaded) => RequestOutcome::Overloaded,
        Err(Kind::Unavailable { .. }) => RequestOutcome::Unavailable,
        Err(_) => RequestOutcome::Refused,
    };
    // The time for which a client wants to wait is no latency.
    if blocks {
        arrived = Instant::now();
    }
    front.observer.requests().count(kind, outcome, arrived.elapsed());
    answered.map(|answer| if is_pretty { indented(answer) } else { answer })
}

fn identify(
    ConsulFront { front, .. }: &ConsulFront,
    head: &Parts,
    target: &Target,
    connection: &Connection,
) -> Result<Identity> {
    let nobody = head.headers.contains_key(agent_calls::FORWARDED).then(|| Ok(Identity::anonymous()));
    let identify =
        |token| front.authenticator.identify(token, nobody.as_ref().unwrap_or(&connection.certified));
    match identify(target.token.as_deref()) {
        // Old configurations have tokens of Consul.
        Err(failure) if !front.cell.read(State::uses_acls) => identify(None).map_err(|_| failure),
        identified => identified,
    }
    .map_err(failures::of_cell)
}

/// The agent that has forwarded a request, by its token or its certificate.
fn voucher(door: &ConsulFront, head: &Parts, connection: &Connection) -> Option<Principal> {
    let token = head.headers.get(agent_calls::VOUCHER).and_then(|token| token.to_str().ok());
    let identity =
        door.front.authenticator.identify(token.filter(|it| !it.is_empty()), &connection.certified);
    identity.ok().map(|identity| identity.principal)
}

/// Only as much as a person would read.
fn indented(answer: Answer) -> Answer {
    let body =
        Some(&answer.body).filter(|body| answer.media_type == Some(JSON) && body.len() <= MAX_BODY_BYTES);
    match body.and_then(|body| serde_json::from_slice::<serde_json::Value>(body).ok()) {
        Some(value) => Answer { body: format!("{value:#}\n").into(), ..answer },
        None => answer,
    }
}

fn with_headers(
    Answer { status, media_type, body, index, hash, staleness, is_filtered, cause }: Answer,
) -> http::Response<Bytes> {
    let mut response = http::Response::new(body);
    *response.status_mut() = status;
    let (headers, text) = (response.headers_mut(), HeaderValue::from_static);
    headers.extend(media_type.map(|media_type| (CONTENT_TYPE, text(media_type))));
    if media_type.is_some_and(|media_type| media_type != JSON) {
        headers
            .extend([(X_CONTENT_TYPE_OPTIONS, text("nosniff")), (CONTENT_SECURITY_POLICY, text("sandbox"))]);
    }
    if let Some(index) = index {
        let last_contact_ms = staleness.unwrap_or_default().as_millis() as u64;
        headers.insert(const { HeaderName::from_static(INDEX) }, index.into());
        headers.insert(
            const { HeaderName::from_static(KNOWN_LEADER) },
            text(if staleness.is_none() { "true" } else { "false" }),
        );
        headers.insert(const { HeaderName::from_static("x-consul-lastcontact") }, last_contact_ms.into());
    }
    if is_filtered {
        headers.insert("x-consul-results-filtered-by-acls", text("true"));
    }
    if let Some(Ok(cause)) = cause.map(HeaderValue::try_from) {
        headers.insert("bramah-cause", cause);
    }
    if let Some(Ok(hash)) = hash.map(HeaderValue::try_from) {
        headers.insert("x-consul-contenthash", hash);
    }
    response
}

fn in_pieces(response: http::Response<Bytes>) -> Response {
    let (mut head, mut rest) = response.into_parts();
    if rest.len() <= PIECE_BYTES {
        return Response::from_parts(head, Body::new(Full::new(rest)));
    }
    head.headers.insert(CONTENT_LENGTH, rest.len().into());
    let next = move || {
        (!rest.is_empty())
            .then(|| Ok::<_, Infallible>(Frame::data(rest.split_to(rest.len().min(PIECE_BYTES)))))
    };
    Response::from_parts(head, Body::new(StreamBody::new(stream::iter(std::iter::from_fn(next)))))
}
