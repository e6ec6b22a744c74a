//! etcd's JSON gateway, `/version` and `/health` (docs/etcd.md).

use std::io;
use std::sync::Arc;

use bramah_etcd::framing::Deframer;
use bramah_etcd::{Method, Status, VERSION, json};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};
use http::StatusCode;
use http::request::Parts;
use serde_json::json;

use super::response::{JSON, Response, respond, streamed};
use crate::etcd::{Answer, Etcd, Requests};

/// The largest request in base64, and the JSON around it.
pub(super) const MAX_BODY_BYTES: usize = 3 << 20;

/// A longer request or response is translated on another thread.
const SHORT_BYTES: usize = 64 << 10;

pub(super) fn version() -> Response {
    let versions = json!({ "etcdserver": VERSION, "etcdcluster": VERSION, "storage": VERSION });
    respond(StatusCode::OK, JSON, versions.to_string())
}

pub(super) async fn health(etcd: &Etcd, head: &Parts) -> Response {
    let query = || head.uri.query().unwrap_or_default().split('&');
    let excluded: Vec<_> = query().filter_map(|part| part.strip_prefix("exclude=")).collect();
    let (status, health, reason) =
        match etcd.illness(query().any(|part| part == "serializable=true"), &excluded).await {
            None => (StatusCode::OK, "true", String::new()),
            Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, "false", reason),
        };
    respond(status, JSON, json!({ "health": health, "reason": reason }).to_string())
}

/// Answers a call whose body has all its requests.
pub(super) async fn call(etcd: &Arc<Etcd>, method: Method, head: &Parts, body: Bytes) -> Response {
    let answering = async {
        let requests = translated(etcd, body.len(), move || json::requests(method, &body)).await?;
        let pieces = match etcd
            .call(method, &head.headers, head.extensions.get(), Requests::complete(requests))
            .await?
        {
            Answer::One(response) => stream::iter([Ok(response)]).boxed(),
            Answer::Pieces(pieces) => pieces,
        };
        let mut responses =
            Responses { etcd: Arc::clone(etcd), method, pieces, deframer: Deframer::new(usize::MAX) };
        if !method.streams() {
            return Ok(respond(StatusCode::OK, JSON, responses.next().await?.unwrap_or_default()));
        }
        // An error is the last line.
        let lines = stream::unfold(Some(responses), move |responses| async move {
            let mut responses = responses?;
            Some(match responses.next().await.transpose()? {
                Ok(line) => (line, Some(responses)),
                Err(status) => (json::error(method, &status).into(), None),
            })
        });
        Ok(streamed(JSON, lines.map(io::Result::Ok)))
    };
    answering
        .await
        .unwrap_or_else(|status| respond(json::http_status(&status), JSON, json::error(method, &status)))
}

async fn translated<T: Send + 'static>(
    etcd: &Etcd,
    bytes: usize,
    translate: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    if bytes <= SHORT_BYTES {
        return translate();
    }
    // A write may have been done by now, which only this error allows for.
    etcd.long(translate).await.map_err(|_| Status::TIMED_OUT)?
}

/// The responses of a call in JSON. Each is a chunk of its own, because some clients parse chunks and not lines.
struct Responses {
    etcd: Arc<Etcd>,
    method: Method,
    pieces: BoxStream<'static, Result<Bytes, Status>>,
    deframer: Deframer,
}

impl Responses {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(response) = self.deframer.pop()? {
                let (method, bytes, mut text) = (self.method, response.len(), Vec::new());
                let translate =
                    move || json::put_response(method, response, &mut text).map(|()| Some(text.into()));
                return translated(&self.etcd, bytes, translate).await;
            }
            let Some(piece) = self.pieces.next().await else { return Ok(None) };
            self.deframer.push(piece?);
            tokio::task::coop::consume_budget().await;
        }
    }
}
