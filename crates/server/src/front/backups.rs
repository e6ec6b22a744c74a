//! Sends backups to clients.

use std::pin::Pin;
use std::sync::Arc;

use bramah_wire::backup::backup_server::{Backup, BackupServer};
use bramah_wire::backup::{BackupFetchRequest, BackupFetchResponse};
use bramah_wire::transport::Caller;
use bramah_wire::v1::Failure;
use bramah_wire::v1::failure::Code;
use futures_util::{Stream, StreamExt, stream};
use tonic::{Request, Response, Status};

use super::calls::Front;
use super::translate;
use crate::audit::Sender;

/// The service for backups.
pub(super) struct BackupService(Arc<Front>);

impl BackupService {
    pub(super) fn server(front: Arc<Front>) -> BackupServer<Self> {
        BackupServer::new(Self(front))
    }
}

#[tonic::async_trait]
impl Backup for BackupService {
    type FetchStream = Pin<Box<dyn Stream<Item = Result<BackupFetchResponse, Status>> + Send>>;

    async fn fetch(
        &self,
        request: Request<BackupFetchRequest>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let principal = self.0.authenticator.principal_of(&request).map_err(status)?;
        let address = request.extensions().get::<Caller>().map(|caller| caller.remote);
        let sender = Sender { principal, address, ..Sender::default() };
        let deadline = translate::deadline(request.into_inner().deadline_ms);
        let pieces = self.0.backup(sender, deadline).await.map_err(status)?;
        let pieces = stream::unfold(pieces, |mut pieces| async move {
            let piece = pieces.next().await?;
            let reply = piece.map(|data| BackupFetchResponse { data });
            Some((reply.map_err(|error| Status::unavailable(error.to_string())), pieces))
        });
        Ok(Response::new(pieces.boxed()))
    }
}

/// A failure as the status of a call.
fn status(failure: Failure) -> Status {
    let code = match failure.code() {
        Code::Unauthenticated => tonic::Code::Unauthenticated,
        Code::PermissionDenied => tonic::Code::PermissionDenied,
        Code::DeadlineExceeded => tonic::Code::DeadlineExceeded,
        Code::Overloaded => tonic::Code::ResourceExhausted,
        _ => tonic::Code::Unavailable,
    };
    Status::new(code, failure.message)
}
