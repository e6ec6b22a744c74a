//! The service by which operators show and end sessions.

use bramah_machine::SessionId;
use bramah_wire::sessions::sessions_server::Sessions;
use bramah_wire::sessions::{SessionDetails, SessionRequest};
use tonic::{Request, Response, Status};

use super::callers::{identify, status};
use crate::front::calls::Front;
use crate::front::translate::deadline;

#[tonic::async_trait]
impl Sessions for Front {
    async fn show(&self, request: Request<SessionRequest>) -> Result<Response<SessionDetails>, Status> {
        let (identity, _) = identify(self, &request).map_err(status)?;
        let SessionRequest { session, deadline_ms } = request.into_inner();
        let shown = self.show_session(&identity, SessionId(session), deadline(deadline_ms)).await;
        shown.map(Response::new).map_err(status)
    }

    async fn end(&self, request: Request<SessionRequest>) -> Result<Response<SessionDetails>, Status> {
        let (identity, sender) = identify(self, &request).map_err(status)?;
        let SessionRequest { session, deadline_ms } = request.into_inner();
        let ended = self.end_session(&identity, sender, SessionId(session), deadline(deadline_ms)).await;
        ended.map(Response::new).map_err(status)
    }
}
