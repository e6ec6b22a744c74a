//! Connects to the cell.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use bramah_client::diagnosis::StatusReply;
use bramah_client::{Client, ClientBuilder, Code, Error, ReplicaStatus, Route};
use bramah_server::{CertificateFiles, ConnectSettings};
use tokio::task::JoinSet;

use crate::cli::{ClientTls, Shared};
use crate::output::{Exit, Failure};

/// How long to ask the replicas what is wrong.
const EXPLAIN_LIMIT: Duration = Duration::from_secs(1);

/// A client for one command, whose calls take at most `--timeout`.
pub async fn client(shared: &Shared) -> Result<Client, Failure> {
    // For a single call, it is not worth connecting to the leader, because every replica accepts every call.
    let builder = builder(shared, "bramah command line").route(Route::Fixed(0));
    match builder.clone().connect().await {
        // Opening a session is a write, but a cell with full disks still answers reads.
        Err(Error::NoSpace { .. }) => Ok(builder.without_session().await?),
        connected => explained(shared, connected).await,
    }
}

/// Runs a command in a session of its own.
pub(crate) async fn with_client<T>(
    shared: &Shared,
    work: impl AsyncFnOnce(&Client) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let client = client(shared).await?;
    let done = work(&client).await;
    client.close().await;
    done
}

/// Runs a command that needs no session, whose opening and end would be two log entries. A write is still executed only once.
pub async fn one_call<T>(
    shared: &Shared,
    call: impl AsyncFn(&Client) -> Result<T, Error>,
) -> Result<T, Failure> {
    let sessionless = builder(shared, "bramah command line").without_session().await;
    let sessionless = explained(shared, sessionless).await?;
    let result = call(&sessionless).await;
    sessionless.close().await;
    match result {
        // The cell has no room for another idempotency key, but keeps a reserve for sessions.
        Err(Error::Overloaded { may_have_been_done: false, .. }) => {
            let client = client(shared).await?;
            let result = call(&client).await;
            client.close().await;
            Ok(result?)
        }
        Err(Error::DeadlineExceeded { message, may_have_been_done: false }) => {
            let error =
                Error::Unavailable { message, may_have_been_done: false, retry_after: Duration::ZERO };
            Err(explain(error, shared).await)
        }
        result => Ok(result?),
    }
}

/// A client for a command that runs for a long time. `what` appears in the list of sessions.
pub async fn long_client(shared: &Shared, what: &str) -> Result<Client, Failure> {
    client_with_lease(shared, what, Duration::ZERO).await
}

/// The same, for a command that runs another one while it holds `lock`.
pub async fn client_for_lock(
    shared: &Shared,
    what: &str,
    lock: &str,
    lease: Duration,
) -> Result<Client, Failure> {
    let lock = super::holding::session_name(lock);
    let name = format!("{what} ({}, process {}, {lock})", host_name(), std::process::id());
    // A confirmation would start the lock-delay while the command may still run. Without one, the lock stays until the
    // lease has run out, and the supervisor counts from then.
    let builder = builder(shared, &name).lease(lease).confirm_revocation_on_close();
    // A command cannot be paused, so jeopardy ends it.
    explained(shared, builder.renew_early().close_patiently().connect().await).await
}

/// The same, with a session that ends after this lease without a message from the client; zero: the default
/// of the cell.
pub async fn client_with_lease(shared: &Shared, what: &str, lease: Duration) -> Result<Client, Failure> {
    explained(shared, long_builder(shared, what).lease(lease).connect().await).await
}

/// The settings of a [`long_client`].
pub(crate) fn long_builder(shared: &Shared, what: &str) -> ClientBuilder {
    builder(shared, &format!("{what} ({}, process {})", host_name(), std::process::id()))
}

/// The name of this host.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The settings that all clients have.
pub(crate) fn builder(shared: &Shared, name: &str) -> ClientBuilder {
    let builder = cell_builder(shared).addresses(&shared.addresses[..]).name(name);
    let builder = builder.deadline(shared.timeout);
    match &shared.token_file {
        Some(file) if !file.as_os_str().is_empty() => builder.token_file(file),
        _ => builder,
    }
}

/// The settings for asking for the status. Only a replica with `require_identity` needs a token for that.
pub(crate) fn status_builder(shared: &Shared) -> ClientBuilder {
    match &shared.token_file {
        Some(file) if file.is_file() => cell_builder(shared).token_file(file),
        _ => cell_builder(shared),
    }
}

/// The settings for TLS, and the name that the cell must have.
pub fn cell_builder(shared: &Shared) -> ClientBuilder {
    plain_builder(&shared.tls).expect_cell(shared.expect_cell.as_deref().unwrap_or_default().trim())
}

/// The settings of a client that only has those for TLS.
pub fn plain_builder(tls: &ClientTls) -> ClientBuilder {
    let Some(settings) = tls_settings(tls) else { return Client::builder() };
    let mut builder = Client::builder().tls();
    if let Some(authorities) = settings.authorities {
        builder = builder.tls_ca(authorities);
    }
    if let Some(CertificateFiles { certificates, key }) = settings.certificate {
        builder = builder.tls_cert(certificates, key);
    }
    match settings.name {
        Some(name) => builder.tls_name(name),
        None => builder,
    }
}

/// What the flags of every command say about TLS. An empty variable counts as not set.
pub(crate) fn tls_settings(tls: &ClientTls) -> Option<ConnectSettings> {
    let file = |path: &Option<PathBuf>| path.clone().filter(|path| !path.as_os_str().is_empty());
    let with_key = |own: PathBuf| CertificateFiles {
        key: file(&tls.cert_key_file).unwrap_or_else(|| own.clone()),
        certificates: own,
    };
    let settings = ConnectSettings {
        authorities: file(&tls.ca_file),
        certificate: file(&tls.cert_file).map(with_key),
        name: tls.server_name.clone().filter(|name| !name.is_empty()),
        plain_text: false,
    };
    (tls.https || settings != ConnectSettings::default()).then_some(settings)
}

async fn explained(shared: &Shared, connected: Result<Client, Error>) -> Result<Client, Failure> {
    match connected {
        Ok(client) => Ok(client),
        Err(error) => Err(explain(error, shared).await),
    }
}

/// Asks the replicas when no session could be opened: those that answer know what is missing.
async fn explain(error: Error, shared: &Shared) -> Failure {
    let is_usage = error.code() == Code::InvalidArgument;
    let mut failure = Failure::from(error);
    if is_usage {
        // All arguments for opening a session come from flags and variables.
        failure.exit = Exit::Usage;
    }
    if failure.exit != Exit::Unavailable {
        return failure;
    }
    let replies = status_of_all(&status_builder(shared), &shared.addresses, false, EXPLAIN_LIMIT).await;
    let members = replies.iter().find_map(|(_, reply)| Some(&reply.as_ref().ok()?.members));
    let leads = |(_, reply): &(String, Result<ReplicaStatus, Error>)| {
        reply.as_ref().is_ok_and(|status| status.role == "leader")
    };
    let Some(members) = members.filter(|_| !replies.iter().any(leads)) else { return failure };
    let seen: Vec<String> = members
        .iter()
        .map(|member| {
            let reply = replies.iter().find(|(address, _)| *address == member.client_address);
            let role = reply
                .and_then(|(_, reply)| reply.as_ref().ok())
                .map_or("does not answer", |status| status.role.as_str());
            format!("{} at {} ({role})", member.replica, member.client_address)
        })
        .collect();
    failure.message = format!("unavailable: no leader, members {}", seen.join(", "));
    failure.next = Some(
        "nothing was done; a majority of the members must be running and must be able to reach each other"
            .into(),
    );
    failure
}

/// The status of each replica: of those at `addresses`, in this order, and then of the other members that
/// these report. `builder` says how to connect.
pub async fn status_of_all(
    builder: &ClientBuilder,
    addresses: &[String],
    digest: bool,
    timeout: Duration,
) -> Vec<(String, Result<ReplicaStatus, Error>)> {
    let replies = status_replies_of_all(builder, addresses, digest, timeout).await;
    replies.into_iter().map(|(address, reply)| (address, reply.map(ReplicaStatus::from))).collect()
}

/// As [`status_of_all`], but returns the whole replies, which a diagnosis needs.
pub(crate) async fn status_replies_of_all(
    builder: &ClientBuilder,
    addresses: &[String],
    digest: bool,
    timeout: Duration,
) -> Vec<(String, Result<StatusReply, Error>)> {
    let mut replies = ask(builder, addresses.iter().cloned(), digest, timeout).await;
    let members: BTreeSet<String> = replies
        .iter()
        .filter_map(|(_, reply)| reply.as_ref().ok())
        .flat_map(|status| status.members.iter().map(|member| member.client_address.clone()))
        .collect();
    let further = members.into_iter().filter(|address| !addresses.contains(address));
    replies.extend(ask(builder, further, digest, timeout).await);
    replies
}

/// Asks all addresses at the same time, and returns the answers in their order.
async fn ask(
    builder: &ClientBuilder,
    addresses: impl Iterator<Item = String>,
    digest: bool,
    timeout: Duration,
) -> Vec<(String, Result<StatusReply, Error>)> {
    let mut asking = JoinSet::new();
    for (index, address) in addresses.enumerate() {
        let builder = builder.clone().deadline(timeout);
        asking.spawn(async move {
            let reply = builder.status_reply_of(&address, digest).await;
            (index, address, reply)
        });
    }
    let mut replies = asking.join_all().await;
    replies.sort_by_key(|(index, ..)| *index);
    replies.into_iter().map(|(_, address, reply)| (address, reply)).collect()
}
