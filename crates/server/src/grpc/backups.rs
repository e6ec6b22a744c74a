//! Sends backups to clients.

use std::pin::Pin;
use std::sync::Arc;

use bramah_wire::backup::backup_server::{Backup, BackupServer};
use bramah_wire::backup::{BackupFetchRequest, BackupFetchResponse};
use futures_util::{Stream, StreamExt, stream};
use tonic::{Request, Response, Status};

use super::callers::{identify, status};
use crate::front::calls::Front;
use crate::front::translate;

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
        let (identity, sender) = identify(&self.0, &request).map_err(status)?;
        let deadline = translate::deadline(request.into_inner().deadline_ms);
        let pieces = self.0.backup(&identity, sender, deadline).await.map_err(status)?;
        let pieces = stream::unfold(pieces, |mut pieces| async move {
            let piece = pieces.next().await?;
            let reply = piece.map(|data| BackupFetchResponse { data });
            Some((reply.map_err(|error| Status::unavailable(error.to_string())), pieces))
        });
        Ok(Response::new(pieces.boxed()))
    }
}
