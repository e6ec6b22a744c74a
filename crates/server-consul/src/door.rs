//! Takes a request from the port: identifies and admits its caller, reads its body, and gives the answer its headers.

use bramah_consul::agent_calls;
use bramah_consul::filter::Filter;
use bramah_consul::problem::{Kind, Result, invalid};
use bramah_consul::request::{MAX_BODY_BYTES, Target, greeting, read_body};
use bramah_machine::{Principal, State};
use bramah_server_front::admission::{NoMemory, REQUEST_COPIES};
use bramah_server_front::connection::{Connection, Entrance};
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::protocol::{Flow, Protocol, Response};
use bramah_server_front::reports::metrics::{RequestKind, RequestOutcome};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use http::Request;
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use tokio::time::Instant;
use tonic::body::Body;

use crate::call::Call;
use crate::start::ConsulFront;
use crate::writer::Caller;
use crate::{api, failures};
use bramah_consul::answer::{Answer, Pieces};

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
        answering.map(|answered| answered.map_or_else(|problem| whole(problem.response()), respond)).boxed()
    }

    fn no_memory(&self, was_done: bool) -> Response {
        whole(Kind::Unavailable { may_have_been_done: was_done }.because(NoMemory).response())
    }
}

async fn answer(door: ConsulFront, request: Request<Body>, connection: Connection) -> Result<Answer> {
    let front = &door.front;
    let (head, body) = request.into_parts();
    let mut arrived = Instant::now();
    if let Some(greeting) = greeting(&head) {
        return Ok(Answer::text(greeting));
    }
    let target = Target::of(&head)?;
    let (handler, name_at) = api::route(&head.method, &target.path)?;
    let kind = handler.kind(&head.method);
    let is_pretty = target.has("pretty");
    let blocks = target.has("index") || target.has("hash");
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
        let principal = identity.principal.clone();
        let caller = Caller { identity, address: Some(connection.remote) };
        let registers = matches!(handler, api::Handler::Put(RequestKind::Write, _));
        let voucher = (registers && agent.is_some()).then(|| voucher(&door, &head, &connection)).flatten();
        let call = Call {
            consul,
            voucher,
            caller,
            target,
            name_at,
            body,
            agent,
            filter: Filter::default(),
            memory: connection.memory.clone(),
        };
        handler
            .answer(&head.method, call)?
            .await
            .map_err(|problem| failures::explained(front, &principal, problem))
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
    answered.map(|answer| if is_pretty { answer.indented() } else { answer })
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

fn respond(mut answer: Answer) -> Response {
    match answer.long_body.take() {
        Some(body) => in_pieces(answer.response().into_parts().0, body.length, (body.pieces)()),
        None => whole(answer.response()),
    }
}

fn whole(response: http::Response<Bytes>) -> Response {
    let (head, body) = response.into_parts();
    if body.len() <= PIECE_BYTES {
        return Response::from_parts(head, Body::new(Full::new(body)));
    }
    in_pieces(head, body.len(), Box::new(std::iter::once(Ok(body))))
}

fn in_pieces(mut head: http::response::Parts, length: usize, mut pieces: Pieces) -> Response {
    head.headers.insert(CONTENT_LENGTH, length.into());
    let mut rest = Bytes::new();
    let next = move || {
        if rest.is_empty() {
            match pieces.next()? {
                Ok(piece) => rest = piece,
                Err(problem) => return Some(Err(tonic::Status::unavailable(problem.text))),
            }
        }
        Some(Ok(Frame::data(rest.split_to(rest.len().min(PIECE_BYTES)))))
    };
    // Writing a piece takes time, even if the caller may read nothing of it.
    let frames = stream::iter(std::iter::from_fn(next)).filter_map(async |frame| {
        tokio::task::consume_budget().await;
        (!frame.as_ref().is_ok_and(|it: &Frame<Bytes>| it.data_ref().is_some_and(Bytes::is_empty)))
            .then_some(frame)
    });
    Response::from_parts(head, Body::new(StreamBody::new(frames)))
}
