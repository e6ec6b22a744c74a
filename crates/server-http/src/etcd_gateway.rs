//! etcd's JSON gateway, `/version` and `/health` (docs/etcd.md).

use std::io;
use std::sync::Arc;

use bramah_etcd::framing::Deframer;
use bramah_etcd::{Code, Method, Status, VERSION, json};
use bramah_server_front::admission::Charge;
use bramah_server_front::calls::Front;
use bramah_server_front::connection::Connection;
use bramah_server_front::etcd::{EtcdService, Messages, REPLY_TOO_LARGE, flow, long, unread};
use bytes::{Buf, Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use http::StatusCode;
use http::request::Parts;
use http_body_util::BodyExt;
use serde_json::json;
use tonic::body::Body;

use crate::health::{excluded, query};
use crate::pacing::Turn;
use crate::response::{JSON, Response, respond, streamed};
use crate::{body, problem};

/// A longer request or response is translated on another thread.
const SHORT_BYTES: usize = 64 << 10;

/// A message takes this many times its size while it is translated, and each value in a request some more.
const COPIES: usize = 3;
const VALUE_BYTES: usize = 512;

pub(crate) fn version() -> Response {
    let versions = json!({ "etcdserver": VERSION, "etcdcluster": VERSION, "storage": VERSION });
    respond(StatusCode::OK, JSON, versions.to_string())
}

pub(crate) async fn health(front: &Front, etcd: &dyn EtcdService, head: &Parts) -> Response {
    let serializable = query(head).any(|part| part == "serializable=true");
    let excluded: Vec<_> = excluded(head).collect();
    let (status, health, reason) = match etcd.health(serializable, &excluded).await {
        None => (StatusCode::OK, "true", String::new()),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, "false", reason),
    };
    let mut response = respond(status, JSON, json!({ "health": health, "reason": reason }).to_string());
    response.headers_mut().extend(front.cause_header());
    response
}

pub(crate) async fn call(
    front: &Arc<Front>,
    etcd: &dyn EtcdService,
    method: Method,
    head: &Parts,
    body: &mut Body,
    turn: &Turn<'_>,
) -> problem::Result<Response> {
    let connection = Connection::of(&head.extensions);
    let mut body_charge = connection.memory.empty_charge();
    let charge = connection.memory.empty_charge();
    let requests = if flow(method).is_stream {
        // Their requests are done as they arrive.
        let body = std::mem::take(body);
        let arriving = Arriving { method, body, unparsed: BytesMut::new(), charge, is_first: true };
        stream::try_unfold(arriving, async |mut arriving| Ok(arriving.next().await?.map(|it| (it, arriving))))
            .boxed()
    } else {
        // The largest request in base64, and the JSON around it.
        let max_bytes = etcd.max_request_bytes().saturating_mul(2);
        let body = body::read(&head.headers, body, max_bytes, &mut body_charge).await?;
        turn.charge(body.len() as u64);
        stream::once(only_request(Arc::clone(front), method, body, charge)).boxed()
    };
    let answering = async {
        let pieces = etcd.answer(method, &head.headers, connection, requests).await?;
        let deframer = Deframer::new(usize::MAX);
        let charge = connection.memory.empty_charge();
        let mut responses = Responses { front: Arc::clone(front), method, pieces, deframer, charge };
        if !method.streams() {
            let response = responses.next().await?.unwrap_or_default();
            // Its end counts the call as done.
            responses.next().await?;
            return Ok(respond(StatusCode::OK, JSON, response));
        }
        // Clients take a keep-alive with status 200 and no time to live for a lost lease.
        let first = if method == Method::LeaseKeepAlive { responses.next().await? } else { None };
        // An error is the last line.
        let lines = stream::unfold(Some(responses), move |responses| async move {
            let mut responses = responses?;
            Some(match responses.next().await.transpose()? {
                Ok(line) => (line, Some(responses)),
                Err(status) => (json::error(method, &status).into(), None),
            })
        });
        Ok(streamed(JSON, stream::iter(first).chain(lines).map(io::Result::Ok)))
    };
    let failed = |status| respond(json::http_status(&status), JSON, json::error(method, &status));
    Ok(answering.await.unwrap_or_else(failed))
}

async fn only_request(
    front: Arc<Front>,
    method: Method,
    body: Bytes,
    mut charge: Charge,
) -> Result<Bytes, Status> {
    let values = body.iter().filter(|byte| matches!(byte, b'{' | b'[' | b',')).count();
    charge.resize(COPIES * body.len() + VALUE_BYTES * values)?;
    let bytes = body.len();
    let translate = move || {
        let _until_the_end = charge;
        Ok(json::requests(method, &body)?.swap_remove(0))
    };
    translated(&front, bytes, translate).await
}

/// The requests of a stream.
struct Arriving {
    method: Method,
    body: Body,
    unparsed: BytesMut,
    charge: Charge,
    is_first: bool,
}

impl Arriving {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let is_first = std::mem::take(&mut self.is_first);
        tokio::task::coop::consume_budget().await;
        loop {
            self.unparsed.advance(self.unparsed.len() - self.unparsed.trim_ascii_start().len());
            let beginning = &self.unparsed[..self.unparsed.len().min(SHORT_BYTES)];
            if let Some((request, bytes)) = json::first_request(self.method, beginning)? {
                self.unparsed.advance(bytes);
                return Ok(Some(request));
            }
            if beginning.len() == SHORT_BYTES {
                return Err(Status::of(
                    Code::InvalidArgument,
                    "a request in a stream can have at most 64 KiB",
                ));
            }
            let Some(frame) = self.body.frame().await else {
                // An empty body is one empty request, and an incomplete one is an error.
                let rest = json::requests(self.method, &std::mem::take(&mut self.unparsed))?;
                return Ok(rest.into_iter().next().filter(|_| is_first));
            };
            if let Some(data) = frame.map_err(|error| unread(&error))?.data_ref() {
                // The buffer keeps its size.
                self.charge.resize(self.charge.bytes().max(2 * (self.unparsed.len() + data.len())))?;
                self.unparsed.extend_from_slice(data);
            }
        }
    }
}

async fn translated<T: Send + 'static>(
    front: &Front,
    bytes: usize,
    translate: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    if bytes <= SHORT_BYTES {
        return translate();
    }
    // A write may have been done by now, which only this error allows for.
    long(front, translate).await.map_err(|_| Status::TIMED_OUT)?
}

/// The responses of a call in JSON. Each is a chunk of its own, because some clients parse chunks and not lines.
struct Responses {
    front: Arc<Front>,
    method: Method,
    pieces: Messages,
    deframer: Deframer,
    charge: Charge,
}

impl Responses {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(response) = self.deframer.pop()? {
                let method = self.method;
                let bytes = response.len();
                let mut text = Vec::new();
                let translate =
                    move || json::put_response(method, response, &mut text).map(|()| Some(text.into()));
                let text = translated(&self.front, bytes, translate).await;
                self.charge.shrink(COPIES * bytes);
                return text;
            }
            let Some(piece) = self.pieces.next().await else { return Ok(None) };
            self.deframer.push(piece?);
            if let Err(error) = self.charge.resize(COPIES * self.deframer.buffered()) {
                let crowded = Status::new(
                    Code::ResourceExhausted,
                    format_args!("the request was executed, but {error}"),
                );
                return Err(if self.charge.is_most_of_share() { REPLY_TOO_LARGE } else { crowded });
            }
            tokio::task::coop::consume_budget().await;
        }
    }
}
