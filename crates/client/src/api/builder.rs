//! The settings with which a client is made.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::limits::{DEFAULT_DEADLINE, MAX_CLIENT_NAME_BYTES, MAX_LEASE, MIN_LEASE};
use bramah_wire::pool::Pool;
use bramah_wire::transport::{Tcp, Transport, channel};
use futures_util::future::BoxFuture;
use tokio::time::timeout;

use super::client::Client;
use super::client::cells::unavailable;
use crate::error::{Error, with_causes};
use crate::session::cache::clock::{self, Clock};
use crate::session::link::{self, OpenError, TIMEOUTS};
use crate::session::runtime::Runtime;
use crate::session::security::{Security, split_scheme};
use crate::session::settings::{Route, Settings, check_address, check_deadline, invalid};
use crate::session::token::Token;

/// The grace period of Chubby (§2.8), and the longest that can be set.
const GRACE: Duration = Duration::from_secs(45);
const MAX_GRACE: Duration = Duration::from_secs(600);

/// The default size of the cache.
const CACHE_BYTES: usize = 64 << 20;

/// The addresses of a cell's replicas, each as `host:port`. If any address starts with `https://`, the client
/// uses TLS for all of them.
pub trait IntoAddresses {
    /// The addresses, in the order in which the client tries them.
    fn into_addresses(self) -> Vec<String>;
}

/// One address, or several with commas between them.
impl IntoAddresses for &str {
    fn into_addresses(self) -> Vec<String> {
        self.split(',')
            .map(|address| address.trim().to_owned())
            .filter(|address| !address.is_empty())
            .collect()
    }
}

/// One address, or several with commas between them.
impl IntoAddresses for String {
    fn into_addresses(self) -> Vec<String> {
        self.as_str().into_addresses()
    }
}

/// One address, or several with commas between them.
impl IntoAddresses for &String {
    fn into_addresses(self) -> Vec<String> {
        self.as_str().into_addresses()
    }
}

impl<T: AsRef<str>> IntoAddresses for Vec<T> {
    fn into_addresses(self) -> Vec<String> {
        self.iter().flat_map(|address| address.as_ref().into_addresses()).collect()
    }
}

impl<T: AsRef<str>> IntoAddresses for &[T] {
    fn into_addresses(self) -> Vec<String> {
        self.iter().flat_map(|address| address.as_ref().into_addresses()).collect()
    }
}

impl<T: AsRef<str>, const N: usize> IntoAddresses for [T; N] {
    fn into_addresses(self) -> Vec<String> {
        self.as_slice().into_addresses()
    }
}

/// The settings of a new [`Client`], created by [`Client::builder`].
#[derive(Clone)]
#[must_use]
pub struct ClientBuilder {
    pub(super) addresses: Vec<String>,
    cell: String,
    confirms_on_close: bool,
    renews_early: bool,
    closes_patiently: bool,
    name: String,
    lease: Duration,
    grace: Duration,
    pub(crate) deadline: Duration,
    route: Option<Route>,
    pub(crate) token: Token,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) security: Security,
    seed: Option<u64>,
    cache_bytes: usize,
    cache_clock: Clock,
}

impl Default for ClientBuilder {
    fn default() -> Self {
        Self {
            addresses: Vec::new(),
            cell: String::new(),
            confirms_on_close: false,
            renews_early: false,
            closes_patiently: false,
            name: String::new(),
            lease: Duration::ZERO,
            grace: GRACE,
            deadline: DEFAULT_DEADLINE,
            route: None,
            token: Token::default(),
            transport: Arc::new(Tcp),
            security: Security::default(),
            seed: None,
            cache_bytes: CACHE_BYTES,
            cache_clock: clock::system(),
        }
    }
}

impl Client {
    /// Connects to a cell through these replica addresses, with the default settings.
    ///
    /// # Errors
    /// The errors of [`ClientBuilder::connect`].
    pub async fn connect(addresses: impl IntoAddresses) -> Result<Self, Error> {
        Self::builder().addresses(addresses).connect().await
    }

    /// Returns a builder for a client with custom settings.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }
}

impl ClientBuilder {
    /// Sets the replica addresses. One is enough, because the client learns the others from that replica.
    pub fn addresses(mut self, addresses: impl IntoAddresses) -> Self {
        self.addresses = addresses.into_addresses();
        self
    }

    /// Sets the name that the cell must have. A replica of another cell then counts as an address that does not
    /// answer. By default, or with an empty name, the client stays with the cell of its first session.
    pub fn expect_cell(mut self, name: impl Into<String>) -> Self {
        self.cell = name.into();
        self
    }

    /// Keeps the locks of a session that an operator has ended until the client closes, or the lease has run out.
    /// Likewise, a lock that a deletion or an ACL change takes away is kept until its guard or handle is dropped, for at
    /// most 60 s. The locks are reported as lost at once, so the application has that time to stop its work. By default,
    /// the client lets them pass on as soon as it has reported them as lost.
    pub fn confirm_revocation_on_close(mut self) -> Self {
        self.confirms_on_close = true;
        self
    }

    /// Lets [`Client::close`] try for the client's deadline longer to end a session that holds a lock. The lock would
    /// otherwise stay held until the lease has run out.
    pub fn close_patiently(mut self) -> Self {
        self.closes_patiently = true;
        self
    }

    /// Renews the lease after a sixth of it instead of a third, so that a longer outage passes without jeopardy. This
    /// is worth the additional messages if the application cannot pause its work, and has to abandon it.
    pub fn renew_early(mut self) -> Self {
        self.renews_early = true;
        self
    }

    /// Sets the client name that session and lock listings show, at most 256 bytes.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets the session lease, from 1 to 60 s. This is how long the session survives without contact from the
    /// client. The default, zero, lets the cell choose, and the cell grants 12 s.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Sets the grace period: how long the client keeps a session after its lease has run out, because the
    /// session may still exist in the cell. This lets a session survive a leader change (guarantee S-4;
    /// Chubby §2.8). Default: 45 s; at most 10 min.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Sets the signed token that authenticates this client, at most 1,024 bytes. Default: none.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Token::Given(token.into().into());
        self
    }

    /// Like [`ClientBuilder::token`], but reads the token from a file. The file is read again for each
    /// connection, so the token can be rotated.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.token = Token::File(Arc::new(path.into()));
        self
    }

    /// Sets the timeout for each call and for [`ClientBuilder::connect`]. Default: 10 s; at most 60 s.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Selects the replica that the client connects to. By default, the client uses the leader for the first
    /// 30 s, and whenever it makes ten writes in 30 s. At other times it uses a random replica.
    pub fn route(mut self, route: Route) -> Self {
        self.route = Some(route);
        self
    }

    /// Sets the transport that opens connections. Default: TCP.
    pub fn transport(mut self, transport: Arc<dyn Transport>) -> Self {
        self.transport = transport;
        self
    }

    /// Sets the total memory limit for all of the client's [caches](Client::cache). Default: 64 MiB.
    pub fn cache_bytes(mut self, bytes: usize) -> Self {
        self.cache_bytes = bytes;
        self
    }

    /// Sets the clock that times the cache lease. The clock returns the time since an arbitrary fixed point.
    /// It must be monotonic, and must keep running while the machine is suspended. Default: `CLOCK_BOOTTIME`
    /// on Linux, [`std::time::Instant`] elsewhere.
    pub fn cache_clock(mut self, clock: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        self.cache_clock = Arc::new(clock);
        self
    }

    /// Makes all random choices repeatable. This is for simulations only: two clients with the same seed would share
    /// a session.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Opens a session. This must be called in a tokio runtime, which also runs the client's background task.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if a setting is invalid or there is no tokio runtime;
    /// [`Error::Unavailable`] if no replica opened a session within the deadline. The message says what
    /// happened at each address.
    pub async fn connect(self) -> Result<Client, Error> {
        let runtime = Runtime::here()?;
        let deadline = self.deadline;
        Client::start(runtime, self.settings().await?, deadline).await
    }

    /// Creates a client that has no session, and keeps no connection between occasional calls. Use it for those, or when
    /// the cell cannot open a session because its disks are full. As with a session, the cell executes each
    /// call only once. Handles, locks and watches need a session. This must be called in a tokio runtime.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if a setting is invalid or there is no tokio runtime.
    pub async fn without_session(self) -> Result<Client, Error> {
        let runtime = Runtime::here()?;
        let deadline = self.deadline;
        Ok(Client::start_without_session(runtime, self.settings().await?, deadline))
    }

    fn settings(mut self) -> BoxFuture<'static, Result<Settings, Error>> {
        Box::pin(async move {
            for address in &mut self.addresses {
                let (plain, is_secure) = split_scheme(address);
                self.security.is_on |= is_secure;
                *address = plain.to_owned();
            }
            self.check()?;
            self.token.sign(()).await.map_err(|message| Error::InvalidArgument { message })?;
            let transport = self.security.secure(Arc::clone(&self.transport)).await?;
            Ok(Settings {
                addresses: self.addresses,
                cell: self.cell,
                confirms_on_close: self.confirms_on_close,
                renews_early: self.renews_early,
                close_patience: if self.closes_patiently { self.deadline } else { Duration::ZERO },
                route: self.route,
                name: self.name,
                lease_ms: u32::try_from(self.lease.as_millis()).unwrap_or(u32::MAX),
                grace: self.grace,
                token: self.token,
                is_further: false,
                is_secure: self.security.is_on,
                security: (self.security, self.transport),
                pool: Arc::new(Pool::new(Arc::clone(&transport), TIMEOUTS)),
                leader_lookups: Arc::default(),
                distances: Arc::default(),
                transport,
                seed: self.seed,
                cache_bytes: self.cache_bytes,
                cache_clock: self.cache_clock,
            })
        })
    }

    /// The address without its scheme, and the transport that leads there.
    pub(super) async fn way_to<'a>(&self, address: &'a str) -> Result<(&'a str, Arc<dyn Transport>), Error> {
        let (plain, is_secure) = split_scheme(address);
        check_address(plain)?;
        Runtime::here()?;
        let security = Security { is_on: self.security.is_on || is_secure, ..self.security.clone() };
        let transport = security.secure(self.transport.clone()).await?;
        if !self.cell.is_empty() {
            let checked = timeout(self.deadline, self.check_cell(transport.clone(), plain)).await;
            let checked = checked.unwrap_or_else(|_| Err("no answer in time".into()));
            checked.map_err(|why| unavailable(format!("{plain}: {why}")))?;
        }
        Ok((plain, transport))
    }

    async fn check_cell(&self, transport: Arc<dyn Transport>, address: &str) -> Result<(), String> {
        let channel = channel(transport, address, TIMEOUTS).await.map_err(|error| with_causes(&error))?;
        link::check_cell(channel, &self.token, &self.cell).await.map_err(|error| match error {
            OpenError::Unreachable(text) => text,
            OpenError::Refused(failure) => failure.message,
        })
    }

    fn check(&self) -> Result<(), Error> {
        if self.addresses.is_empty() {
            return invalid("no address was given: give the HOST:PORT of at least one replica".into());
        }
        for address in &self.addresses {
            check_address(address)?;
        }
        if self.name.len() > MAX_CLIENT_NAME_BYTES {
            let length = self.name.len();
            return invalid(format!(
                "the client name has {length} bytes; at most {MAX_CLIENT_NAME_BYTES} are allowed"
            ));
        }
        if !self.lease.is_zero() && !(MIN_LEASE..=MAX_LEASE).contains(&self.lease) {
            return invalid(format!(
                "the lease is {:?}; it must be from {MIN_LEASE:?} to {MAX_LEASE:?}",
                self.lease
            ));
        }
        if self.grace > MAX_GRACE {
            return invalid(format!(
                "the grace period is {:?}; it must be at most {MAX_GRACE:?}",
                self.grace
            ));
        }
        check_deadline(self.deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_come_in_many_shapes() {
        let expected = ["a:1".to_owned(), "b:2".to_owned()];
        assert_eq!("a:1, b:2,".into_addresses(), expected);
        assert_eq!(["a:1", "b:2"].into_addresses(), expected);
        assert_eq!(vec!["a:1".to_owned(), "b:2".to_owned()].into_addresses(), expected);
    }

    #[tokio::test]
    async fn wrong_settings_are_refused_with_their_names() {
        let good = || Client::builder().addresses("127.0.0.1:1");
        let wrong = [
            (Client::builder(), "no address"),
            (Client::builder().addresses("localhost"), "\"localhost\" is not a replica address"),
            (Client::builder().addresses("host:99999"), "host:99999"),
            (Client::builder().addresses("http://host:1"), "http://host:1"),
            (good().name("n".repeat(257)), "257 bytes"),
            (good().deadline(Duration::from_secs(61)), "61s"),
            (good().deadline(Duration::ZERO), "0ns"),
            (good().lease(Duration::from_secs(601)), "601s"),
            (good().lease(Duration::from_millis(60_001)), "1s to 60s"),
            (good().lease(Duration::from_millis(999)), "999ms"),
        ];
        for (builder, text) in wrong {
            let error = builder.connect().await.expect_err("refused");
            assert!(
                matches!(&error, Error::InvalidArgument { message } if message.contains(text)),
                "{error}"
            );
        }
    }
}
