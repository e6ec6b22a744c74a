//! This replica's connections to the etcd of a live move, and the credentials for them.

use std::io::{ErrorKind, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bramah_etcd::moving::{CellUser, Login, Upstream, fence};
use bramah_etcd::{Code, Status};
use bramah_machine::internal::moving::Link;
use bramah_machine::keyspace::ROOT;
use bramah_machine::text_lines;
use bramah_server_front::dialer::Dialer;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

const HTTPS: &str = "https://";
const MAX_SECRET_BYTES: u64 = 4 << 10;
/// The limit of bcrypt.
const MAX_PASSWORD_BYTES: usize = 72;

/// What a replica keeps for a move.
pub(crate) struct Linked {
    dialer: Dialer,
    known: Mutex<Option<Arc<Connections>>>,
    /// One call reads the files for all.
    reading: tokio::sync::Mutex<()>,
    /// Whether watches would miss changes, because the copy does not follow etcd.
    pub(crate) is_stale: watch::Sender<bool>,
    /// Whether this replica cannot use etcd, although another can.
    pub(crate) is_cut_off: AtomicBool,
    /// One read at a time is compared with the copy.
    pub(crate) sampling: Arc<Semaphore>,
    /// The last password and hash that were compared, and whether they match.
    pub(crate) verified: Mutex<Option<((String, Bytes), bool)>>,
}

pub(crate) struct Connections {
    /// For the calls of clients. The fence keeps this identity out, and with it a replica that has missed the switch.
    pub(crate) outside: Upstream,
    /// For the leader's work. It passes the fence.
    pub(crate) inside: Upstream,
    /// For the keep-alives of clients, which must not wait for the sign-ins of the others. It passes the fence too.
    pub(crate) renewing: Upstream,
    pub(crate) has_tls: bool,
    /// That of the move.
    pub(crate) id: u64,
    addresses: Vec<String>,
    pub(crate) login: Login,
    user: Option<CellUser>,
    fence_password: Option<String>,
}

impl Connections {
    /// What it takes to build the fence: the user of the replicas, and the password for the operator.
    pub(crate) fn for_fence(&self) -> Result<(&CellUser, &str), Status> {
        let why = match (&self.user, &self.fence_password, &self.login) {
            (None, ..) => "a restored cell cannot fence etcd",
            (_, None, _) => {
                "the fence needs a password in the file _etcd/fence-password of `mirror_credentials`, on every replica"
            }
            (_, Some(own), Some((user, password))) if own == password || user == fence::NAME => {
                "_etcd/fence-password must differ from _etcd/password, or the fence would not keep root out"
            }
            (_, Some(own), _) if own.len() > MAX_PASSWORD_BYTES => {
                "_etcd/fence-password may have at most 72 bytes"
            }
            (Some(user), Some(own), _) => return Ok((user, own)),
        };
        Err(Status::of(Code::FailedPrecondition, why))
    }

    pub(crate) fn root_password(&self) -> Option<&str> {
        self.login.as_ref().filter(|(user, _)| user == ROOT).map(|(_, password)| password.as_str())
    }
}

impl Linked {
    pub(crate) fn new(dialer: Dialer) -> Linked {
        let is_stale = watch::Sender::new(false);
        let sampling = Arc::new(Semaphore::new(1));
        let (known, reading, is_cut_off, verified) = Default::default();
        Linked { dialer, known, reading, is_stale, is_cut_off, sampling, verified }
    }

    pub(crate) async fn to(&self, link: &Link) -> Result<Arc<Connections>, Status> {
        if let Some(connections) = self.known_for(link) {
            return Ok(connections);
        }
        let _reading = self.reading.lock().await;
        match self.known_for(link) {
            Some(connections) => Ok(connections),
            None => self.replace(link).await,
        }
    }

    /// Reads the files again, for the next sign-in. Calls go on meanwhile, and also if that fails.
    pub(crate) async fn reread(&self, link: &Link) -> Result<Arc<Connections>, Status> {
        let _reading = self.reading.lock().await;
        self.replace(link).await
    }

    fn known_for(&self, link: &Link) -> Option<Arc<Connections>> {
        self.known.lock().clone().filter(|it| it.id == link.id && it.addresses == link.addresses)
    }

    async fn replace(&self, link: &Link) -> Result<Arc<Connections>, Status> {
        let mut connections = self.fresh(link.id, link.addresses.clone(), link.secret).await?;
        if let Some(earlier) = self.known_for(link) {
            connections.outside = connections.outside.succeeding(&earlier.outside);
            connections.inside = connections.inside.succeeding(&earlier.inside);
            connections.renewing = connections.renewing.succeeding(&earlier.renewing);
        }
        Ok(Arc::clone(self.known.lock().insert(Arc::new(connections))))
    }

    /// Connections that are not kept.
    pub(crate) async fn fresh(
        &self,
        id: u64,
        addresses: Vec<String>,
        secret: Option<u128>,
    ) -> Result<Connections, Status> {
        let dialer = self.dialer.clone();
        let user = secret.map(|secret| CellUser::new(id, secret));
        let read = move || connections(&dialer, id, addresses, user);
        match self.dialer.fence_password {
            Some(_) => read(),
            None => tokio::task::spawn_blocking(read).await.map_err(|_| Status::STOPPED)?,
        }
    }

    /// Closes the connections.
    pub(crate) fn forget(&self) {
        *self.known.lock() = None;
    }
}

fn connections(
    dialer: &Dialer,
    id: u64,
    addresses: Vec<String>,
    user: Option<CellUser>,
) -> Result<Connections, Status> {
    let has_tls = addresses.iter().any(|address| address.starts_with(HTTPS));
    let (transport, folder) =
        dialer.to_etcd(has_tls).map_err(|failure| Status::new(Code::FailedPrecondition, failure.message))?;
    let read = |name: &str| folder.as_ref().map_or(Ok(None), |folder| read_line(&folder.join(name)));
    let name = read("user")?.unwrap_or(ROOT.to_owned());
    let fence_password = read("fence-password")?.or(dialer.fence_password.map(str::to_owned));
    let login = read("password")?.map(|password| (name.trim().to_owned(), password));
    let members: Vec<String> = addresses.iter().map(|it| it.trim_start_matches(HTTPS).to_owned()).collect();
    let with_fence_password =
        |user: &str| fence_password.clone().map(|password| Some((user.to_owned(), password)));
    let own = user.as_ref().map(CellUser::login);
    let given = Some(login.clone());
    let upstream = |logins: &[&Option<Login>]| {
        Upstream::new(
            Arc::clone(&transport),
            members.clone(),
            logins.iter().copied().flatten().cloned().collect(),
        )
    };
    Ok(Connections {
        outside: upstream(&[&given]),
        // A restored cell has no user, and `unfence` removes it. In etcd 3.4, root keeps the password of the fence then.
        inside: upstream(&[&own, &with_fence_password(fence::NAME), &given, &with_fence_password(ROOT)]),
        // Older versions of etcd renew a lease for anybody.
        renewing: upstream(&[&own, &given]).signing_in_on_demand(),
        has_tls,
        id,
        addresses,
        login,
        user,
        fence_password,
    })
}

/// `None` if the file does not exist.
fn read_line(file: &Path) -> Result<Option<String>, Status> {
    let mut text = Vec::new();
    let unusable = |why: String| {
        Status::new(Code::FailedPrecondition, format_args!("cannot use {}: {why}", file.display()))
    };
    match std::fs::File::open(file).and_then(|file| file.take(MAX_SECRET_BYTES).read_to_end(&mut text)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(unusable(error.to_string())),
        Ok(_) => Some(text_lines(&text).concat())
            .filter(|line| !line.is_empty())
            .map(Some)
            .ok_or_else(|| unusable("it is empty".to_owned())),
    }
}
