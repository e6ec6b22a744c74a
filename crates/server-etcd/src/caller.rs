//! Who makes a call: a principal of the cell, and perhaps a user of etcd's Auth.

use std::net::SocketAddr;

use bramah_machine::State;
use bramah_machine::keyspace::{Access, Error, Token};
use bramah_server_front::admission::Share;
use bramah_server_front::identity::authenticator::Identity;

/// The maker of a call.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) identity: Identity,
    /// An invalid token names no user. That matters only while Auth is enabled.
    pub(crate) token: Option<Token>,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) memory: Share,
    pub(crate) is_at_etcd_port: bool,
    /// It wants an error rather than to wait while this replica has no leader.
    pub(crate) needs_leader: bool,
}

impl Caller {
    /// The replica itself.
    pub(crate) fn internal(memory: Share) -> Caller {
        let identity = Identity::anonymous();
        Caller { identity, token: None, address: None, memory, is_at_etcd_port: false, needs_leader: false }
    }

    /// The user that a valid token names.
    pub(crate) fn user(&self) -> Option<&str> {
        self.token.as_ref().map(|token| token.user.as_str()).filter(|user| !user.is_empty())
    }

    /// What it may do with the keyspace of a state.
    pub(crate) fn access<'a>(&'a self, state: &'a State) -> Result<Access<'a>, Error> {
        if self.identity.is_revoked_in(state) {
            return Err(Error::InvalidToken);
        }
        state.keyspace_access(&self.identity.principal, self.token.as_ref())
    }

    /// The same caller, for something that it has begun. That outlives a change of its password, as in etcd.
    pub(crate) fn continuing(&self) -> Caller {
        let token = self.token.clone().map(|token| Token { revision: u64::MAX, ..token });
        Caller { token, ..self.clone() }
    }
}
