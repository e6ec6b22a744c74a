//! Cells whose replicas speak TLS, as the client library uses them.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bramah_client::tls::{ConnectSettings, TlsTransport};
use bramah_client::transport::{TLS_ONLY, Tcp, Timeouts, channel};
use bramah_client::{AclNames, Client, ClientBuilder, Code};
use bramah_server::{
    Authority, CellProxy, CellProxyConfig, CertificateFiles, PortTls, Server, ServerOptions,
    SignedCertificate,
};

use tower::ServiceExt;

use crate::cell_proxy::Proxy;
use crate::raw::{LIMIT, eventually, reached, three_in};
use crate::recipes::in_time;

pub(crate) const DAY: Duration = Duration::from_secs(86_400);

/// Three replicas, and the authority that signs certificates for them and their users.
struct SecureCell {
    // The replicas end before their folder is removed.
    _replicas: Vec<Server>,
    addresses: Vec<String>,
    files: Files,
}

pub(crate) struct Files {
    pub(crate) authority: Authority,
    folder: tempfile::TempDir,
}

impl Files {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let (authority, root) = Authority::create("test", DAY).expect("an authority");
        std::fs::write(folder.path().join("ca.pem"), &root.certificate).expect("written");
        Self { authority, folder }
    }

    pub(crate) fn ca(&self) -> PathBuf {
        self.folder.path().join("ca.pem")
    }

    pub(crate) fn write(&self, name: &str, signed: &SignedCertificate) -> PathBuf {
        let path = self.folder.path().join(name);
        std::fs::write(&path, signed.certificate.clone() + &signed.key).expect("written");
        path
    }

    /// TLS at all ports.
    pub(crate) fn options(&self) -> ServerOptions {
        let signed = self.authority.sign_member("test", &[], DAY).expect("signed");
        let file = self.write("member.pem", &signed);
        let certificate = CertificateFiles { certificates: file.clone(), key: file };
        let tls = PortTls { certificate, authorities: Some(self.ca()) };
        let mut options = ServerOptions::default();
        (options.clients_tls, options.peers_tls) = (Some(tls.clone()), Some(tls));
        options
    }
}

impl SecureCell {
    /// `options` are those of each replica.
    async fn start(files: Files, options: [ServerOptions; 3]) -> Self {
        let replicas = three_in(files.folder.path(), Vec::from(options)).await;
        let addresses = replicas.iter().map(|replica| replica.client_address().to_string()).collect();
        Self { _replicas: replicas, addresses, files }
    }

    fn builder(&self) -> ClientBuilder {
        Client::builder().addresses(&self.addresses[..]).deadline(LIMIT)
    }
}

/// Guarantee A-4: all ports of a cell speak TLS, and a certificate proves who a user is.
#[tokio::test]
async fn users_are_known_by_their_certificates() {
    let files = Files::new();
    let options = files.options();
    let cell = SecureCell::start(files, [options.clone(), options.clone(), options]).await;
    let ann = cell.files.authority.sign_user("ann", DAY).expect("signed");
    let ann = cell.files.write("ann.pem", &ann);
    let ann = cell.builder().tls_ca(cell.files.ca()).tls_cert(&ann, &ann).connect().await.expect("TLS");
    ann.set("/acl/ann", "ann").parents().await.expect("nothing is closed yet");
    ann.set("/secret", "x").await.expect("written");
    let names = AclNames { read: "ann".into(), write: "ann".into(), change_acl: "ann".into() };
    ann.set_acl_names("/secret", names).await.expect("she is ann");
    assert_eq!(ann.get("/secret").await.expect("she is ann").contents, "x");

    let secure: Vec<String> = cell.addresses.iter().map(|address| format!("https://{address}")).collect();
    let anybody = Client::builder().addresses(secure).deadline(LIMIT).tls_ca(cell.files.ca());
    let anybody = anybody.connect().await.expect("nobody needs a certificate");
    let error = anybody.get("/secret").await.expect_err("it is closed");
    assert_eq!(error.code(), Code::PermissionDenied, "{error}");
    ann.close().await;
    anybody.close().await;
}

/// Guarantee A-4: a client in plain text, or with another authority, learns at once what to change.
#[tokio::test]
async fn clients_that_no_replica_accepts_are_told_why() {
    let files = Files::new();
    let options = files.options();
    let cell = SecureCell::start(files, [options.clone(), options.clone(), options]).await;
    let error = cell.builder().connect().await.expect_err("plain text");
    assert!(error.code() == Code::Unauthenticated && error.to_string().contains(TLS_ONLY), "{error}");
    let error = reached(async || cell.builder().status_of(&cell.addresses[0], false).await).await;
    let error = error.expect_err("plain text");
    assert!(error.code() == Code::Unauthenticated && error.to_string().contains(TLS_ONLY), "{error}");
    let other = Files::new();
    let error =
        reached(async || cell.builder().tls_ca(other.ca()).status_of(&cell.addresses[0], false).await).await;
    assert_eq!(error.expect_err("another authority").code(), Code::Unauthenticated);
    let error = cell.builder().tls_ca(other.ca()).connect().await.expect_err("another authority");
    assert!(error.to_string().contains("signed by another authority"), "{error}");
    let user = other.write("bob.pem", &other.authority.sign_user("bob", DAY).expect("signed"));
    let builder = cell.builder().tls_ca(cell.files.ca()).tls_cert(&user, &user);
    let error = builder.connect().await.expect_err("a certificate of another authority");
    assert!(error.to_string().contains("it trusts other authorities"), "{error}");
    assert!(!error.to_string().contains("tonic::"), "{error}");
}

/// Guarantee A-4: what else is on the port for clients speaks TLS, too.
#[tokio::test]
async fn health_and_backups_come_by_tls() {
    let files = Files::new();
    let options = files.options();
    let cell = SecureCell::start(files, [options.clone(), options.clone(), options]).await;
    let (address, authority) = (cell.addresses[0].as_str(), cell.files.ca());
    let settings = ConnectSettings { authorities: Some(authority.clone()), ..ConnectSettings::default() };
    let tls = TlsTransport::new(Arc::new(Tcp), Some(&settings), None).expect("a good authority");
    let timeouts = Timeouts { connect: LIMIT, ..Timeouts::default() };
    let channel = channel(Arc::new(tls), address, timeouts).await.expect("TLS");
    let live = http::Request::get("/livez").body(tonic::body::Body::empty()).expect("a good request");
    assert_eq!(in_time(channel.oneshot(live)).await.expect("a response").status(), http::StatusCode::OK);

    let client = cell.builder().tls_ca(&authority).connect().await.expect("there is a leader");
    client.close().await;
    let backup = reached(async || cell.builder().tls_ca(&authority).backup_from(address).await).await;
    let mut backup = backup.expect("everybody may");
    assert!(backup.next().await.expect("it arrives").is_some());
}

/// Guarantee A-6: replicas that speak TLS work with one that does not yet, and accept both kinds of clients.
#[tokio::test]
async fn a_cell_moves_to_tls_replica_by_replica() {
    let files = Files::new();
    let mut moving = files.options();
    moving.accept_plain_text = true;
    let cell = SecureCell::start(files, [ServerOptions::default(), moving.clone(), moving]).await;
    let plain = cell.builder().connect().await.expect("plain text");
    plain.set("/a", "x").await.expect("there is a leader");
    let secure = Client::builder().addresses(&cell.addresses[1..]).deadline(LIMIT).tls_ca(cell.files.ca());
    let secure = secure.connect().await.expect("TLS");
    assert_eq!(secure.get("/a").await.expect("the same cell").contents, "x");
    for replica in &cell.addresses[1..] {
        let builder = cell.builder().tls_ca(cell.files.ca());
        eventually("it knows the leader", async || {
            reached(async || builder.status_of(replica, false).await).await.expect("TLS").leader
        })
        .await;
    }
    plain.close().await;
    secure.close().await;
}

/// Guarantee A-4: the certificate of a proxy is not that of its clients.
#[tokio::test]
async fn nobody_acts_as_the_proxy() {
    let files = Files::new();
    let options = files.options();
    let cell = SecureCell::start(files, [options.clone(), options.clone(), options]).await;
    let pair = |file: PathBuf| Some(CertificateFiles { certificates: file.clone(), key: file });
    let own = cell.files.write("proxy.pem", &cell.files.authority.sign_user("proxy", DAY).expect("signed"));
    for (certificate, refusal) in [(None, None), (pair(own), Some(Code::Unauthenticated))] {
        let mut config = CellProxyConfig::new("127.0.0.1:0", cell.addresses.clone());
        config.certificate = pair(cell.files.folder.path().join("member.pem"));
        config.cell_tls =
            Some(ConnectSettings { authorities: Some(cell.files.ca()), certificate, ..Default::default() });
        let proxy = Proxy::serving(CellProxy::listen(config).await.expect("it listens"));
        let connected = proxy.client().tls_ca(cell.files.ca()).connect().await;
        assert_eq!(connected.err().map(|error| error.code()), refusal);
    }
}
