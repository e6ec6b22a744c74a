//! The stream to a replica: how the client opens it, and how it describes errors.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bramah_wire::internal::may_be_foreign;
use bramah_wire::limits::MAX_REPLY_BYTES;
use bramah_wire::pool::{Connected, Connection, Pool};
use bramah_wire::transport::{TLS_ONLY, Timeouts};
use bramah_wire::v1;
use bramah_wire::v1::bramah_client::BramahClient;
use http_body_util::BodyExt;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codegen::http::Response;
use tonic::transport::Channel;
use tonic::{Code, Extensions, Request, Status, Streaming};
use tower::ServiceExt;

use super::security::is_refusal;
use super::token::Token;
use crate::error::with_causes;

/// How long connecting may take, and then how long the replica may take to open the session.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a session waits for the others that are being opened on its connection.
const TURN_TIMEOUT: Duration = Duration::from_secs(15);
/// How many messages may wait for the connection. Further calls are collected into one larger message. They are boxed,
/// because a channel has room for 32 from the start.
const MESSAGES_AHEAD: usize = 2;

/// How a client notices that a replica is gone. Leases are short, so it sends pings often.
pub(crate) const TIMEOUTS: Timeouts = Timeouts {
    connect: CONNECT_TIMEOUT,
    keep_alive_interval: Duration::from_secs(5),
    keep_alive_timeout: Duration::from_secs(5),
};

/// A session's stream at a replica.
pub(crate) struct Link {
    pub(crate) address: String,
    pub(crate) replica: u64,
    /// The lease of the session while the cell is not overloaded.
    pub(crate) usual_lease_ms: u32,
    pub(crate) requests: mpsc::Sender<Box<v1::SessionRequest>>,
    pub(crate) replies: Streaming<v1::SessionReply>,
    /// For calls outside the stream.
    pub(crate) channel: Channel,
    /// Other sessions may use it, too.
    pub(crate) connection: Arc<Connection>,
    /// How long it took to connect: about one round trip.
    pub(crate) connected_in: Duration,
    /// Keep-alives that wait for room in `requests`.
    pub(crate) unsent_keep_alives: usize,
    /// A watch was sent after the last reply.
    pub(crate) awaits_watch: bool,
}

/// What a replica said when it opened the session.
pub(crate) struct OpenReply {
    pub(crate) opened: v1::Opened,
    pub(crate) leader: Option<v1::Leader>,
    pub(crate) timeline: u64,
    /// Which of the session's handles hold their locks, or wait for them.
    pub(crate) handles: Vec<v1::HandleState>,
    /// When the request was sent, and the lease that it got. Under load that is longer than the usual one.
    pub(crate) asked: Instant,
    pub(crate) lease: Duration,
}

/// Why there is no stream.
pub(crate) enum OpenError {
    /// Nothing answers at the address, or something that does not speak the protocol.
    Unreachable(String),
    /// The replica refused.
    Refused(v1::Failure),
}

/// Connects to `address` and opens the session there.
pub(crate) async fn open(
    pool: Arc<Pool>,
    token: Token,
    address: String,
    request: v1::OpenSession,
) -> Result<(Link, OpenReply), OpenError> {
    // A session may outlive a certificate that is renewed too late, but a new client learns at once what is wrong.
    let is_new = request.session == 0;
    let connection = pool.connection(&address);
    let connected = connection.connected().await.map_err(|error| unconnected(&error, is_new))?;
    let signed = token.sign(()).await.map_err(OpenError::Unreachable)?;
    let Ok(Some(_turn)) = tokio::time::timeout(TURN_TIMEOUT, connection.turn_to_open()).await else {
        return Err(OpenError::Unreachable(
            "other sessions of this connection were not opened in time".into(),
        ));
    };
    let opening = open_session(Arc::clone(&connection), connected, signed, address, request);
    let opened = tokio::time::timeout(OPEN_TIMEOUT, opening).await.unwrap_or_else(|_| {
        let seconds = OPEN_TIMEOUT.as_secs();
        Err(OpenError::Unreachable(format!(
            "connected, but the replica did not open the session within {seconds} s"
        )))
    });
    // Those who wait for their turn would wait in vain, one after the other.
    match &opened {
        Err(OpenError::Unreachable(_)) => connection.retire(),
        Err(OpenError::Refused(failure)) if is_without_leader(failure) => connection.retire(),
        _ => {}
    }
    opened
}

/// Why there is no connection. Only a new client takes a refused certificate as final.
pub(crate) fn unconnected(error: &tonic::transport::Error, is_new: bool) -> OpenError {
    let text = with_causes(error);
    if is_new && is_refusal(error, &text) { refused(text) } else { OpenError::Unreachable(text) }
}

/// The same for a call on a connection.
pub(crate) fn unanswered(status: &Status, is_new: bool) -> OpenError {
    match refusal(status) {
        Some(failure) => OpenError::Refused(failure),
        None if is_new && is_refusal(status, &with_causes(status)) => refused(describe(status)),
        None => OpenError::Unreachable(describe(status)),
    }
}

/// Whether the server has certainly not executed a call: it refuses this client, or is no replica.
pub(crate) fn was_not_taken(status: &Status) -> bool {
    let is_no_http2 =
        ["frame with invalid size", "FRAME_SIZE"].iter().any(|sign| with_causes(status).contains(sign));
    is_no_http2
        || status.code() == Code::Unimplemented
        || matches!(unanswered(status, true), OpenError::Refused(_))
}

fn is_without_leader(failure: &v1::Failure) -> bool {
    matches!(failure.code(), v1::failure::Code::Unavailable | v1::failure::Code::DeadlineExceeded)
}

async fn open_session(
    connection: Arc<Connection>,
    Connected { channel, took: connected_in, .. }: Connected,
    signed: Request<()>,
    address: String,
    request: v1::OpenSession,
) -> Result<(Link, OpenReply), OpenError> {
    let (requests, outgoing) = mpsc::channel(MESSAGES_AHEAD);
    let is_new = request.session == 0;
    let headers = signed.metadata().clone();
    let first = v1::SessionRequest { open: Some(request.clone()), ..Default::default() };
    let unreachable = |status: Status| unanswered(&status, is_new);
    requests.try_send(Box::new(first)).map_err(|error| OpenError::Unreachable(error.to_string()))?;
    let stream = signed.map(|()| ReceiverStream::new(outgoing).map(|request| *request));
    let asked = Instant::now();
    // The pool counts strong references as streams.
    let listener = Arc::downgrade(&connection);
    let noting = channel.clone().map_response(move |response| noting_progress(response, listener));
    let mut client = BramahClient::new(noting).max_decoding_message_size(MAX_REPLY_BYTES);
    let mut replies = client.session(stream).await.map_err(unreachable)?.into_inner();
    loop {
        let reply = replies.message().await.map_err(unreachable)?;
        let Some(reply) = reply else {
            return Err(OpenError::Unreachable(
                "the replica ended the stream before it opened the session".into(),
            ));
        };
        if let Some(failure) = reply.ended {
            if may_be_foreign(&request, &failure) {
                let asking = Request::from_parts(headers, Extensions::new(), v1::StatusRequest::default());
                match client.status(asking).await {
                    Ok(status) => expect_cell(&status.into_inner().cell, &request.cell),
                    Err(status) if refusal(&status).is_some() => Ok(()),
                    Err(status) => Err(describe(&status)),
                }
                .map_err(OpenError::Unreachable)?;
            }
            return Err(OpenError::Refused(failure));
        }
        if let Some(opened) = reply.opened {
            let replica = opened.replica;
            let usual_lease_ms = opened.lease_ms;
            let link = Link {
                address,
                replica,
                usual_lease_ms,
                requests,
                replies,
                channel,
                connection,
                connected_in,
                unsent_keep_alives: 0,
                awaits_watch: false,
            };
            let lease = Duration::from_millis(reply.lease_ms.max(usual_lease_ms).into());
            return Ok((
                link,
                OpenReply {
                    opened,
                    leader: reply.leader,
                    handles: reply.handles,
                    timeline: reply.timeline,
                    asked,
                    lease,
                },
            ));
        }
    }
}

/// Notes each piece of a reply, because a whole one may take long on a slow link.
fn noting_progress(response: Response<Body>, connection: Weak<Connection>) -> Response<Body> {
    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            connection.upgrade().inspect(|connection| connection.note_heard(Instant::now()));
            frame
        }))
    })
}

/// Checks that the replica belongs to this cell, for calls that cannot name one. An empty name allows any.
pub(crate) async fn check_cell(channel: Channel, token: &Token, cell: &str) -> Result<(), OpenError> {
    if cell.is_empty() {
        return Ok(());
    }
    let request = token.sign(v1::StatusRequest::default()).await.map_err(OpenError::Unreachable)?;
    let status = client(channel).status(request).await.map_err(|status| unanswered(&status, true))?;
    expect_cell(&status.into_inner().cell, cell).map_err(OpenError::Unreachable)
}

pub(crate) fn expect_cell(found: &str, expected: &str) -> Result<(), String> {
    if expected.is_empty() || found == expected {
        return Ok(());
    }
    Err(format!("this replica belongs to the cell {found}, and not to {expected}"))
}

/// A gRPC client that accepts the largest replies: full pages, and many answers at once.
pub(crate) fn client(channel: Channel) -> BramahClient<Channel> {
    BramahClient::new(channel).max_decoding_message_size(MAX_REPLY_BYTES)
}

/// The refusal in a status, if the replica refuses this client.
fn refusal(status: &Status) -> Option<v1::Failure> {
    let code = match status.code() {
        Code::Unauthenticated => v1::failure::Code::Unauthenticated,
        Code::PermissionDenied => v1::failure::Code::PermissionDenied,
        _ => return None,
    };
    let message = status.message().to_owned();
    Some(v1::Failure { code: code.into(), message, ..Default::default() })
}

/// The replica and this client do not accept each other's certificates.
fn refused(message: String) -> OpenError {
    let code = v1::failure::Code::Unauthenticated.into();
    OpenError::Refused(v1::Failure { code, message, ..Default::default() })
}

/// Describes the error of a connection for error texts.
pub(crate) fn describe(status: &Status) -> String {
    let text = with_causes(status);
    match status.code() {
        _ if text.contains(TLS_ONLY) => TLS_ONLY.to_owned(),
        // The text of the status itself is a dump of the structures of tonic.
        _ if is_refusal(status, &text) => std::error::Error::source(status).map_or(text, with_causes),
        Code::Unauthenticated | Code::PermissionDenied => status.message().to_owned(),
        Code::Unimplemented => {
            format!("the server at this address is not a Bramah replica, or this is its peer port ({text})")
        }
        // The library calls this a protocol error, too.
        _ if text.contains("error reading a body from connection") => "the connection broke".to_owned(),
        Code::Internal | Code::Unknown if garbled(&text) => {
            format!(
                "the server at this address does not support Bramah's protocol, gRPC over HTTP/2 ({text})"
            )
        }
        Code::Unavailable if std::error::Error::source(status).is_none() => status.message().to_owned(),
        Code::Unknown if status.message() == "transport error" => "the connection broke".to_owned(),
        _ => text,
    }
}

/// Whether the other side violated HTTP/2 or gRPC, rather than just closing the connection.
fn garbled(text: &str) -> bool {
    [
        "protocol error",
        "frame with invalid size",
        "FRAME_SIZE",
        "grpc-status",
        "content-type",
        "compression flag",
    ]
    .iter()
    .any(|sign| text.contains(sign))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_described_by_its_message_alone() {
        assert_eq!(describe(&Status::unauthenticated("the token was revoked")), "the token was revoked");
    }

    #[test]
    fn a_replica_that_was_killed_is_not_called_another_program() {
        let status = Status::unknown("h2 protocol error: error reading a body from connection");
        assert_eq!(describe(&status), "the connection broke");
    }
}
