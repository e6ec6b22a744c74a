//! Showing and ending the sessions of other clients.

use std::time::Duration;

use bramah_wire::limits::MAX_LEASE;
use bramah_wire::sessions::sessions_client::SessionsClient;
use bramah_wire::sessions::{self, SessionRequest};
use bramah_wire::transport::channel;
use serde::Serialize;
use tonic::{Code, Status};

use super::builder::ClientBuilder;
use crate::error::{Error, with_causes};
use crate::session::link::{self, TIMEOUTS};
use crate::session::settings::check_deadline;

/// How much longer than the replica the client waits, so that the answer can arrive.
const ANSWER_MARGIN: Duration = Duration::from_millis(500);

/// A session of any client, and what it holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SessionDetails {
    /// The session ID.
    pub session: u64,
    /// The client name.
    pub client: String,
    /// The client's principal.
    pub principal: String,
    /// The lease duration.
    pub lease_ms: u32,
    /// How long the session has been open, by the cell's clock.
    pub open_for_ms: u64,
    /// The address from which the client last connected to this replica. It is reported only if the client
    /// has connected here and the caller may end the session.
    pub address: Option<String>,
    /// Whether the client is connected to this replica now.
    pub connected: bool,
    /// The first 1,000 handles on nodes that the caller may read. Handles with a lock come first.
    pub handles: Vec<OpenHandle>,
    /// Whether the session has more handles.
    pub more: bool,
    /// Whether an operator has ended the session, which waits for its client or for the end of its lease.
    pub revoked: bool,
}

/// A handle of a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct OpenHandle {
    /// The node's path.
    pub path: String,
    /// Whether it holds the lock.
    pub holding: bool,
    /// Whether it waits for the lock.
    pub waiting: bool,
    /// Whether the node is deleted once no session has it open.
    pub ephemeral: bool,
}

impl From<sessions::SessionDetails> for SessionDetails {
    fn from(details: sessions::SessionDetails) -> Self {
        let sessions::SessionDetails {
            session,
            client,
            principal,
            lease_ms,
            open_for_ms,
            handles,
            more,
            address,
            connected,
            revoked,
        } = details;
        let handle = |sessions::OpenHandle { path, holding, waiting, ephemeral }| OpenHandle {
            path,
            holding,
            waiting,
            ephemeral,
        };
        let (address, handles) =
            (Some(address).filter(|it| !it.is_empty()), handles.into_iter().map(handle).collect());
        Self { session, client, principal, lease_ms, open_for_ms, address, connected, handles, more, revoked }
    }
}

impl ClientBuilder {
    /// Asks the replica at `address` what a session holds.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the session has ended. [`Error::Unavailable`] if this replica cannot tell.
    pub async fn show_session(&self, address: &str, session: u64) -> Result<SessionDetails, Error> {
        self.ask_about(address, session, false).await
    }

    /// Ends a session, and returns what it held. The session is gone when its client has confirmed the end, or its
    /// lease has run out, so this may take up to 60 s longer than the deadline. Lock-delays begin then.
    ///
    /// # Errors
    /// The errors of [`ClientBuilder::show_session`]. [`Error::PermissionDenied`] unless the caller is the
    /// session's principal or may change the membership.
    pub async fn end_session(&self, address: &str, session: u64) -> Result<SessionDetails, Error> {
        self.ask_about(address, session, true).await
    }

    async fn ask_about(&self, address: &str, session: u64, ends: bool) -> Result<SessionDetails, Error> {
        check_deadline(self.deadline)?;
        let (address, transport) = self.way_to(address).await?;
        let unreachable = |why: String| failed(address, &Status::unavailable(why), false);
        let channel = tokio::time::timeout(self.deadline, channel(transport, address, TIMEOUTS)).await;
        let channel = channel.map_err(|_| unreachable("could not connect in time".into()))?;
        let mut client = SessionsClient::new(channel.map_err(|error| unreachable(with_causes(&error)))?);
        let deadline_ms = u32::try_from(self.deadline.as_millis()).unwrap_or(u32::MAX).max(1);
        let request = self.token.sign(SessionRequest { session, deadline_ms }).await;
        let request = request.map_err(|message| Error::InvalidArgument { message })?;
        let asking = async { if ends { client.end(request).await } else { client.show(request).await } };
        let lease = if ends { MAX_LEASE } else { Duration::ZERO };
        let reply = tokio::time::timeout(self.deadline + lease + ANSWER_MARGIN, asking).await;
        let reply = reply.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time")));
        reply.map(|reply| reply.into_inner().into()).map_err(|status| failed(address, &status, ends))
    }
}

fn failed(address: &str, status: &Status, may_have_been_done: bool) -> Error {
    let message = match status.code() {
        Code::Unimplemented => format!("{address}: this replica cannot show sessions; upgrade its binary"),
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
