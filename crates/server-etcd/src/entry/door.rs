//! Identifies the caller of a call, and refuses one that may not make it before its request is read.

use std::time::Duration;

use bramah_etcd::{Code, Method, Status};
use bramah_machine::State;
use bramah_machine::keyspace::{Error, Token};
use bramah_server_front::connection::{Connection, Entrance};
use bramah_server_front::denial::Denial;
use bramah_server_front::identity::authenticator::{STRANGER, etcd_token};
use http::HeaderMap;
use tokio::time::timeout;

use crate::caller::Caller;
use crate::service::{Etcd, Handler};

/// How long a caller that needs a leader waits for one when its call begins. Most elections take less.
const LEADER_LIMIT: Duration = Duration::from_secs(1);

const DENIED_BY_ACL: Status = Status::of(
    Code::PermissionDenied,
    "etcdserver: permission denied: this cell uses ACLs, and /acl/etcd does not list the caller",
);

impl Etcd {
    /// A token of the cell counts first, then one of etcd's Auth, then the certificate.
    pub(crate) async fn identify(
        &self,
        headers: &HeaderMap,
        connection: &Connection,
    ) -> Result<Caller, Status> {
        let authenticator = &self.front.authenticator;
        let shown = etcd_token(headers);
        authenticator
            .refuse_until_closed()
            .map_err(|failure| Status::new(Code::Unavailable, failure.message))?;
        let identify = |token| authenticator.identify_anybody(token, &connection.certified);
        let of_cell =
            shown.filter(|_| authenticator.accepts_tokens()).and_then(|text| identify(Some(text)).ok());
        let token = match shown.filter(|_| of_cell.is_none()) {
            Some(text) => Some(Box::pin(self.verify(text)).await?),
            None => None,
        };
        let identity = of_cell.map_or_else(|| identify(None), Ok);
        let asks = |(name, value): (&http::HeaderName, &http::HeaderValue)| {
            value == "true" && matches!(name.as_str(), "hasleader" | "grpc-metadata-hasleader")
        };
        Ok(Caller {
            identity: identity.map_err(|failure| Status::new(Code::Unauthenticated, failure.message))?,
            token,
            address: Some(connection.remote),
            memory: connection.memory.clone(),
            is_at_etcd_port: connection.entrance == Entrance::Etcd,
            needs_leader: headers.iter().any(asks),
        })
    }

    pub(crate) async fn verify(&self, text: &str) -> Result<Token, Status> {
        let now = self.front.sources.clock.now_ms() / 1_000;
        let key = || self.front.cell.read(|state| state.keyspace().auth().token_key().copied());
        let check = || self.tokens.verify(&key()?, text, now);
        if let Some(token) = check() {
            return Ok(token);
        }
        // Another replica may have signed it with a key that has not arrived here yet.
        self.barrier().await?;
        Ok(check().unwrap_or(Token { user: String::new(), revision: 0 }))
    }

    /// Names the cause of a refusal that etcd does not have.
    pub(crate) fn explained(&self, status: Status) -> Status {
        let is_closed = |state: &State| !state.keyspace().auth().is_enabled() && !state.keyspace_is_open();
        if status == Error::PermissionDenied.into() && self.front.cell.read(is_closed) {
            DENIED_BY_ACL
        } else {
            status
        }
    }
}

impl Handler {
    pub(crate) async fn admit(&self, method: Method) -> Result<(), Status> {
        let front = &self.etcd.front;
        let caller = &self.caller;
        if front.authenticator.is_stranger(&caller.identity)
            && !matches!(method, Method::Authenticate | Method::AuthStatus)
        {
            Box::pin(self.require_user()).await?;
        }
        // A lease must not end because its client is too busy.
        if method != Method::LeaseKeepAlive {
            let turn = front.admission.rates.wait(&caller.identity.principal, caller.user()).await;
            let refused = |why| {
                Status::new(Code::ResourceExhausted, format_args!("etcdserver: too many requests: {why}"))
            };
            turn.map_err(|failure| refused(failure.message))?;
        }
        if caller.needs_leader && self.etcd.leadership.borrow().leader.is_none() {
            Box::pin(self.await_leader()).await?;
        }
        match method {
            // The request of a known caller is read, so that a refusal can be logged with its key.
            Method::Put | Method::Txn
                if self.etcd.hub.is_restricted() && caller.identity.principal.name().is_empty() =>
            {
                Box::pin(self.permit(|_| Ok(()))).await?
            }
            Method::Import => {
                let permit =
                    |state: &State| state.permit_import(&caller.identity.principal, caller.token.as_ref());
                Box::pin(self.check(permit)).await?
            }
            Method::LeaseGrant
            | Method::LeaseRevoke
            | Method::LeaseKeepAlive
            | Method::LeaseTimeToLive
            | Method::LeaseLeases
                if self.etcd.hub.is_restricted() =>
            {
                let permitted = Box::pin(self.check(|state| self.permit_leases(state))).await;
                if permitted.as_ref().is_err_and(|status| status.code == Code::PermissionDenied) {
                    self.note(&Denial::of_etcd_leases());
                }
                permitted?
            }
            _ => {}
        }
        Ok(())
    }

    /// etcd's Auth protects a lease only by its keys. In a cell with ACLs, a principal must also be one of its users, or have its
    /// rights from the cell. The state refuses the changes of a reader.
    fn permit_leases(&self, state: &State) -> Result<(), Error> {
        let auth = state.keyspace().auth();
        let principal = &self.caller.identity.principal;
        if self.caller.token.is_some() || principal.name().is_empty() || !state.uses_acls() {
            return Ok(());
        }
        let has_keys = self.caller.access(state)?.reads_everything() || auth.user(principal.name()).is_ok();
        if has_keys { Ok(()) } else { Err(Error::PermissionDenied) }
    }

    /// Refuses a caller that has not signed in to etcd's Auth either.
    async fn require_user(&self) -> Result<(), Status> {
        let is_enabled = || self.cell().read(|state| state.keyspace().auth().is_enabled());
        if self.caller.user().is_some() && !is_enabled() {
            self.etcd.barrier().await?;
        }
        match (is_enabled(), self.caller.user(), &self.caller.token) {
            (true, Some(_), _) => self.permit(|_| Ok(())).await,
            (true, None, Some(_)) => Err(Error::InvalidToken.into()),
            (true, None, None) => Err(Error::UserEmpty.into()),
            (false, ..) => Err(Status::of(Code::Unauthenticated, STRANGER)),
        }
    }

    /// Refuses a caller that needs a leader, unless one is found soon.
    async fn await_leader(&self) -> Result<(), Status> {
        let mut leadership = self.etcd.leadership.clone();
        let is_hopeless = self.etcd.front.outage().is_some_and(|outage| outage.is_lasting);
        let found = timeout(LEADER_LIMIT, leadership.wait_for(|now| now.leader.is_some()));
        let is_found = !is_hopeless && found.await.is_ok_and(|found| found.is_ok());
        if is_found { Ok(()) } else { Err(Status::NO_LEADER) }
    }
}
