//! A connection to any member of an etcd, which is made again after a failure.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::keyspace::Error;
use bramah_wire::transport::Transport;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use prost::Message;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::token::{Token, is_simple};
use super::version::{Version, version_at};
use crate::methods::{AUTHENTICATE, RANGE, STATUS, Typed, USER_LIST};
use crate::{Client, Code, Status, pb};

/// By this, etcd's metrics tell the cell from other clients.
pub(super) const LABEL: &str = "bramah";

/// How long one member may take to accept a connection, and to answer a small call.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// How long a member that still answers may take to hash a password. It goes on when the caller gives up, so repeating makes it slower.
const HASH_LIMIT: Duration = Duration::from_secs(60);
const PROBE_PAUSE: Duration = Duration::from_millis(250);

/// Each change of Auth invalidates etcd's JWTs, so one denial proves nothing.
const TRIES: usize = 4;

const SILENT: Status = Status::of(Code::Unavailable, "etcd did not answer in time");
const HALF_UPGRADED: Status =
    Status::of(Code::Unavailable, "no member with etcd 3.4 answers; complete the upgrade of etcd");
const SLOW_HASH: Status = Status::of(
    Code::Unavailable,
    "etcd did not store a password in time; if it runs with a raised --bcrypt-cost, lower that",
);

/// etcd has no codes for these passing errors, which come with a hand-over and with the removal of a member.
const PROPOSAL_DROPPED: Status = Status::of(Code::Unknown, "raft proposal dropped");
const RAFT_STOPPED: Status = Status::of(Code::Unknown, "raft: stopped");

/// A user and its password. `None` relies on the client certificate.
pub type Login = Option<(String, String)>;

/// Why a call has no response.
#[derive(Clone, Debug)]
pub enum Failed {
    /// It was not done, for lack of a connection or of a permission. Another try may succeed.
    NotDone(Status),
    /// It may have been done.
    Unknown(Status),
    /// etcd has refused it.
    Refused(Status),
}

impl From<Failed> for Status {
    fn from(failed: Failed) -> Status {
        let (Failed::NotDone(status) | Failed::Unknown(status) | Failed::Refused(status)) = failed;
        status
    }
}

/// An etcd, and the identities with which to use it.
#[derive(Clone)]
pub struct Upstream {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) addresses: Vec<String>,
    logins: Vec<Login>,
    current: Arc<Mutex<Current>>,
}

#[derive(Default)]
struct Current {
    client: Option<Arc<Client>>,
    member: usize,
    token: Option<Token>,
    /// The connection on which etcd has denied a call. The next sign-in saves the round trips for a new one.
    denied: Option<Client>,
    /// Whether it does without a login, until etcd denies a call.
    is_anonymous: bool,
    /// Whether no member runs etcd 3.4. There is no way back to that version.
    is_upgraded: bool,
}

impl std::fmt::Debug for Upstream {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "etcd at {:?}", self.addresses)
    }
}

/// Whether etcd does not accept the caller, or no longer accepts its token.
pub fn is_denial(status: &Status) -> bool {
    matches!(status.code, Code::PermissionDenied | Code::Unauthenticated)
        || *status == Error::UserEmpty.into()
        || *status == Status::AUTH_FAILED
        || is_outdated(status)
}

fn is_outdated(status: &Status) -> bool {
    ["revision of auth store is old", "revision in header is old"]
        .iter()
        .any(|text| status.message.ends_with(text))
}

/// Success, also if this error says that the change was made before.
pub fn unless<T>(done: Error, result: Result<T, Status>) -> Result<(), Status> {
    result.err().filter(|status| *status != done.into()).map_or(Ok(()), Err)
}

/// Waits for work that hashes a password, for as long as the member answers other calls.
async fn while_answering<T>(client: &Client, work: impl Future<Output = T>) -> Option<T> {
    let silence = async {
        sleep(PROBE_PAUSE).await;
        while timeout(ANSWER_LIMIT, client.call(STATUS, &pb::Empty {})).await.is_ok() {
            sleep(PROBE_PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        result = timeout(HASH_LIMIT, work) => result.ok(),
        () = silence => None,
    }
}

impl Upstream {
    /// The addresses have no scheme. The first login that etcd accepts is used.
    pub fn new(transport: Arc<dyn Transport>, addresses: Vec<String>, logins: Vec<Login>) -> Upstream {
        Upstream { transport, addresses, logins, current: Arc::default() }
    }

    /// Signs in only once etcd has denied a call.
    #[must_use]
    pub fn signing_in_on_demand(self) -> Upstream {
        Upstream {
            current: Arc::new(Mutex::new(Current { is_anonymous: true, ..Current::default() })),
            ..self
        }
    }

    /// Goes on with the member, the connection and the sign-in of an earlier one for the same addresses.
    #[must_use]
    pub fn succeeding(self, earlier: &Upstream) -> Upstream {
        Upstream { current: Arc::clone(&earlier.current), ..self }
    }

    /// The present connection, or a new one. That is completed even if the caller gives up, so only one sign-in is under way.
    pub async fn client(&self) -> Result<Arc<Client>, Status> {
        let mut current = Arc::clone(&self.current).lock_owned().await;
        if let Some(client) = &current.client {
            return Ok(Arc::clone(client));
        }
        let etcd = self.clone();
        tokio::spawn(async move { etcd.connect_to_any(&mut current).await })
            .await
            .unwrap_or(Err(Status::STOPPED))
    }

    async fn connect_to_any(&self, current: &mut Current) -> Result<Arc<Client>, Status> {
        let mut failure = SILENT;
        for _ in 0..self.addresses.len() + usize::from(current.denied.is_some()) {
            let (member, client) = match current.denied.take() {
                Some(client) => (current.member, client),
                // An etcd that was down may return without its past, and would leave calls with this token unanswered.
                None => self.first_to_answer(current.member).await.inspect_err(|_| current.token = None)?,
            };
            current.member = member;
            let signed_in = match &mut current.token {
                Some(token) => client.with_token(&token.text),
                None if current.is_anonymous => Ok(client),
                token => self.sign_in_on(&client, token).await,
            };
            match signed_in {
                Ok(client) => return Ok(Arc::clone(current.client.insert(Arc::new(client)))),
                Err(status) if is_denial(&status) => return Err(status),
                Err(status) => {
                    failure = self.unusable(current.member, &status);
                    current.member = (current.member + 1) % self.addresses.len();
                }
            }
        }
        Err(failure)
    }

    fn unusable(&self, member: usize, why: &Status) -> Status {
        Status::new(Code::Unavailable, format_args!("cannot use etcd at {}: {why}", self.addresses[member]))
    }

    /// Connects to the members in turn, without waiting for one that hangs.
    async fn first_to_answer(&self, first: usize) -> Result<(usize, Client), Status> {
        let mut members = (first..self.addresses.len()).chain(0..first);
        let mut attempts = FuturesUnordered::new();
        let mut failure = SILENT;
        loop {
            attempts.extend(members.next().map(|member| async move { (member, self.connect(member).await) }));
            match timeout(PROBE_PAUSE, attempts.next()).await {
                Ok(Some((member, Ok(client)))) => return Ok((member, client)),
                Ok(Some((member, Err(status)))) => failure = self.unusable(member, &status),
                Ok(None) => return Err(failure),
                Err(_) => {}
            }
        }
    }

    async fn connect(&self, member: usize) -> Result<Client, Status> {
        let connecting = Client::connect(&*self.transport, &self.addresses[member]);
        let mut client = timeout(ANSWER_LIMIT, connecting).await.unwrap_or(Err(SILENT))?;
        client.label = Some(LABEL);
        // A member that hangs, or refuses the certificate, shows that only with the first call.
        match timeout(ANSWER_LIMIT, client.call(STATUS, &pb::Empty {})).await.unwrap_or(Err(SILENT)) {
            Err(status) if status.code == Code::Unavailable => Err(status),
            _ => Ok(client),
        }
    }

    async fn sign_in_on(&self, connection: &Client, token: &mut Option<Token>) -> Result<Client, Status> {
        let client = connection.without_token();
        while_answering(&client, self.try_logins(client.clone(), token)).await.unwrap_or(Err(SILENT))
    }

    async fn try_logins(&self, client: Client, token: &mut Option<Token>) -> Result<Client, Status> {
        for (tried, login) in (1..).zip(&self.logins) {
            let Some((name, password)) = login.clone() else { return Ok(client) };
            match client.call(AUTHENTICATE, &pb::Password { name, password, ..Default::default() }).await {
                Ok(response) => {
                    // An interrupted switch may have left a new user without its role.
                    let signed_in = client.with_token(&response.token)?;
                    let listed = if tried < self.logins.len() {
                        signed_in.call(USER_LIST, &pb::Empty {}).await.err()
                    } else {
                        None
                    };
                    if listed.is_none_or(|status| status.code != Code::PermissionDenied) {
                        *token = Some(Token::new(response.token));
                        return Ok(signed_in);
                    }
                }
                Err(status) if status == Status::AUTH_NOT_ENABLED => return Ok(client),
                Err(status) if status == Status::AUTH_FAILED => {}
                Err(status) => return Err(status),
            }
        }
        Err(Status::AUTH_FAILED)
    }

    /// Signs in again, because an earlier login may work now.
    pub async fn sign_in(&self) -> Result<(), Status> {
        let mut current = self.current.lock().await;
        (current.client, current.token) = (None, None);
        drop(current);
        self.client().await.map(drop)
    }

    /// Signs in again before a JWT ends. Calls go on with the old one meanwhile.
    pub async fn replace_stale_token(&self) -> Result<(), Status> {
        let current = self.current.lock().await;
        let is_stale = current.token.as_ref().is_some_and(Token::is_stale);
        let Some(old) = current.client.clone().filter(|_| is_stale) else { return Ok(()) };
        drop(current);
        let mut token = None;
        let client = self.sign_in_on(&old, &mut token).await?;
        let mut current = self.current.lock().await;
        if current.client.as_ref().is_some_and(|it| Arc::ptr_eq(it, &old)) {
            (current.client, current.token) = (Some(Arc::new(client)), token);
        }
        Ok(())
    }

    /// Makes a new connection, and closes it. An open one shows neither a wrong certificate nor a new firewall.
    pub async fn probe(&self) -> Result<(), Status> {
        self.first_to_answer(0).await.map(drop)
    }

    /// The same with each member.
    pub async fn probe_all(&self) -> Result<(), Status> {
        let probe =
            |member| async move { self.connect(member).await.map_err(|why| self.unusable(member, &why)) };
        futures_util::future::try_join_all((0..self.addresses.len()).map(probe)).await.map(drop)
    }

    /// The time of the fastest of a few calls that a member answers alone.
    pub async fn round_trip(&self) -> Result<Duration, Status> {
        let mut fastest = Duration::MAX;
        for _ in 0..TRIES {
            let began = Instant::now();
            self.call(STATUS, &pb::Empty {}).await?;
            fastest = fastest.min(began.elapsed());
        }
        Ok(fastest)
    }

    /// Whether etcd refuses the client certificate alone. It cannot be made to refuse one for the name `root`.
    pub(super) async fn refuses_strangers(&self) -> Result<bool, Status> {
        let client = self.client().await?;
        let stranger = client.without_token();
        match timeout(ANSWER_LIMIT, stranger.call(RANGE, &Upstream::any_read())).await.unwrap_or(Err(SILENT))
        {
            Err(status) if is_denial(&status) => Ok(true),
            Err(status) => Err(self.failed(&client, status).into()),
            Ok(_) => Ok(false),
        }
    }

    /// Gives up a connection on which a call has failed so, if that may be its fault.
    pub fn failed(&self, client: &Arc<Client>, status: Status) -> Failed {
        if is_outdated(&status) && client.token.as_ref().is_some_and(|it| it.to_str().is_ok_and(is_simple)) {
            return Failed::NotDone(status);
        }
        if status == PROPOSAL_DROPPED {
            return Failed::NotDone(status);
        }
        let is_denied = is_denial(&status);
        if !is_denied
            && status != RAFT_STOPPED
            && !matches!(status.code, Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
        {
            return Failed::Refused(status);
        }
        // If the lock is taken, a new connection is under way, or the next failure gets here again.
        if let Ok(mut current) = self.current.try_lock()
            && current.client.take_if(|it| Arc::ptr_eq(it, client)).is_some()
        {
            if is_denied {
                // A certificate that is denied may have been replaced, which only a new connection shows.
                let may_sign_in = current.token.is_some() || current.is_anonymous;
                current.denied = may_sign_in.then(|| client.without_token());
                (current.token, current.is_anonymous) = (None, false);
            } else {
                current.member = (current.member + 1) % self.addresses.len();
            }
        }
        if is_denied { Failed::NotDone(status) } else { Failed::Unknown(status) }
    }

    /// Makes a call once, and takes its first response.
    pub async fn attempt<Q: Message, R: Message + Default>(
        &self,
        client: &Arc<Client>,
        (method, request): (Typed<Q, R>, &Q),
        limit: Duration,
    ) -> Result<R, Failed> {
        let mut responses =
            match timeout(limit, client.download(method, request)).await.unwrap_or(Err(SILENT)) {
                Ok(responses) => responses,
                Err(status) => return Err(Failed::NotDone(self.failed(client, status).into())),
            };
        let response = async {
            let response = responses.next().await?.ok_or(SILENT)?;
            responses.next().await.map(|_| response)
        };
        let Ok(answer) = timeout(limit, response).await else {
            let failed = self.failed(client, SILENT);
            if limit >= ANSWER_LIMIT {
                self.doubt_token(client);
            }
            return Err(failed);
        };
        answer.map_err(|status| self.failed(client, status))
    }

    /// An etcd that was restored does not refuse a token from its future, but leaves the call unanswered.
    fn doubt_token(&self, client: &Client) {
        if let Ok(mut current) = self.current.try_lock()
            && current
                .token
                .take_if(|it| client.token.as_ref().is_some_and(|used| used == it.text.as_str()))
                .is_some()
        {
            current.client = None;
        }
    }

    /// Makes a call, and repeats it while it was certainly not done.
    pub async fn call_within<Q: Message, R: Message + Default>(
        &self,
        call: (Typed<Q, R>, &Q),
        limit: Duration,
    ) -> Result<R, Failed> {
        let mut failure = SILENT;
        for _ in 0..TRIES {
            match self.attempt(&self.client().await.map_err(Failed::NotDone)?, call, limit).await {
                Err(Failed::NotDone(status)) => failure = status,
                result => return result,
            }
        }
        Err(Failed::NotDone(failure))
    }

    /// The same for a small call.
    pub async fn call<Q: Message, R: Message + Default>(
        &self,
        method: Typed<Q, R>,
        request: &Q,
    ) -> Result<R, Status> {
        Ok(self.call_within((method, request), ANSWER_LIMIT).await?)
    }

    /// Makes a call that hashes a password. While any member runs etcd 3.4, such a member must take the call, because a newer one
    /// would pass on only the hash, and the others would store an empty password.
    pub(super) async fn call_hashing<Q: Message>(
        &self,
        method: Typed<Q, pb::Done>,
        request: &Q,
    ) -> Result<(), Status> {
        let mut failure = SILENT;
        for _ in 0..TRIES + self.addresses.len() {
            let (client, version) = self.member_with_version().await?;
            if version == Version::AheadOfOthers {
                failure = self.failed(&client, HALF_UPGRADED).into();
                continue;
            }
            match while_answering(&client, self.attempt(&client, (method, request), HASH_LIMIT)).await {
                Some(Err(Failed::NotDone(status))) => failure = status,
                Some(Err(Failed::Unknown(status))) if status == Status::TIMED_OUT => return Err(SLOW_HASH),
                Some(result) => return Ok(result.map(drop)?),
                None => return Err(self.failed(&client, SILENT).into()),
            }
        }
        Err(failure)
    }

    /// The request whose header has the revision of the latest acknowledged write.
    pub fn any_read() -> pb::RangeRequest {
        pb::RangeRequest { key: "any".into(), count_only: true, ..Default::default() }
    }

    /// That header.
    pub async fn header(&self) -> Result<pb::Header, Status> {
        Ok(self.call(RANGE, &Upstream::any_read()).await?.header.unwrap_or_default())
    }

    /// Whether any member runs etcd 3.4, which cannot set the hash of a password, and crashes if another is asked for the state of Auth.
    pub async fn is_oldest_version(&self) -> Result<bool, Status> {
        Ok(self.member_with_version().await?.1 != Version::Newer)
    }

    async fn member_with_version(&self) -> Result<(Arc<Client>, Version), Status> {
        let mut failure = SILENT;
        for _ in 0..TRIES {
            let client = self.client().await?;
            if self.current.lock().await.is_upgraded {
                return Ok((client, Version::Newer));
            }
            match timeout(ANSWER_LIMIT, version_at(&client)).await.unwrap_or(Err(SILENT)) {
                Ok(version) => {
                    self.current.lock().await.is_upgraded |= version == Version::Newer;
                    return Ok((client, version));
                }
                Err(status) => match self.failed(&client, status) {
                    Failed::NotDone(status) | Failed::Unknown(status) => failure = status,
                    Failed::Refused(status) => return Err(status),
                },
            }
        }
        Err(failure)
    }
}

#[cfg(test)]
mod tests {
    use bramah_wire::transport::Tcp;

    use super::*;

    #[tokio::test]
    async fn a_change_of_auth_costs_a_sign_in_only_with_a_jwt() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let connection = Client::connect(&Tcp, &address).await.unwrap();
        let etcd = Upstream::new(Arc::new(Tcp), vec![address], Vec::new());
        for (token, is_kept) in [("sOmEtExT.17", true), ("head.claims.signature", false)] {
            let client = Arc::new(connection.with_token(token).unwrap());
            *etcd.current.lock().await = Current {
                client: Some(Arc::clone(&client)),
                token: Some(Token::new(token.to_owned())),
                ..Current::default()
            };
            let outdated = Status::of(Code::InvalidArgument, "etcdserver: revision of auth store is old");
            assert!(matches!(etcd.failed(&client, outdated), Failed::NotDone(_)));
            let current = etcd.current.lock().await;
            assert_eq!((current.token.is_some(), current.denied.is_none()), (is_kept, is_kept));
        }
    }
}
