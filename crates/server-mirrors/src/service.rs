//! The service for mirrors, which operators, readers and other cells call.

use std::sync::Arc;

use bramah_machine::mirror::MAX_BUCKETS;
use bramah_server_front::audit::Sender;
use bramah_server_front::grpc_callers::identify;
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::translate::deadline;
use bramah_wire::mirrors::mirrors_server::{self, MirrorsServer};
use bramah_wire::mirrors::{
    ChangeReply, ChangeRequest, FollowReply, FollowRequest, ListRequest, MirrorList, MirrorStatus, Source,
    SourceSummary, WaitRequest,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::Mirrors;
use crate::messages::to_status;

pub(crate) struct MirrorService(Arc<Mirrors>);

impl MirrorService {
    pub(crate) fn server(mirrors: Arc<Mirrors>) -> MirrorsServer<Self> {
        MirrorsServer::new(Self(mirrors)).max_decoding_message_size(8 * MAX_BUCKETS + (16 << 10))
    }

    async fn admit<T>(&self, request: Request<T>) -> Result<(Identity, Sender, T), Status> {
        let (identity, sender) = identify(&self.0.front, &request).map_err(to_status)?;
        self.0.front.admission.rates.wait(&identity.principal, None).await.map_err(to_status)?;
        Ok((identity, sender, request.into_inner()))
    }
}

#[tonic::async_trait]
impl mirrors_server::Mirrors for MirrorService {
    type FollowStream = ReceiverStream<Result<FollowReply, Status>>;

    async fn list(&self, request: Request<ListRequest>) -> Result<Response<MirrorList>, Status> {
        let (identity, _, ListRequest { deadline_ms, other_cell }) = self.admit(request).await?;
        self.0
            .list_mirrors(&identity, &other_cell, deadline(deadline_ms))
            .await
            .map(Response::new)
            .map_err(to_status)
    }

    async fn wait(&self, request: Request<WaitRequest>) -> Result<Response<MirrorStatus>, Status> {
        let (identity, _, WaitRequest { deadline_ms, target, revision }) = self.admit(request).await?;
        let reached = self.0.wait_for_mirror(&identity, target, revision, deadline(deadline_ms)).await;
        reached.map(Response::new).map_err(to_status)
    }

    async fn change(&self, request: Request<ChangeRequest>) -> Result<Response<ChangeReply>, Status> {
        let (identity, sender, request) = self.admit(request).await?;
        self.0.change(&identity, sender, request).await.map(Response::new).map_err(to_status)
    }

    async fn summarize(&self, request: Request<Source>) -> Result<Response<SourceSummary>, Status> {
        let (identity, _, source) = self.admit(request).await?;
        self.0.summarize(identity, source).await.map(Response::new).map_err(to_status)
    }

    async fn follow(
        &self,
        request: Request<Streaming<FollowRequest>>,
    ) -> Result<Response<Self::FollowStream>, Status> {
        let (identity, _, requests) = self.admit(request).await?;
        let replies = Arc::clone(&self.0).serve(identity, requests).map_err(to_status)?;
        Ok(Response::new(ReceiverStream::new(replies)))
    }
}
