//! A connection in etcd's protocol, to the cell or to etcd, on which every wait has a limit.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bramah_client::tls::{CertificateFiles, ConnectSettings, TlsTransport};
use bramah_client::transport::Tcp;
use bramah_etcd::keyspace::Error;
use bramah_etcd::methods::{AUTHENTICATE, STATUS, Typed};
use bramah_etcd::{Client, Code, Status, pb};
use prost::Message;

use crate::cli::{ClientTls, EtcdUser, Shared};
use crate::input;
use crate::output::{Exit, Failure};

/// Maximum size of a file with a password or a token.
const MAX_SECRET_BYTES: u64 = 64 << 10;

/// How the texts begin that come from a server, and not from the way to it.
const OF_SERVER: &str = "etcdserver: ";

/// A connection to a server that has answered.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) client: Client,
    /// What errors call the server.
    name: String,
    is_cell: bool,
    pub(crate) limit: Duration,
    /// That of the user who has signed in.
    pub(crate) token: Option<String>,
}

impl Connection {
    /// Connects to the first replica that answers, with the token of `--token-file`.
    pub(crate) async fn to_cell(shared: &Shared) -> Result<Connection, Failure> {
        let mut cell = Connection::open("the cell", &shared.addresses, &shared.tls, shared.timeout).await?;
        cell.is_cell = true;
        if let Some(file) = given(&shared.token_file) {
            let token = read_secret(&file)?;
            let unusable = |_| Failure::usage(format!("{} does not contain a token", file.display()));
            cell.client = cell
                .client
                .with_token(input::bare(&token).trim_start_matches("Bearer ").trim())
                .map_err(unusable)?;
        }
        Ok(cell)
    }

    /// Connects to the first of the addresses that answers. They share the time.
    pub(crate) async fn open(
        what: &str,
        addresses: &[String],
        tls: &ClientTls,
        limit: Duration,
    ) -> Result<Connection, Failure> {
        let transport = transport(tls)?;
        let mut errors = Vec::new();
        for address in addresses {
            let answered = async {
                let client = Client::connect(&transport, address).await?;
                match client.call(STATUS, &pb::Empty {}).await {
                    Err(status) if status.code == Code::Unavailable && !is_of_server(&status) => Err(status),
                    _ => Ok(client),
                }
            };
            match within(limit / addresses.len() as u32, answered).await {
                Ok(client) => {
                    return Ok(Connection {
                        client,
                        name: format!("{what} at {address}"),
                        is_cell: false,
                        limit,
                        token: None,
                    });
                }
                Err(status) => errors.push(format!("{address} ({})", status.message.escape_debug())),
            }
        }
        let status = Status::new(Code::Unavailable, "");
        let failure = failure(&status, format!("cannot reach {what} at {}", errors.join(", ")));
        Err(failure.with_next("check the address, and whether it needs https:// and a certificate"))
    }

    /// The same connection for a user of etcd's Auth, if one is given and Auth is enabled.
    pub(crate) async fn signed_in(mut self, user: &EtcdUser) -> Result<Connection, Failure> {
        let Some((name, file)) = user.user.clone().zip(user.password_file.as_ref()) else { return Ok(self) };
        let password = read_secret(file)?.trim_end_matches('\n').to_owned();
        let signed_in = self.call(AUTHENTICATE, &pb::Password { name, password, ..Default::default() }).await;
        match signed_in.and_then(|response| self.client.with_token(self.token.insert(response.token))) {
            Ok(client) => self.client = client,
            Err(status) if status == Status::AUTH_NOT_ENABLED => {}
            Err(status) => return Err(self.failure(&status)),
        }
        Ok(self)
    }

    /// The same connection with another limit for each call.
    pub(crate) fn with_limit(&self, limit: Duration) -> Connection {
        Connection { limit, ..self.clone() }
    }

    pub(crate) async fn call<Q: Message, R: Message + Default>(
        &self,
        method: Typed<Q, R>,
        request: &Q,
    ) -> Result<R, Status> {
        within(self.limit, self.client.call(method, request)).await
    }

    /// The error of a write, which may have been done if its answer is missing.
    pub(crate) fn write_failure(&self, status: &Status) -> Failure {
        let failure = self.failure(status);
        if *status == Error::NoSpace.into() {
            failure.with_next("a quota or the cell is full; see `bramah quota ls` and `bramah du`")
        } else if failure.exit == Exit::Unavailable && (*status == Status::TIMED_OUT || !is_of_server(status))
        {
            Failure { exit: Exit::Unknown, ..failure }
                .with_next("it may have been done: check before you try again")
        } else {
            failure
        }
    }

    /// The error of a call, with the name of the server.
    pub(crate) fn failure(&self, status: &Status) -> Failure {
        let text = status.message.trim_start_matches(OF_SERVER).trim_start_matches("mvcc: ");
        let failure = failure(status, format!("{}: {}", self.name, text.replace(char::is_control, " ")));
        match status.code {
            // etcd's text names neither the key nor the right.
            Code::PermissionDenied if self.is_cell => failure
                .with_next("`bramah acl audit YOUR-NAME` shows what was refused, and which grant would help"),
            _ => failure,
        }
    }
}

/// Limits a wait.
pub(crate) async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let silent = |_| Status::new(Code::DeadlineExceeded, format_args!("no answer within {limit:.1?}"));
    tokio::time::timeout(limit, call).await.map_err(silent)?
}

/// Whether a call was refused because of who made it.
pub(crate) fn is_denied(status: &Status) -> bool {
    matches!(status.code, Code::PermissionDenied | Code::Unauthenticated)
        || *status == Error::UserEmpty.into()
}

fn is_of_server(status: &Status) -> bool {
    status.message.starts_with(OF_SERVER)
}

fn failure(status: &Status, message: String) -> Failure {
    let (exit, code) = match status.code {
        _ if is_denied(status) => (Exit::Refused, "permission_denied"),
        _ if *status == Status::AUTH_FAILED => (Exit::Refused, "unauthenticated"),
        Code::Unavailable => (Exit::Unavailable, "unavailable"),
        Code::DeadlineExceeded => (Exit::Unavailable, "deadline_exceeded"),
        _ => (Exit::Refused, "failed"),
    };
    Failure { exit, code: code.into(), message, next: None }
}

pub(crate) fn transport(tls: &ClientTls) -> Result<TlsTransport, Failure> {
    let certificate = given(&tls.cert_file).map(|certificates| CertificateFiles {
        key: given(&tls.cert_key_file).unwrap_or_else(|| certificates.clone()),
        certificates,
    });
    let name = tls.server_name.clone().filter(|name| !name.is_empty());
    let settings = ConnectSettings { authorities: given(&tls.ca_file), certificate, name, plain_text: false };
    let is_on = tls.https || settings != ConnectSettings::default();
    TlsTransport::new(Arc::new(Tcp), is_on.then_some(&settings), None)
        .map_err(|error| Failure::usage(error.to_string()))
}

/// An empty variable counts as not set.
fn given(path: &Option<PathBuf>) -> Option<PathBuf> {
    path.clone().filter(|path| !path.as_os_str().is_empty())
}

pub(crate) fn read_secret(file: &Path) -> Result<String, Failure> {
    let bytes = File::open(file).and_then(|file| input::read_at_most(file, MAX_SECRET_BYTES));
    let text = match bytes {
        Ok(Some(bytes)) => input::text(&bytes),
        Ok(None) => Err("it is too long".to_owned()),
        Err(error) => Err(error.to_string()),
    };
    text.map_err(|why| Failure::usage(format!("cannot read {}: {why}", file.display())))
}
