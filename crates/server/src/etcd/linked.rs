//! This replica's connections to the etcd of a live move, and the credentials for them.

use std::io::{ErrorKind, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bramah_etcd::moving::{Login, Upstream, fence};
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
    known: Mutex<Option<(Vec<String>, Arc<Connections>)>>,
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
    pub(super) has_tls: bool,
    login: Login,
    fence_password: Option<String>,
}

impl Connections {
    pub(super) fn fence_password(&self) -> Result<&str, Status> {
        let missing = "the fence needs a password in the file _etcd/fence-password of `mirror_credentials`, on every replica";
        let refuse = |why| Err(Status::of(Code::FailedPrecondition, why));
        match (&self.fence_password, &self.login) {
            (None, _) => refuse(missing),
            (Some(own), Some((user, password))) if own == password || user == fence::NAME => refuse(
                "_etcd/fence-password must differ from _etcd/password, or the fence would not keep root out",
            ),
            (Some(own), _) if own.len() > MAX_PASSWORD_BYTES => {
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
        Linked { dialer, known: Mutex::default(), is_stale, sampling, read_at: Mutex::default() }
    }

    pub(super) async fn to(&self, addresses: &[String]) -> Result<Arc<Connections>, Status> {
        let known = || {
            self.known.lock().as_ref().filter(|(known, _)| known == addresses).map(|(_, it)| Arc::clone(it))
        };
        if let Some(connections) = known().filter(|_| self.read_at.lock().is_some()) {
            return Ok(connections);
        }
        let (dialer, members) = (self.dialer.clone(), addresses.to_vec());
        let read = match dialer.fence_password {
            Some(_) => Ok(connections(&dialer, &members)),
            None => tokio::task::spawn_blocking(move || connections(&dialer, &members)).await,
        };
        let mut connections = read.map_err(|_| Status::STOPPED)??;
        if let Some(earlier) = known() {
            connections.outside = connections.outside.succeeding(&earlier.outside);
            connections.inside = connections.inside.succeeding(&earlier.inside);
        }
        let connections = Arc::new(connections);
        *self.read_at.lock() = Some(Instant::now());
        *self.known.lock() = Some((addresses.to_vec(), Arc::clone(&connections)));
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

fn connections(dialer: &Dialer, addresses: &[String]) -> Result<Connections, Status> {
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
    // In etcd 3.4, root keeps that password when an operator lifts the fence, which the cell must notice.
    let logins = [with_fence_password(fence::NAME), Some(login.clone()), with_fence_password(ROOT)];
    Ok(Connections {
        outside: Upstream::new(Arc::clone(&transport), members.clone(), vec![login.clone()]),
        inside: Upstream::new(transport, members, logins.into_iter().flatten().collect()),
        has_tls,
        login,
        fence_password,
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
