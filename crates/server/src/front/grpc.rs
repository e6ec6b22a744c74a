//! gRPC for clients: the stream of a session, and single calls without a session.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use bramah_wire::limits::{MAX_MESSAGE_BYTES, MAX_REPLY_BYTES};
use bramah_wire::v1::bramah_server::{Bramah, BramahServer};
use bramah_wire::{transport, v1};
use futures_util::{Stream, StreamExt};
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use super::backups::BackupService;
use super::calls::{Deduplication, Front, SingleCall};
use super::digests::Digests;
use super::grpc_health::HealthService;
use super::leader_reports::LeadershipService;
use super::renewals::LeaseService;
use super::{members, session, translate};
use crate::audit::Sender;
use crate::metrics::{RequestKind, RequestOutcome};

/// The gRPC services of the port for clients. Their tasks run on the present runtime.
pub(crate) fn routes(front: &Arc<Front>) -> Routes {
    let completions = session::CompletionQueue::spawn();
    let keep_alives = session::KeepAlives::new(front.cell.clone(), completions.clone());
    let service = Service { front: Arc::clone(front), completions, keep_alives, digests: Digests::default() };
    let service = BramahServer::new(service)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_REPLY_BYTES);
    Routes::new(service)
        .add_service(BackupService::server(Arc::clone(front)))
        .add_service(LeaseService::server(Arc::clone(front)))
        .add_service(LeadershipService::server(Arc::clone(front)))
        .add_service(HealthService::server(Arc::clone(front)))
}

struct Service {
    front: Arc<Front>,
    completions: session::CompletionQueue,
    keep_alives: session::KeepAlives,
    digests: Digests,
}

#[tonic::async_trait]
impl Bramah for Service {
    type SessionStream = Pin<Box<dyn Stream<Item = Result<v1::SessionReply, Status>> + Send>>;

    async fn session(
        &self,
        request: Request<Streaming<v1::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let identity = self.front.authenticator.identify(&request);
        let with_token = identity.as_ref().ok().filter(|identity| identity.has_token()).cloned();
        let principal = identity.map(|identity| identity.principal);
        let context = session::StreamContext {
            front: Arc::clone(&self.front),
            completions: self.completions.clone(),
            keep_alives: self.keep_alives.clone(),
            address: address_of(&request),
        };
        let stream = session::serve(context, principal, request.into_inner()).await?;
        Ok(Response::new(match with_token {
            None => stream.boxed(),
            identity => {
                stream.take_until(Box::pin(self.front.authenticator.clone().until_revoked(identity))).boxed()
            }
        }))
    }

    async fn call(&self, request: Request<v1::CallRequest>) -> Result<Response<v1::CallReply>, Status> {
        self.front.observer.note_grpc_call(None);
        let sender = self.sender(&request, RequestKind::of(request.get_ref().operation.as_ref()));
        let (metadata, _, call) = request.into_parts();
        let call = SingleCall {
            operation: call.operation,
            deduplication: Deduplication::Key(call.idempotency_key),
            deadline: translate::deadline(call.deadline_ms),
            traceparent: metadata.get("traceparent").and_then(|text| text.to_str().ok()).unwrap_or_default(),
        };
        let outcome = match sender {
            Ok(sender) => self.front.execute(sender, call).await,
            Err(failure) => translate::failed(failure),
        };
        Ok(Response::new(v1::CallReply { outcome: Some(outcome) }))
    }

    async fn status(&self, request: Request<v1::StatusRequest>) -> Result<Response<v1::StatusReply>, Status> {
        let mut reply = self.front.status().await;
        if request.into_inner().digest {
            let cell = self.front.cell.clone();
            let digest = self.digests.compute(async move { cell.digest().await }).await?;
            let digest = digest.map_err(|error| Status::unavailable(error.to_string()))?;
            reply.digest = Some(digest.digest);
            reply.digest_index = digest.index;
        }
        Ok(Response::new(reply))
    }

    async fn change_members(
        &self,
        request: Request<v1::ChangeMembersRequest>,
    ) -> Result<Response<v1::ChangeMembersReply>, Status> {
        let failure = match self.sender(&request, RequestKind::Administration) {
            Ok(sender) => self.front.change_members(sender, request.into_inner()).await.err(),
            Err(failure) => Some(failure),
        };
        Ok(Response::new(v1::ChangeMembersReply { failure, members: members::members(&self.front.cell) }))
    }
}

impl Service {
    /// Who sent a request. One that is refused here is counted as one of this kind.
    fn sender<T>(&self, request: &Request<T>, kind: RequestKind) -> Result<Sender, v1::Failure> {
        let count = |_: &_| self.front.observer.arrival().count_now(kind, RequestOutcome::Refused);
        let principal = self.front.authenticator.principal_of(request).inspect_err(count)?;
        Ok(Sender { principal, address: address_of(request), session: None, over_http: false })
    }
}

/// Where the connection of a request comes from.
fn address_of<T>(request: &Request<T>) -> Option<SocketAddr> {
    request.extensions().get::<transport::Caller>().map(|caller| caller.remote)
}
