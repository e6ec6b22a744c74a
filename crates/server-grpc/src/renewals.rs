//! Has the leader renew the leases of many sessions at once, for the streams of this replica and for proxies.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::{Cell, ProposeError};
use bramah_machine::{SessionId, State};
use bramah_server_front::calls::Front;
use bramah_server_front::identity::authenticator::same_secret;
use bramah_server_front::keep_alive_batcher::MAX_BATCH;
use bramah_server_front::reports::metrics::{RequestKind, RequestOutcome};
use bramah_wire::leases::leases_server::Leases;
use bramah_wire::leases::{KeepAlive, RenewReply, RenewRequest};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// How long a batch waits for the leader. At a follower a renewal takes up to four round trips: for an earlier read index,
/// to the leader, for the heartbeat that is under way, and for its own.
const LIMIT: Duration = Duration::from_secs(2);

/// Maximum size of a request: an encoded KeepAlive has at most 42 bytes.
pub(crate) const MAX_REQUEST_BYTES: usize = MAX_BATCH * 42;

/// The new lease of each session in milliseconds; `None` if the session has ended.
pub(crate) async fn renew(cell: &Cell, sessions: &[SessionId]) -> Result<Vec<Option<u32>>, ProposeError> {
    let renewal = cell.renew_leases(sessions.to_vec(), Instant::now() + LIMIT).await?;
    let state = cell.view();
    let lapsed = HashSet::<_>::from_iter(renewal.lapsed);
    let lease_ms = |id: &SessionId| {
        let session = state.session(*id).filter(|_| !lapsed.contains(id))?;
        Some(session.lease_ms.max(renewal.granted_ms))
    };
    Ok(sessions.iter().map(lease_ms).collect())
}

/// How a KeepAlive with this result is counted. `None`: the leader did not answer.
pub(crate) fn outcome(lease_ms: Option<Option<u32>>) -> RequestOutcome {
    match lease_ms {
        Some(Some(_)) => RequestOutcome::Ok,
        Some(None) => RequestOutcome::Refused,
        None => RequestOutcome::Unavailable,
    }
}

/// The service by which proxies renew leases.
pub(crate) struct LeasesService(pub(crate) Arc<Front>);

#[tonic::async_trait]
impl Leases for LeasesService {
    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
        let asked = request.into_inner().keep_alives;
        let cell = &self.0.cell;
        let arrival = self.0.observer.arrival();
        if asked.len() > MAX_BATCH {
            return Err(Status::invalid_argument("a call can have at most 16,384 KeepAlives"));
        }
        let state = cell.view();
        let proved: Vec<_> =
            asked.iter().enumerate().filter(|(_, one)| is_proved(cell, &state, one)).collect();
        drop(state);
        let sessions: Vec<_> = proved.iter().map(|(_, one)| SessionId(one.session)).collect();
        let renewed = if sessions.is_empty() { Ok(Vec::new()) } else { renew(cell, &sessions).await };
        let mut lease_ms = vec![0; asked.len()];
        for (index, (place, one)) in proved.into_iter().enumerate() {
            let result = renewed.as_ref().ok().map(|leases| leases[index]);
            cell.note_confirmed(SessionId(one.session), one.confirmed);
            arrival.count_now(RequestKind::KeepAlive, outcome(result));
            lease_ms[place] = result.flatten().unwrap_or(0);
        }
        renewed.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(RenewReply { lease_ms }))
    }
}

/// The stream of a session ends when its token is revoked, and its secret alone must not keep it alive then.
fn is_proved(cell: &Cell, state: &State, keep_alive: &KeepAlive) -> bool {
    let id = SessionId(keep_alive.session);
    state.session(id).is_some_and(|session| same_secret(&keep_alive.nonce, &session.secret))
        && cell.is_followed(id)
}
