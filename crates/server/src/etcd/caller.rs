//! Who makes a call: a principal of the cell, and perhaps a user of etcd's Auth.

use std::net::SocketAddr;

use bramah_etcd::{Code, Status};
use bramah_machine::State;
use bramah_machine::keyspace::{Access, Error, Token};
use bramah_wire::limits::DEFAULT_DEADLINE;
use bramah_wire::transport;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use tokio::time::Instant;

use super::tokens;
use crate::front::authenticator::Identity;
use crate::front::calls::Front;

/// The maker of a call.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) identity: Identity,
    /// An invalid token names no user. That matters only while Auth is enabled.
    pub(super) token: Option<Token>,
    pub(super) address: Option<SocketAddr>,
    /// It wants an error rather than to wait while this replica has no leader.
    pub(super) needs_leader: bool,
}

impl Caller {
    /// A token of the cell counts first, then one of etcd's Auth, then the certificate.
    pub(super) async fn of(
        front: &Front,
        headers: &HeaderMap,
        connection: Option<&transport::Caller>,
    ) -> Result<Caller, Status> {
        let shown = headers.get("token").or_else(|| headers.get(AUTHORIZATION));
        let shown = shown.map(|text| text.to_str().unwrap_or_default().trim_start_matches("Bearer ").trim());
        let identify = |token| front.authenticator.identify_by(token, connection);
        let of_cell =
            shown.filter(|_| front.authenticator.accepts_tokens()).and_then(|text| identify(Some(text)).ok());
        let token = match shown.filter(|text| of_cell.is_none() && !text.is_empty()) {
            Some(text) => Some(Box::pin(verify(front, text)).await),
            None => None,
        };
        let identity = of_cell.map_or_else(|| identify(None), Ok);
        let asks = |name| headers.get(name).is_some_and(|value| value == "true");
        Ok(Caller {
            identity: identity.map_err(|failure| Status::new(Code::Unauthenticated, failure.message))?,
            token,
            address: connection.map(|connection| connection.remote),
            needs_leader: asks("hasleader") || asks("grpc-metadata-hasleader"),
        })
    }

    /// What it may do with the keyspace of a state.
    pub(super) fn access<'a>(&'a self, state: &'a State) -> Result<Access<'a>, Error> {
        state.keyspace_access(&self.identity.principal, self.token.as_ref())
    }

    /// The same caller, for something that it has begun. That outlives a change of its password, as in etcd.
    pub(super) fn continuing(&self) -> Caller {
        let token = self.token.clone().map(|token| Token { revision: u64::MAX, ..token });
        Caller { token, ..self.clone() }
    }
}

async fn verify(front: &Front, text: &str) -> Token {
    let now = front.sources.clock.now_ms() / 1_000;
    let check =
        || tokens::verify(&front.cell.read(|state| state.keyspace().auth().token_key().copied())?, text, now);
    if let Some(token) = check() {
        return token;
    }
    // Another replica may have signed it with a key that has not arrived here yet.
    let _ = front.read_barrier(Instant::now() + DEFAULT_DEADLINE / 10).await;
    check().unwrap_or(Token { user: String::new(), revision: 0 })
}
