//! A connection to any member of an etcd, which is made again after a failure.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::keyspace::Error;
use bramah_wire::transport::Transport;
use prost::Message;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::methods::{AUTHENTICATE, RANGE, STATUS, Typed, USER_LIST};
use crate::{Client, Code, Status, pb};

/// By this, etcd's metrics tell the cell from other clients.
pub(super) const LABEL: &str = "bramah";

/// How long one member may take to accept a connection, and to answer a small call.
pub(super) const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// How long a member that still answers may take to hash a password. It goes on when the caller gives up, so repeating makes it slower.
const HASH_LIMIT: Duration = Duration::from_secs(60);
const PROBE_PAUSE: Duration = Duration::from_millis(250);

/// Each change of Auth invalidates etcd's JWTs, so one denial proves nothing.
const TRIES: usize = 4;

const SILENT: Status = Status::of(Code::Unavailable, "etcd did not answer in time");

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
    /// It is valid at every member, and a new one costs etcd the hash of a password.
    token: Option<String>,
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
        || ["revision of auth store is old", "revision in header is old"]
            .iter()
            .any(|text| status.message.ends_with(text))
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
        for _ in 0..self.addresses.len() {
            let address = &self.addresses[current.member];
            match self.connect(address, &mut current.token).await {
                Ok(client) => return Ok(Arc::clone(current.client.insert(Arc::new(client)))),
                Err(status) if is_denial(&status) => return Err(status),
                Err(status) => {
                    failure = Status::new(
                        Code::Unavailable,
                        format_args!("cannot use etcd at {address}: {status}"),
                    );
                    current.member = (current.member + 1) % self.addresses.len();
                }
            }
        }
        Err(failure)
    }

    async fn connect(&self, address: &str, token: &mut Option<String>) -> Result<Client, Status> {
        let mut client =
            timeout(ANSWER_LIMIT, Client::connect(&*self.transport, address)).await.unwrap_or(Err(SILENT))?;
        client.label = Some(LABEL);
        match token {
            Some(token) => client.with_token(token),
            None => {
                while_answering(&client, self.try_logins(client.clone(), token)).await.unwrap_or(Err(SILENT))
            }
        }
    }

    async fn try_logins(&self, client: Client, token: &mut Option<String>) -> Result<Client, Status> {
        for login in &self.logins {
            let Some((name, password)) = login.clone() else {
                // A refused certificate shows only with the first call.
                return match client.call(STATUS, &pb::Empty {}).await {
                    Err(status) if !is_denial(&status) => Err(status),
                    _ => Ok(client),
                };
            };
            match client.call(AUTHENTICATE, &pb::Password { name, password, ..Default::default() }).await {
                Ok(response) => {
                    // An interrupted switch may have left the user of the fence without its role.
                    let signed_in = client.with_token(&response.token)?;
                    let listed = if self.logins.len() > 1 {
                        signed_in.call(USER_LIST, &pb::Empty {}).await.err()
                    } else {
                        None
                    };
                    if listed.is_none_or(|status| status.code != Code::PermissionDenied) {
                        *token = Some(response.token);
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

    /// The same etcd for a client that has only the certificate.
    pub(super) fn without_login(&self) -> Upstream {
        Upstream::new(Arc::clone(&self.transport), self.addresses.clone(), vec![None])
    }

    /// Gives up a connection on which a call has failed so, if that may be its fault.
    pub fn failed(&self, client: &Arc<Client>, status: Status) -> Failed {
        let is_denied = is_denial(&status);
        if !is_denied && !matches!(status.code, Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
        {
            return Failed::Refused(status);
        }
        // If the lock is taken, a new connection is under way, or the next failure gets here again.
        if let Ok(mut current) = self.current.try_lock()
            && current.client.take_if(|it| Arc::ptr_eq(it, client)).is_some()
        {
            match is_denied {
                true => current.token = None,
                false => current.member = (current.member + 1) % self.addresses.len(),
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
                .take_if(|it| client.token.as_ref().is_some_and(|used| used == it.as_str()))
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

    /// The same for a call that hashes a password.
    pub(super) async fn call_hashing<Q: Message>(
        &self,
        method: Typed<Q, pb::Done>,
        request: &Q,
    ) -> Result<(), Status> {
        let client = self.client().await?;
        match while_answering(&client, self.call_within((method, request), HASH_LIMIT)).await {
            Some(result) => Ok(result.map(drop)?),
            None => Err(self.failed(&client, SILENT).into()),
        }
    }

    /// The request whose header has the revision of the latest acknowledged write.
    pub fn any_read() -> pb::RangeRequest {
        pb::RangeRequest { key: "any".into(), count_only: true, ..Default::default() }
    }

    /// That header.
    pub async fn header(&self) -> Result<pb::Header, Status> {
        Ok(self.call(RANGE, &Upstream::any_read()).await?.header.unwrap_or_default())
    }

    /// Whether it is etcd 3.4, which cannot set the hash of a password.
    pub async fn is_oldest_version(&self) -> Result<bool, Status> {
        Ok(self.call(STATUS, &pb::Empty {}).await?.version.starts_with("3.4."))
    }
}
