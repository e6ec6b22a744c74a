//! This replica's connections to the etcd of a live move, and the credentials for them.

use std::io::{ErrorKind, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bramah_etcd::moving::{CellUser, Login, Upstream, fence};
use bramah_etcd::{Code, Status};
use bramah_machine::keyspace::ROOT;
use bramah_machine::text_lines;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use crate::mirrors::Dialer;

const HTTPS: &str = "https://";
const MAX_SECRET_BYTES: u64 = 4 << 10;
/// The limit of bcrypt.
const MAX_PASSWORD_BYTES: usize = 72;

/// What a replica keeps for a move.
pub(super) struct Linked {
    dialer: Dialer,
    known: Mutex<Option<Arc<Connections>>>,
    /// Reading the files may include a hash, so one call does it for all.
    reading: tokio::sync::Mutex<()>,
    /// Whether watches would miss changes, because the copy does not follow etcd.
    pub(super) is_stale: watch::Sender<bool>,
    /// One read at a time is compared with the copy.
    pub(super) sampling: Arc<Semaphore>,
    /// When the files were read, or `None` if they must be read again.
    read_at: Mutex<Option<Instant>>,
}

pub(super) struct Connections {
    /// For the calls of clients. The fence keeps this identity out, and with it a replica that has missed the switch.
    pub(super) outside: Upstream,
    /// For the leader's work. It passes the fence.
    pub(super) inside: Upstream,
    /// For the keep-alives of clients, which must not wait for the sign-ins of the others. It passes the fence too.
    pub(super) renewing: Upstream,
    pub(super) has_tls: bool,
    /// That of the move.
    pub(super) id: u64,
    addresses: Vec<String>,
    login: Login,
    user: Option<CellUser>,
}

impl Connections {
    pub(super) fn cell_user(&self) -> Result<&CellUser, Status> {
        let missing = "the fence needs a password in the file _etcd/fence-password of `mirror_credentials`, on every replica";
        let refuse = |why| Err(Status::of(Code::FailedPrecondition, why));
        match (&self.user, &self.login) {
            (None, _) => refuse(missing),
            (Some(own), Some((user, password)))
                if own.fence_password() == password || user == fence::NAME =>
            {
                refuse(
                    "_etcd/fence-password must differ from _etcd/password, or the fence would not keep root out",
                )
            }
            (Some(own), _) if own.fence_password().len() > MAX_PASSWORD_BYTES => {
                refuse("_etcd/fence-password may have at most 72 bytes")
            }
            (Some(own), _) => Ok(own),
        }
    }

    pub(super) fn root_password(&self) -> Option<&str> {
        self.login.as_ref().filter(|(user, _)| user == ROOT).map(|(_, password)| password.as_str())
    }
}

impl Linked {
    pub(super) fn new(dialer: Dialer) -> Linked {
        let (is_stale, sampling) = (watch::Sender::new(false), Arc::new(Semaphore::new(1)));
        Linked {
            dialer,
            known: Mutex::default(),
            reading: tokio::sync::Mutex::default(),
            is_stale,
            sampling,
            read_at: Mutex::default(),
        }
    }

    pub(super) async fn to(&self, id: u64, addresses: &[String]) -> Result<Arc<Connections>, Status> {
        let known = || self.known.lock().clone().filter(|it| it.id == id);
        let current = || known().filter(|it| it.addresses == addresses && self.read_at.lock().is_some());
        if let Some(connections) = current() {
            return Ok(connections);
        }
        let _reading = self.reading.lock().await;
        if let Some(connections) = current() {
            return Ok(connections);
        }
        let (dialer, members, user) =
            (self.dialer.clone(), addresses.to_vec(), known().and_then(|it| it.user.clone()));
        let read = move || connections(&dialer, id, members, user);
        let mut connections = match self.dialer.fence_password {
            Some(_) => read()?,
            None => tokio::task::spawn_blocking(read).await.map_err(|_| Status::STOPPED)??,
        };
        if let Some(earlier) = known().filter(|it| it.addresses == addresses) {
            connections.outside = connections.outside.succeeding(&earlier.outside);
            connections.inside = connections.inside.succeeding(&earlier.inside);
            connections.renewing = connections.renewing.succeeding(&earlier.renewing);
        }
        let connections = Arc::new(connections);
        *self.read_at.lock() = Some(Instant::now());
        *self.known.lock() = Some(Arc::clone(&connections));
        Ok(connections)
    }

    /// Has the files read again for the next sign-in, unless that was done within this time.
    pub(super) fn reread(&self, after: Duration) {
        self.read_at.lock().take_if(|at| at.elapsed() >= after);
    }

    /// Closes the connections.
    pub(super) fn forget(&self) {
        *self.known.lock() = None;
    }
}

fn connections(
    dialer: &Dialer,
    id: u64,
    addresses: Vec<String>,
    earlier: Option<CellUser>,
) -> Result<Connections, Status> {
    let has_tls = addresses.iter().any(|address| address.starts_with(HTTPS));
    let (transport, folder) =
        dialer.to_etcd(has_tls).map_err(|failure| Status::new(Code::FailedPrecondition, failure.message))?;
    let read = |name: &str| folder.as_ref().map_or(Ok(None), |folder| read_line(&folder.join(name)));
    let (user, fence_password) = (
        read("user")?.unwrap_or(ROOT.to_owned()),
        read("fence-password")?.or(dialer.fence_password.map(str::to_owned)),
    );
    let login = read("password")?.map(|password| (user.trim().to_owned(), password));
    let members: Vec<String> = addresses.iter().map(|it| it.trim_start_matches(HTTPS).to_owned()).collect();
    let with_fence_password =
        |user: &str| fence_password.clone().map(|password| Some((user.to_owned(), password)));
    let user = fence_password.clone().map(|password| {
        earlier.filter(|it| it.fence_password() == password).unwrap_or_else(|| CellUser::derive(id, password))
    });
    let (own, given) = (user.as_ref().map(CellUser::login), Some(login.clone()));
    let upstream = |logins: &[&Option<Login>]| {
        Upstream::new(
            Arc::clone(&transport),
            members.clone(),
            logins.iter().copied().flatten().cloned().collect(),
        )
    };
    Ok(Connections {
        outside: upstream(&[&given]),
        // In etcd 3.4, root keeps that password when an operator lifts the fence, which the cell must notice.
        inside: upstream(&[&own, &with_fence_password(fence::NAME), &given, &with_fence_password(ROOT)]),
        // Older versions of etcd renew a lease for anybody.
        renewing: upstream(&[&own, &given]).signing_in_on_demand(),
        has_tls,
        id,
        addresses,
        login,
        user,
    })
}

/// `None` if the file does not exist.
fn read_line(file: &Path) -> Result<Option<String>, Status> {
    let (mut text, unusable) = (Vec::new(), |why: String| {
        Status::new(Code::FailedPrecondition, format_args!("cannot use {}: {why}", file.display()))
    });
    match std::fs::File::open(file).and_then(|file| file.take(MAX_SECRET_BYTES).read_to_end(&mut text)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(unusable(error.to_string())),
        Ok(_) => Some(text_lines(&text).concat())
            .filter(|line| !line.is_empty())
            .map(Some)
            .ok_or_else(|| unusable("it is empty".to_owned())),
    }
}
