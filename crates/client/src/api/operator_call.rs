//! One call of an operator to one replica, on a connection of its own.

use std::time::Duration;

use bramah_wire::transport::channel;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::builder::ClientBuilder;
use crate::error::{Error, with_causes};
use crate::session::link::{self, TIMEOUTS};
use crate::session::settings::check_deadline;

/// How much longer than the replica the client waits, so that the answer can arrive.
const ANSWER_MARGIN: Duration = Duration::from_millis(500);

pub(super) struct OperatorCall {
    /// What an older replica cannot do, such as "show sessions".
    pub(super) purpose: &'static str,
    /// Whether it may have been done although it fails.
    pub(super) changes: bool,
    /// How long the replica may take beyond the deadline.
    pub(super) longer: Duration,
}

impl OperatorCall {
    /// `request` gets the deadline in milliseconds.
    pub(super) async fn make<Q, R, F: Future<Output = Result<Response<R>, Status>>>(
        self,
        builder: &ClientBuilder,
        address: &str,
        request: impl FnOnce(u32) -> Q,
        send: impl FnOnce(Channel, Request<Q>) -> F,
    ) -> Result<R, Error> {
        check_deadline(builder.deadline)?;
        let (address, transport) = builder.way_to(address).await?;
        let unreachable = |why: String| self.failed(address, &Status::unavailable(why), false);
        let channel = timeout(builder.deadline, channel(transport, address, TIMEOUTS)).await;
        let channel = channel.map_err(|_| unreachable("could not connect in time".into()))?;
        let channel = channel.map_err(|error| unreachable(with_causes(&error)))?;
        let deadline_ms = u32::try_from(builder.deadline.as_millis()).unwrap_or(u32::MAX).max(1);
        let request = builder.token.sign(request(deadline_ms)).await;
        let request = request.map_err(|message| Error::InvalidArgument { message })?;
        let reply = timeout(builder.deadline + self.longer + ANSWER_MARGIN, send(channel, request)).await;
        let reply = reply.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time")));
        reply.map(Response::into_inner).map_err(|status| self.failed(address, &status, self.changes))
    }

    fn failed(&self, address: &str, status: &Status, may_have_been_done: bool) -> Error {
        let message = match status.code() {
            Code::Unimplemented => {
                format!("{address}: this replica cannot {}; upgrade its binary", self.purpose)
            }
            _ => format!("{address}: {}", link::describe(status)),
        };
        match status.code() {
            Code::NotFound => Error::NotFound { message: status.message().to_owned() },
            Code::Unauthenticated => Error::Unauthenticated { message },
            Code::PermissionDenied => Error::PermissionDenied { message },
            Code::DeadlineExceeded => Error::DeadlineExceeded { message, may_have_been_done },
            _ => Error::Unavailable { message, may_have_been_done, retry_after: Duration::ZERO },
        }
    }
}
