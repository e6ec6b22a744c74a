//! The gRPC service of a proxy: the same as that of a replica.

use std::sync::Arc;
use std::time::Duration;

use bramah_server_front::translate;
use bramah_wire::internal::may_be_foreign;
use bramah_wire::limits::{MAX_DEADLINE, MAX_MESSAGE_BYTES, MAX_REPLY_BYTES};
use bramah_wire::v1;
use bramah_wire::v1::bramah_client::BramahClient;
use bramah_wire::v1::bramah_server::{Bramah, BramahServer};
use bramah_wire::v1::failure::Code as FailureCode;
use bytes::Bytes;
use futures_util::future::{BoxFuture, Shared};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Extensions, Request, Response, Status, Streaming};

use crate::replicas::{Replicas, Upstream};
use crate::stream::{Relay, hide_replicas};

/// How long the client may take for its first message, and then the replica for its first reply.
const OPEN_LIMIT: Duration = Duration::from_millis(2_800);

/// How long a stream waits for its turn to be opened. The client waits 3 s in all, and the replica needs some of that.
const TURN_LIMIT: Duration = Duration::from_millis(1_500);

/// When a client should try again if its stream got no turn.
const RETRY_AFTER_MS: u32 = 500;

/// How long a single call may take. A replica gives up a little earlier.
const CALL_LIMIT: Duration = MAX_DEADLINE.saturating_add(Duration::from_secs(5));

/// The headers that go on to the replica.
const PASSED_ON: [&str; 2] = ["authorization", "traceparent"];

type Replies = BoxStream<'static, Result<v1::SessionReply, Status>>;

/// The first reply of a replica, and both directions of its stream.
type Opened = (v1::SessionReply, mpsc::Sender<Box<v1::SessionRequest>>, Streaming<v1::SessionReply>);

pub(crate) struct Service {
    pub(crate) replicas: Arc<Replicas>,
    /// The proxy shows a certificate to the cell, which would take a caller without a token for the proxy.
    pub(crate) needs_token: bool,
    pub(crate) stop: Shared<BoxFuture<'static, ()>>,
}

impl Service {
    pub(crate) fn server(self) -> BramahServer<Self> {
        BramahServer::new(self)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_REPLY_BYTES)
    }

    /// The headers for the replica, if the proxy passes a call with these on.
    fn admit(&self, headers: &MetadataMap) -> Result<MetadataMap, Status> {
        // A web page could send other media types to any address without asking.
        if !headers.get("content-type").is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
            return Err(Status::invalid_argument("this proxy supports only gRPC"));
        }
        if self.needs_token && !headers.contains_key("authorization") {
            return Err(Status::unauthenticated("this proxy forwards only calls with a token"));
        }
        let mut passed = self.replicas.cell.request(()).into_parts().0;
        for name in PASSED_ON {
            headers.get_all(name).iter().for_each(|value| _ = passed.append(name, value.clone()));
        }
        Ok(passed)
    }

    /// Asks a replica for its cell, because older ones ignore the header with the name. It may refuse to tell.
    async fn check_cell(&self, upstream: &Upstream, headers: MetadataMap) -> Result<(), Status> {
        let request = Request::from_parts(headers, Extensions::new(), v1::StatusRequest::default());
        match client(upstream).status(request).await {
            Ok(status) => self.replicas.cell.admit(&status.into_inner().cell).map_err(Status::unavailable),
            Err(status) if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) => Ok(()),
            Err(status) => Err(status),
        }
    }

    async fn pass_on<Q, R, F: Future<Output = Result<Response<R>, Status>>>(
        &self,
        request: Request<Q>,
        call: impl FnOnce(BramahClient<Channel>, Request<Q>) -> F,
    ) -> Result<(R, Upstream), Status> {
        let request =
            Request::from_parts(self.admit(request.metadata())?, Extensions::new(), request.into_inner());
        let upstream = self.replicas.connect(&[]).await?;
        if !self.replicas.is_followed(&upstream) {
            within(OPEN_LIMIT, &upstream, self.check_cell(&upstream, request.metadata().clone())).await?;
        }
        let reply = within(CALL_LIMIT, &upstream, call(client(&upstream), request)).await?;
        Ok((reply.into_inner(), upstream))
    }

    async fn open(&self, request: Request<Streaming<v1::SessionRequest>>) -> Result<Replies, Status> {
        let headers = self.admit(request.metadata())?;
        let mut requests = request.into_inner();
        let first = timeout(OPEN_LIMIT, requests.message()).await.unwrap_or(Ok(None))?;
        let Some((open, first)) = first.and_then(|first| Some((first.open.clone()?, first))) else {
            return Err(Status::invalid_argument("the first message of a session stream must be `open`"));
        };
        // The replica would refuse this client too, and the proxy would take that for a fault of the replica.
        if let Err(why) = self.replicas.cell.check_client(&open.cell) {
            return Ok(refused(translate::failure(FailureCode::Unavailable, why)));
        }
        let mut upstream = self.replicas.connect(&[]).await?;
        let mut refusers = Vec::new();
        let (mut head, to_replica, replies) = loop {
            let opened = {
                let Ok(Some(_turn)) = timeout(TURN_LIMIT, upstream.turn_to_open()).await else {
                    return Ok(refused(crowded()));
                };
                within(OPEN_LIMIT, &upstream, self.open_at(&upstream, &headers, &first)).await
            };
            // The client takes a refusal by the proxy for one by the whole cell, but one replica may have a wrong clock or key.
            if !is_refusal(&opened) {
                break opened?;
            }
            refusers.push(upstream.address().to_owned());
            match self.replicas.connect(&refusers).await {
                Ok(other) => upstream = other,
                Err(_) => break opened?,
            }
        };
        head.ended.iter().for_each(|failure| upstream.note_refusal(failure));
        hide_replicas(&mut head, &self.replicas);
        let Some(session) = head.opened.as_ref().map(|opened| opened.session) else { return Ok(only(head)) };
        let replicas = Arc::clone(&self.replicas);
        let nonce = Bytes::copy_from_slice(&open.nonce);
        let relay = Relay { replicas, upstream, session, nonce };
        Ok(relay.start(head, requests, (to_replica, replies), self.stop.clone()).map(Ok).boxed())
    }

    async fn open_at(
        &self,
        upstream: &Upstream,
        headers: &MetadataMap,
        first: &v1::SessionRequest,
    ) -> Result<Opened, Status> {
        let (to_replica, outgoing) = mpsc::channel(1);
        let outgoing = stream::iter([Box::new(first.clone())])
            .chain(ReceiverStream::new(outgoing))
            .map(|request| *request);
        let request = Request::from_parts(headers.clone(), Extensions::new(), outgoing);
        let mut replies = client(upstream).session(request).await?.into_inner();
        let head = replies.message().await?.ok_or_else(silent)?;
        if let Some(opened) = &head.opened {
            self.replicas.cell.admit(&opened.cell).map_err(Status::unavailable)?;
        } else if first.open.iter().zip(&head.ended).any(|(open, ended)| may_be_foreign(open, ended)) {
            self.check_cell(upstream, headers.clone()).await?;
        }
        Ok((head, to_replica, replies))
    }
}

fn is_refusal(opened: &Result<Opened, Status>) -> bool {
    match opened {
        Ok((head, ..)) => {
            head.ended.as_ref().is_some_and(|ended| ended.code() == FailureCode::Unauthenticated)
        }
        Err(status) => status.code() == Code::Unauthenticated,
    }
}

fn only(reply: v1::SessionReply) -> Replies {
    stream::iter([Ok(reply)]).boxed()
}

fn refused(failure: v1::Failure) -> Replies {
    only(v1::SessionReply { ended: Some(failure), ..Default::default() })
}

/// After any other error, a client would give up the connection that its other sessions are waiting for.
fn crowded() -> v1::Failure {
    let why = "too many sessions are connecting through this proxy; try again".to_owned();
    v1::Failure { retry_after_ms: RETRY_AFTER_MS, ..translate::failure(FailureCode::Overloaded, why) }
}

fn client(upstream: &Upstream) -> BramahClient<Channel> {
    BramahClient::new(upstream.channel.clone()).max_decoding_message_size(MAX_REPLY_BYTES)
}

fn silent() -> Status {
    Status::unavailable("the replica behind this proxy did not answer")
}

/// Limits the time of a call to a replica, and notes if the replica fails.
async fn within<R>(
    limit: Duration,
    upstream: &Upstream,
    call: impl Future<Output = Result<R, Status>>,
) -> Result<R, Status> {
    timeout(limit, call).await.unwrap_or_else(|_| Err(silent())).inspect_err(|status| {
        if matches!(status.code(), Code::Unavailable | Code::Unknown) {
            upstream.note_failure();
        }
    })
}

#[tonic::async_trait]
impl Bramah for Service {
    type SessionStream = Replies;

    async fn session(
        &self,
        request: Request<Streaming<v1::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        self.open(request).boxed().await.map(Response::new)
    }

    async fn call(&self, request: Request<v1::CallRequest>) -> Result<Response<v1::CallReply>, Status> {
        let (reply, upstream) =
            self.pass_on(request, |mut client, request| async move { client.call(request).await }).await?;
        if let Some(v1::Outcome { outcome: Some(v1::outcome::Outcome::Failure(failure)) }) = &reply.outcome {
            upstream.note_refusal(failure);
        }
        Ok(Response::new(reply))
    }

    async fn status(&self, request: Request<v1::StatusRequest>) -> Result<Response<v1::StatusReply>, Status> {
        let passed = self.pass_on(request, |mut client, request| async move { client.status(request).await });
        Ok(Response::new(passed.await?.0))
    }

    async fn change_members(
        &self,
        request: Request<v1::ChangeMembersRequest>,
    ) -> Result<Response<v1::ChangeMembersReply>, Status> {
        let passed =
            self.pass_on(request, |mut client, request| async move { client.change_members(request).await });
        Ok(Response::new(passed.await?.0))
    }
}
