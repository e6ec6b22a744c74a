//! The service that tells who may do what.

use std::sync::Arc;

use bramah_machine::Principal;
use bramah_server_front::calls::Front;
use bramah_server_front::grpc_callers::{identify, status};
use bramah_server_front::translate::deadline;
use bramah_wire::access::access_server::Access;
use bramah_wire::access::{AuditReply, AuditRequest};
use tonic::{Request, Response, Status};

pub(crate) struct AccessService(pub(crate) Arc<Front>);

#[tonic::async_trait]
impl Access for AccessService {
    async fn audit(&self, request: Request<AuditRequest>) -> Result<Response<AuditReply>, Status> {
        let front = &self.0;
        let (caller, _) = identify(front, &request).map_err(status)?;
        let AuditRequest { principal, deadline_ms, with_refusals } = request.into_inner();
        let principal = match &*principal {
            "" => Principal::anonymous(),
            name => {
                Principal::named(name).map_err(|refusal| Status::invalid_argument(refusal.to_string()))?
            }
        };
        front
            .audit(&caller, &principal, with_refusals, deadline(deadline_ms))
            .await
            .map(Response::new)
            .map_err(status)
    }
}
