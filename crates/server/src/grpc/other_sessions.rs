//! The service by which operators show and end sessions.

use std::sync::Arc;

use bramah_machine::SessionId;
use bramah_wire::sessions::sessions_server::{Sessions, SessionsServer};
use bramah_wire::sessions::{SessionDetails, SessionRequest};
use tonic::{Request, Response, Status};

use super::callers::{identify, status};
use crate::front::calls::Front;
use crate::front::translate::deadline;

pub(super) struct SessionService(Arc<Front>);

impl SessionService {
    pub(super) fn server(front: Arc<Front>) -> SessionsServer<Self> {
        SessionsServer::new(Self(front)).max_decoding_message_size(1 << 10)
    }
}

#[tonic::async_trait]
impl Sessions for SessionService {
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
