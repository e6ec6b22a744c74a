//! Sends backups to clients.

use bramah_wire::backup::backup_server::Backup;
use bramah_wire::backup::{BackupFetchRequest, BackupFetchResponse};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tonic::{Request, Response, Status};

use super::callers::{identify, status};
use crate::front::calls::Front;
use crate::front::translate;

#[tonic::async_trait]
impl Backup for Front {
    type FetchStream = BoxStream<'static, Result<BackupFetchResponse, Status>>;

    async fn fetch(
        &self,
        request: Request<BackupFetchRequest>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let (identity, sender) = identify(self, &request).map_err(status)?;
        let deadline = translate::deadline(request.into_inner().deadline_ms);
        let pieces = self.backup(&identity, sender, deadline).await.map_err(status)?;
        let pieces = stream::unfold(pieces, |mut pieces| async move {
            let piece = pieces.next().await?;
            let reply = piece.map(|data| BackupFetchResponse { data });
            Some((reply.map_err(|error| Status::unavailable(error.to_string())), pieces))
        });
        Ok(Response::new(pieces.boxed()))
    }
}
