//! What the front end for etcd shares with the one for HTTP, which serves etcd's JSON gateway, health and metrics. Neither
//! of the two depends on the other.

use bramah_etcd::{Code, Method, Status};
use bramah_machine::keyspace::{Error, Token};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use http::HeaderMap;
use tokio::time::Instant;

use crate::admission::{NoMemory, PoolError};
use crate::calls::Front;
pub use crate::calls::writer::CALL_LIMIT;
use crate::reports::metrics::EtcdCalls;
use crate::transport::connection::Connection;
use crate::transport::protocol::Flow;

pub const REPLY_TOO_LARGE: Status =
    Status::of(Code::ResourceExhausted, "the request was executed, but its response is too large to send");

/// The requests or the responses of a call, in protobuf.
pub type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// The front end for etcd.
pub trait EtcdService: Send + Sync {
    /// Answers a call. Each request is an item. The responses have the framing of gRPC, and an item may end anywhere.
    fn answer<'a>(
        &'a self,
        method: Method,
        headers: &'a HeaderMap,
        connection: &'a Connection,
        requests: Messages,
    ) -> BoxFuture<'a, Result<Messages, Status>>;

    /// Why `/health` fails, in the words of etcd. Alarms with the excluded names do not count.
    fn health<'a>(&'a self, serializable: bool, excluded: &'a [&str]) -> BoxFuture<'a, Option<String>>;

    /// The user that a token of etcd's Auth names. An invalid token names none.
    fn verify<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Token, Status>>;

    fn max_request_bytes(&self) -> usize;

    fn counts(&self) -> &EtcdCalls;

    /// The number of watches of the keyspace at this replica.
    fn watch_count(&self) -> usize;

    /// How many calls the cell could not take, or did not answer in time.
    fn failed_proposals(&self) -> u64;
}

/// How a call flows, by gRPC or through the gateway.
pub fn flow(method: Method) -> Flow {
    Flow { is_stream: matches!(method, Method::Watch | Method::LeaseKeepAlive), gives_way: true }
}

/// Does long work for a call on another thread.
pub async fn long<R: Send + 'static>(
    front: &Front,
    work: impl FnOnce() -> R + Send + 'static,
) -> Result<R, Status> {
    Ok(front.admission.long_reads.run(&front.cell, Instant::now() + CALL_LIMIT, |_| work()).await?)
}

/// Why the body of a request could not be read.
pub fn unread(error: &tonic::Status) -> Status {
    let code = if error.code() == Code::ResourceExhausted { error.code() } else { Code::Cancelled };
    Status::new(code, error.message())
}

impl From<NoMemory> for Status {
    fn from(error: NoMemory) -> Status {
        Status::new(Code::ResourceExhausted, error)
    }
}

impl From<PoolError> for Status {
    fn from(error: PoolError) -> Status {
        match error {
            PoolError::Busy => Error::TooManyRequests.into(),
            PoolError::Stopping => Status::STOPPED,
        }
    }
}
