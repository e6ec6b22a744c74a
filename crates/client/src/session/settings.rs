//! The settings of a client, and the checks of their values.

use std::sync::Arc;
use std::time::Duration;

use bramah_wire::limits::MAX_DEADLINE;
use bramah_wire::pool::Pool;
use bramah_wire::transport::Transport;

use super::cache::clock::Clock;
use super::distances::Distances;
use super::leader_lookup::LeaderLookups;
use super::security::Security;
use super::token::Token;
use crate::error::Error;

/// Selects the replica that a client connects to, overriding the [automatic
/// choice](crate::ClientBuilder::route).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Route {
    /// Connects to the leader as soon as it is known. Calls then take the shortest path.
    #[default]
    Leader,
    /// Connects to the first replica that responds, starting with a random address. The client stays there
    /// until the connection breaks or the replica is slow. This spreads the load.
    Any,
    /// Like [`Route::Any`], but starts with the address at this index. The index may exceed the number of
    /// addresses.
    Fixed(usize),
}

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) addresses: Vec<String>,
    /// The name that the cell must have; empty: any.
    pub(crate) cell: String,
    /// `None`: the calls of the session decide.
    pub(crate) route: Option<Route>,
    /// It was opened beside another session of its application, and so begins at a random address.
    pub(crate) is_further: bool,
    pub(crate) name: String,
    pub(crate) lease_ms: u32,
    pub(crate) grace: Duration,
    /// Whether a revocation is confirmed only when the client closes, and a lost lock only when its handle does.
    pub(crate) confirms_on_close: bool,
    pub(crate) renews_early: bool,
    /// How much longer than usual a closing client tries to end a session that holds a lock.
    pub(crate) close_patience: Duration,
    pub(crate) token: Token,
    pub(crate) transport: Arc<dyn Transport>,
    /// Whether the transport encrypts.
    pub(crate) is_secure: bool,
    /// What `transport` was made of.
    pub(crate) security: (Security, Arc<dyn Transport>),
    /// The connections of the sessions that have these settings.
    pub(crate) pool: Arc<Pool>,
    pub(crate) leader_lookups: Arc<LeaderLookups>,
    pub(crate) distances: Arc<Distances>,
    pub(crate) seed: Option<u64>,
    pub(crate) cache_bytes: usize,
    pub(crate) cache_clock: Clock,
}

pub(crate) fn check_deadline(deadline: Duration) -> Result<(), Error> {
    if deadline.is_zero() || deadline > MAX_DEADLINE {
        return invalid(format!(
            "the deadline is {deadline:?}; it must be more than 0 and at most {MAX_DEADLINE:?}"
        ));
    }
    Ok(())
}

pub(crate) fn check_address(address: &str) -> Result<(), Error> {
    let is_good =
        |(host, port): (&str, &str)| !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok();
    if !address.rsplit_once(':').is_some_and(is_good) {
        return invalid(format!(
            "{address:?} is not a replica address: write HOST:PORT, such as 127.0.0.1:7501"
        ));
    }
    Ok(())
}

pub(crate) fn invalid<T>(message: String) -> Result<T, Error> {
    Err(Error::InvalidArgument { message })
}
