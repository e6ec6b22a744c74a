//! Connects to another cell, or to the etcd of a move, with the credentials that this replica has for it.

use std::error::Error;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::text_lines;
use bramah_wire::limits::{MAX_REPLY_BYTES, MAX_TOKEN_BYTES};
use bramah_wire::mirrors::mirrors_client::MirrorsClient;
use bramah_wire::tls::{CertificateFiles, ConnectSettings, TlsTransport};
use bramah_wire::transport::{Tcp, Timeouts, Transport, channel};
use bramah_wire::v1::Failure;
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::interceptor::{InterceptedService, Interceptor};
use tonic::transport::Channel;

use crate::translate::{invalid, unavailable};
use crate::transport::encryption::is_loopback;

const TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_secs(2),
    keep_alive_interval: Duration::from_secs(2),
    keep_alive_timeout: Duration::from_secs(4),
};

/// No cell name contains an underscore.
const ETCD_FOLDER: &str = "_etcd";

#[derive(Clone)]
pub struct Dialer {
    pub transport: Arc<dyn Transport>,
    /// The setting `mirror_credentials`.
    credentials: Option<PathBuf>,
    /// Trusted for a source that has none in its credentials.
    own_authorities: Option<PathBuf>,
    requires_tls: bool,
    /// The password of the fence of etcd, for a replica that has no thread to read it from a file.
    pub fence_password: Option<&'static str>,
}

type Secured = (Arc<dyn Transport>, Option<AsciiMetadataValue>);

impl Dialer {
    pub fn new(credentials: Option<PathBuf>, own_authorities: Option<PathBuf>, requires_tls: bool) -> Dialer {
        Dialer { transport: Arc::new(Tcp), credentials, own_authorities, requires_tls, fence_password: None }
    }

    /// The transport to the etcd of a live move, and the folder with its credentials. This reads files.
    pub fn to_etcd(&self, wants_tls: bool) -> Result<(Arc<dyn Transport>, Option<PathBuf>), Failure> {
        let folder = self.credentials.as_ref().map(|all| all.join(ETCD_FOLDER));
        let secured = wants_tls.then(|| secure(self.clone(), folder.as_deref(), true)).transpose()?;
        Ok((secured.map_or_else(|| Arc::clone(&self.transport), |(transport, _)| transport), folder))
    }

    /// Connects to the mirror service of one replica of a source.
    pub async fn connect(
        &self,
        cell: &str,
        address: &str,
    ) -> Result<MirrorsClient<InterceptedService<Channel, impl Interceptor + use<>>>, Failure> {
        Ok(MirrorsClient::new(self.open(cell, address).await?).max_decoding_message_size(MAX_REPLY_BYTES))
    }

    /// Connects to one replica of another cell.
    pub async fn open(
        &self,
        cell: &str,
        address: &str,
    ) -> Result<InterceptedService<Channel, impl Interceptor + Clone + use<>>, Failure> {
        let (address, wants_tls) =
            address.strip_prefix("https://").map_or((address, false), |rest| (rest, true));
        let wants_tls = wants_tls || (self.requires_tls && !is_loopback(address));
        let folder = self
            .credentials
            .as_ref()
            .filter(|_| cell != ".." && !cell.contains('/'))
            .map(|all| all.join(cell));
        let dialer = self.clone();
        let (transport, authorization) = match folder.is_some() || wants_tls {
            true => tokio::task::spawn_blocking(move || secure(dialer, folder.as_deref(), wants_tls))
                .await
                .map_err(|error| unavailable(error.to_string()))??,
            false => (dialer.transport, None),
        };
        let channel =
            channel(transport, address, TIMEOUTS).await.map_err(|error| unavailable(root_cause(&error)))?;
        let authorize = move |mut request: Request<()>| {
            if let Some(authorization) = authorization.clone() {
                request.metadata_mut().insert("authorization", authorization);
            }
            Ok(request)
        };
        Ok(InterceptedService::new(channel, authorize))
    }
}

/// Reads the files for each connection, so that they can be renewed while the replica runs.
fn secure(dialer: Dialer, folder: Option<&Path>, wants_tls: bool) -> Result<Secured, Failure> {
    // A file that cannot be examined must cause an error, and not a connection in plain text.
    let exists =
        |file: &PathBuf| !file.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
    let file = |name: &str| folder.map(|folder| folder.join(name)).filter(exists);
    let authorization = file("token").as_deref().map(read_token).transpose()?;
    let with_key =
        |own: PathBuf| CertificateFiles { key: file("client.key").unwrap_or(own.clone()), certificates: own };
    let authorities = file("ca.pem");
    let certificate = file("client.pem").map(with_key);
    if !wants_tls && authorities.is_none() && certificate.is_none() {
        return Ok((dialer.transport, authorization));
    }
    let authorities = authorities.or(dialer.own_authorities);
    let settings = ConnectSettings { authorities, certificate, name: None, plain_text: false };
    let transport = TlsTransport::new(dialer.transport, Some(&settings), None)
        .map_err(|error| invalid(&error.to_string()))?;
    Ok((Arc::new(transport), authorization))
}

fn read_token(file: &Path) -> Result<AsciiMetadataValue, Failure> {
    let mut text = Vec::new();
    let read = std::fs::File::open(file)
        .and_then(|file| file.take(4 * MAX_TOKEN_BYTES as u64).read_to_end(&mut text));
    read.map_err(|error| invalid(&format!("cannot read {}: {error}", file.display())))?;
    let token = text_lines(&text).concat();
    let value = format!("Bearer {}", token.trim()).parse().ok().filter(|_| !token.trim().is_empty());
    value.ok_or_else(|| invalid(&format!("{} does not contain a token", file.display())))
}

pub fn root_cause(error: &(dyn Error + 'static)) -> String {
    std::iter::successors(Some(error), |error| (*error).source()).last().unwrap_or(error).to_string()
}
