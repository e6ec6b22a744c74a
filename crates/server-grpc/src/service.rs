//! gRPC for clients: the stream of a session, and single calls without a session.

use std::sync::Arc;

use bramah_server_front::audit::Sender;
use bramah_server_front::calls::{Deduplication, Front, SingleCall};
use bramah_server_front::connection::Connection;
use bramah_server_front::grpc_callers::{identify, refuse_strangers};
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::reports::metrics::{RequestKind, RequestOutcome};
use bramah_server_front::{members, translate};
use bramah_wire::access::access_server::AccessServer;
use bramah_wire::backup::backup_server::BackupServer;
use bramah_wire::grpc_health::health_server::HealthServer;
use bramah_wire::leader::leadership_server::LeadershipServer;
use bramah_wire::leases::leases_server::LeasesServer;
use bramah_wire::limits::{MAX_MESSAGE_BYTES, MAX_REPLY_BYTES};
use bramah_wire::sessions::sessions_server::SessionsServer;
use bramah_wire::v1;
use bramah_wire::v1::bramah_server::{Bramah, BramahServer};
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use crate::access::AccessService;
use crate::backups::BackupService;
use crate::digests::Digests;
use crate::health::HealthService;
use crate::leader_reports::LeadershipService;
use crate::other_sessions::SessionsService;
use crate::renewals::LeasesService;
use crate::{renewals, session};

/// Maximum size of a request that has only a few numbers or a name.
const SMALL_BYTES: usize = 1 << 10;

/// The gRPC services of the port for clients. Their tasks run on the present runtime.
pub(crate) fn routes(front: &Arc<Front>) -> Routes {
    let streams = session::StreamContext::spawn(front);
    let service = Service { front: Arc::clone(front), streams, digests: Digests::default() };
    let service = BramahServer::new(service)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_REPLY_BYTES);
    let front = || Arc::clone(front);
    Routes::new(service)
        .add_service(BackupServer::new(BackupService(front())))
        .add_service(
            LeasesServer::new(LeasesService(front())).max_decoding_message_size(renewals::MAX_REQUEST_BYTES),
        )
        .add_service(LeadershipServer::new(LeadershipService(front())).max_decoding_message_size(SMALL_BYTES))
        .add_service(SessionsServer::new(SessionsService(front())).max_decoding_message_size(SMALL_BYTES))
        .add_service(AccessServer::new(AccessService(front())).max_decoding_message_size(SMALL_BYTES))
        .add_service(HealthServer::new(HealthService(front())).max_decoding_message_size(SMALL_BYTES))
}

struct Service {
    front: Arc<Front>,
    streams: Arc<session::StreamContext>,
    digests: Digests,
}

#[tonic::async_trait]
impl Bramah for Service {
    type SessionStream = session::Replies;

    async fn session(
        &self,
        request: Request<Streaming<v1::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        session::serve(&self.streams, request).await
    }

    async fn call(&self, request: Request<v1::CallRequest>) -> Result<Response<v1::CallReply>, Status> {
        self.front.observer.note_grpc_call(None);
        let caller = self.caller(&request, RequestKind::of(request.get_ref().operation.as_ref())).await;
        let (metadata, _, call) = request.into_parts();
        let outcome = match caller {
            Ok((identity, sender)) => {
                let call = SingleCall {
                    identity: &identity,
                    operation: call.operation,
                    conditions: self.front.conditions_of(&identity),
                    deduplication: Deduplication::Key(call.idempotency_key),
                    deadline: translate::deadline(call.deadline_ms),
                    traceparent: metadata
                        .get("traceparent")
                        .and_then(|text| text.to_str().ok())
                        .unwrap_or_default(),
                };
                let outcome = self.front.execute(sender, call).await;
                self.front.note_outcome(&identity.principal, &outcome);
                outcome
            }
            Err(failure) => translate::failed(failure),
        };
        Ok(Response::new(v1::CallReply { outcome: Some(outcome) }))
    }

    async fn status(&self, request: Request<v1::StatusRequest>) -> Result<Response<v1::StatusReply>, Status> {
        let caller = refuse_strangers(&self.front, &request)?;
        let mut reply = self.front.status().await;
        reply.notices.extend(self.front.notices_for(&caller));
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
        refuse_strangers(&self.front, &request)?;
        let failure = match self.caller(&request, RequestKind::Administration).await {
            Ok((identity, sender)) => {
                let changed = self.front.change_members(&identity, sender, request.into_inner()).await;
                changed.inspect_err(|failure| self.front.note_failure(&identity.principal, failure)).err()
            }
            Err(failure) => Some(failure),
        };
        Ok(Response::new(v1::ChangeMembersReply { failure, members: members::members(&self.front.cell) }))
    }
}

impl Service {
    /// Who sent a request, once it is its turn. One that is refused here is counted as one of this kind.
    async fn caller<T>(
        &self,
        request: &Request<T>,
        kind: RequestKind,
    ) -> Result<(Identity, Sender), v1::Failure> {
        let admitting = async {
            let (identity, sender) = identify(&self.front, request)?;
            self.front.count_calls(
                &identity.principal,
                Connection::of(request.extensions()).remote,
                "grpc",
                kind,
                1,
            );
            self.front.admission.rates.wait(&identity.principal, None).await?;
            Ok((identity, sender))
        };
        let caller = admitting.await;
        if caller.is_err() {
            self.front.observer.arrival().count_now(kind, RequestOutcome::of_result(&caller));
        }
        caller
    }
}
