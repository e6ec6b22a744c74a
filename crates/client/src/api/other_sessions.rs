//! Showing and ending the sessions of other clients.

use std::time::Duration;

use bramah_wire::limits::MAX_LEASE;
use bramah_wire::sessions::sessions_client::SessionsClient;
use bramah_wire::sessions::{self, SessionRequest};
use serde::Serialize;

use super::builder::ClientBuilder;
use super::operator_call::OperatorCall;
use crate::error::Error;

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
        let address = Some(address).filter(|it| !it.is_empty());
        let handles = handles.into_iter().map(handle).collect();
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
        let call = OperatorCall {
            purpose: "show sessions",
            changes: ends,
            longer: if ends { MAX_LEASE } else { Duration::ZERO },
        };
        let request = |deadline_ms| SessionRequest { session, deadline_ms };
        let send = |channel, request| async move {
            let mut client = SessionsClient::new(channel);
            if ends { client.end(request).await } else { client.show(request).await }
        };
        call.make(self, address, request, send).await.map(SessionDetails::from)
    }
}
