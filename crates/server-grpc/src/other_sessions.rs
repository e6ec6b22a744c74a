//! The service by which operators show and end sessions.

use std::sync::Arc;

use bramah_machine::SessionId;
use bramah_server_front::calls::Front;
use bramah_server_front::grpc_callers::{identify, status};
use bramah_server_front::translate::deadline;
use bramah_wire::sessions::sessions_server::Sessions;
use bramah_wire::sessions::{SessionDetails, SessionRequest};
use tonic::{Request, Response, Status};

pub(crate) struct SessionsService(pub(crate) Arc<Front>);

#[tonic::async_trait]
impl Sessions for SessionsService {
    async fn show(&self, request: Request<SessionRequest>) -> Result<Response<SessionDetails>, Status> {
        let (identity, _) = identify(&self.0, &request).map_err(status)?;
        let SessionRequest { session, deadline_ms } = request.into_inner();
        let shown = self.0.show_session(&identity, SessionId(session), deadline(deadline_ms)).await;
        shown.map(Response::new).map_err(status)
    }

    async fn end(&self, request: Request<SessionRequest>) -> Result<Response<SessionDetails>, Status> {
        let (identity, sender) = identify(&self.0, &request).map_err(status)?;
        let SessionRequest { session, deadline_ms } = request.into_inner();
        let ended = self.0.end_session(&identity, sender, SessionId(session), deadline(deadline_ms)).await;
        ended.map(Response::new).map_err(status)
    }
}
