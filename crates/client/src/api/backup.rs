//! Backups, as a replica sends them.

use std::fmt;
use std::time::Duration;

use bramah_wire::backup::backup_client::BackupClient;
use bramah_wire::backup::{BackupFetchRequest, BackupFetchResponse};
use bramah_wire::limits::MAX_REPLY_BYTES;
use bramah_wire::transport::channel;
use bytes::Bytes;
use tonic::{Code, Status, Streaming};

use super::builder::ClientBuilder;
use crate::error::{Error, with_causes};
use crate::session::link::{self, TIMEOUTS};
use crate::session::settings::check_deadline;

/// How much longer than the replica the client waits, so that the answer can arrive.
const ANSWER_MARGIN: Duration = Duration::from_millis(500);

/// How long the replica may take for the next piece. It writes a backup much faster.
const PIECE_TIMEOUT: Duration = Duration::from_secs(60);

/// A backup that is being streamed from a replica.
pub struct BackupStream {
    address: String,
    pieces: Streaming<BackupFetchResponse>,
}

impl fmt::Debug for BackupStream {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "backup from {}", self.address)
    }
}

impl BackupStream {
    /// Returns the next chunk, or `None` when the backup is complete.
    ///
    /// # Errors
    /// [`Error::Unavailable`] or [`Error::DeadlineExceeded`] if the rest does not arrive. The bytes received so far are
    /// then not a usable backup.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let piece = tokio::time::timeout(PIECE_TIMEOUT, self.pieces.message()).await;
        let piece = piece.map_err(|_| late(&self.address))?;
        let piece = piece.map_err(|status| failed(&self.address, &status))?;
        Ok(piece.map(|piece| piece.data))
    }
}

impl ClientBuilder {
    /// Requests a backup of the whole cell from the replica at `address`. The backup contains every write
    /// that was acknowledged before the call. The response must start within this builder's deadline.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] and [`Error::Unauthenticated`] if the token is not sufficient: a cell that
    /// uses ACLs requires a superuser's token. [`Error::Unavailable`], [`Error::Overloaded`] and
    /// [`Error::DeadlineExceeded`] if no backup can be made now.
    pub async fn backup_from(&self, address: &str) -> Result<BackupStream, Error> {
        let deadline = self.deadline;
        check_deadline(deadline)?;
        let (address, transport) = self.way_to(address).await?;
        let connecting = channel(transport, address, TIMEOUTS);
        let connected = tokio::time::timeout(deadline, connecting).await;
        let channel = connected
            .map_err(|_| unavailable(format!("{address}: could not connect in time")))?
            .map_err(|error| unavailable(format!("{address}: {}", with_causes(&error))))?;
        let deadline_ms = u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX).max(1);
        let request = self.token.sign(BackupFetchRequest { deadline_ms }).await;
        let request = request.map_err(|message| Error::InvalidArgument { message })?;
        let mut client = BackupClient::new(channel).max_decoding_message_size(MAX_REPLY_BYTES);
        let reply = tokio::time::timeout(deadline + ANSWER_MARGIN, client.fetch(request)).await;
        let reply = reply.map_err(|_| late(address))?.map_err(|status| failed(address, &status))?;
        Ok(BackupStream { address: address.to_owned(), pieces: reply.into_inner() })
    }
}

fn unavailable(message: String) -> Error {
    Error::Unavailable { message, may_have_been_done: false, retry_after: Duration::ZERO }
}

fn late(address: &str) -> Error {
    let message = format!("{address}: the backup did not arrive in time");
    Error::DeadlineExceeded { message, may_have_been_done: false }
}

fn failed(address: &str, status: &Status) -> Error {
    let message = match status.code() {
        Code::Unimplemented => format!("{address}: this replica cannot make backups; upgrade its binary"),
        _ => format!("{address}: {}", link::describe(status)),
    };
    let may_have_been_done = false;
    match status.code() {
        Code::Unauthenticated => Error::Unauthenticated { message },
        Code::PermissionDenied => Error::PermissionDenied { message },
        Code::ResourceExhausted => {
            Error::Overloaded { message, may_have_been_done, retry_after: Duration::ZERO }
        }
        Code::DeadlineExceeded => Error::DeadlineExceeded { message, may_have_been_done },
        _ => unavailable(message),
    }
}
