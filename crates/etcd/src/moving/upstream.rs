//! A connection to any member of an etcd, which is made again after a failure.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::keyspace::Error;
use bramah_wire::transport::Transport;
use prost::Message;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::methods::{AUTHENTICATE, RANGE, STATUS, Typed, USER_LIST};
use crate::{Client, Code, Status, pb};

/// By this, etcd's metrics tell the cell from other clients.
pub(super) const LABEL: &str = "bramah";

/// How long one member may take to accept a connection and a password, and to answer a small call.
pub(super) const ANSWER_LIMIT: Duration = Duration::from_secs(3);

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
pub struct Upstream {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) addresses: Vec<String>,
    logins: Vec<Login>,
    current: Mutex<Current>,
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

impl Upstream {
    /// The addresses have no scheme. The first login that etcd accepts is used.
    pub fn new(transport: Arc<dyn Transport>, addresses: Vec<String>, logins: Vec<Login>) -> Upstream {
        Upstream { transport, addresses, logins, current: Mutex::default() }
    }

    /// The present connection, or a new one. Cancel-safe.
    pub async fn client(&self) -> Result<Arc<Client>, Status> {
        let (mut current, mut failure) = (self.current.lock().await, SILENT);
        for _ in 0..self.addresses.len() {
            if current.client.is_some() {
                break;
            }
            let address = &self.addresses[current.member];
            match timeout(ANSWER_LIMIT, self.connect(address, &mut current.token))
                .await
                .unwrap_or(Err(SILENT))
            {
                Ok(client) => current.client = Some(Arc::new(client)),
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
        current.client.clone().ok_or(failure)
    }

    async fn connect(&self, address: &str, token: &mut Option<String>) -> Result<Client, Status> {
        let mut client = Client::connect(&*self.transport, address).await?;
        client.label = Some(LABEL);
        if let Some(token) = token {
            return client.with_token(token);
        }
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
        timeout(limit, response).await.unwrap_or(Err(SILENT)).map_err(|status| self.failed(client, status))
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
