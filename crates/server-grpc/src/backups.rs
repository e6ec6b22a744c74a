//! Sends backups to clients.

use std::sync::Arc;

use bramah_server_front::calls::Front;
use bramah_server_front::grpc_callers::{identify, status};
use bramah_server_front::translate;
use bramah_wire::backup::backup_server::Backup;
use bramah_wire::backup::{BackupFetchRequest, BackupFetchResponse};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tonic::{Request, Response, Status};

pub(crate) struct BackupService(pub(crate) Arc<Front>);

#[tonic::async_trait]
impl Backup for BackupService {
    type FetchStream = BoxStream<'static, Result<BackupFetchResponse, Status>>;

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
