//! TLS on either side.

use std::path::PathBuf;
use std::sync::Arc;

use bramah_proxy::{Mode, Proxy, Settings, StartError, TlsSettings, UpstreamHttp, UpstreamTlsSettings};
use http::Request;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::crypto::ring;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::{PrivateKeyDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::support::*;

/// A certificate for `localhost` that is its own root, in files.
struct Identity {
    made: rcgen::CertifiedKey<rcgen::KeyPair>,
    folder: tempfile::TempDir,
}

impl Identity {
    fn new() -> Self {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join("cert.pem"), made.cert.pem()).expect("written");
        std::fs::write(folder.path().join("key.pem"), made.signing_key.serialize_pem()).expect("written");
        Identity { made, folder }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn for_clients(&self) -> TlsSettings {
        TlsSettings { certificates: self.file("cert.pem"), key: self.file("key.pem") }
    }

    fn for_instances(&self, name: Option<&str>) -> UpstreamTlsSettings {
        UpstreamTlsSettings { roots: self.file("cert.pem"), name: name.map(Arc::from) }
    }

    fn client_config(&self, protocol: &[u8]) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.made.cert.der().clone()).expect("a root");
        let mut config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![protocol.to_vec()];
        config
    }

    /// A client that trusts it and speaks this.
    async fn connect(&self, address: std::net::SocketAddr, protocol: &[u8]) -> TlsStream<TcpStream> {
        self.try_to_connect(address, protocol).await.expect("TLS")
    }

    async fn try_to_connect(
        &self,
        address: std::net::SocketAddr,
        protocol: &[u8],
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let config = self.client_config(protocol);
        let tcp = TcpStream::connect(address).await.expect("a connection");
        tcp.set_nodelay(true).expect("a socket");
        let name = ServerName::try_from("localhost").expect("a name");
        within(TlsConnector::from(Arc::new(config)).connect(name, tcp)).await
    }

    /// An instance that speaks TLS; says which protocol was agreed on and answers by it.
    async fn instance(&self) -> std::net::SocketAddr {
        let key = PrivateKeyDer::try_from(self.made.signing_key.serialize_der()).expect("a key");
        let mut config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![self.made.cert.der().clone()], key)
            .expect("a configuration");
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                let acceptor = acceptor.clone();
                tokio::spawn(async move {
                    let Ok(tls) = acceptor.accept(tcp).await else { return };
                    let h2 = tls.get_ref().1.alpn_protocol() == Some(b"h2");
                    let service = hyper::service::service_fn(
                        move |request: Request<hyper::body::Incoming>| async move {
                            let uri = request.uri().to_string();
                            Ok::<_, std::convert::Infallible>(text(format!("{uri} {:?}", request.version())))
                        },
                    );
                    if h2 {
                        let http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                        let _ = http.serve_connection(TokioIo::new(tls), service).await;
                    } else {
                        let http = hyper::server::conn::http1::Builder::new();
                        let _ = http.serve_connection(TokioIo::new(tls), service).await;
                    }
                });
            }
        });
        address
    }
}

/// Guarantee F-2: TLS towards clients, who choose HTTP/1.1 or HTTP/2 in the handshake; instances are told.
#[tokio::test]
async fn f_2_tls_towards_clients() {
    let identity = Identity::new();
    let server = Server::mirror(false).await;
    let settings = Settings { tls: Some(identity.for_clients()), ..Settings::default() };
    let running = Running::start(settings, &[server.address]).await;

    let mut one = identity.connect(running.address(), b"http/1.1").await;
    one.write_all(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await.expect("sent");
    let mut answer = String::new();
    within(one.read_to_string(&mut answer)).await.expect("an answer with an orderly end");
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("x-forwarded-proto: https\n"), "{answer}");

    let two = identity.connect(running.address(), b"h2").await;
    assert_eq!(two.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(two)).await.expect("HTTP/2");
    tokio::spawn(connection);
    let request = Request::get("https://a/").body(full("")).expect("a request");
    let answer = read(within(sender.send_request(request)).await.expect("an answer")).await;
    assert!(answer.contains("x-forwarded-proto: https\n"), "{answer}");

    let mut plain = running.client().await;
    plain.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    let answer = plain.answer().await;
    assert!(answer.status == 400 && answer.body.contains("https://"), "{answer:?}");
    assert_eq!(plain.rest().await, (String::new(), true));
}

async fn ask(client: &mut TlsStream<TcpStream>) -> String {
    client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.expect("sent");
    let mut answer = vec![0; 1_024];
    let length = within(client.read(&mut answer)).await.expect("an answer");
    String::from_utf8_lossy(&answer[..length]).into_owned()
}

/// Some editors put a mark before text. The first certificate of a chain is the one that clients are shown.
#[tokio::test]
async fn files_may_begin_with_a_mark() {
    let (identity, next) = (Identity::new(), Identity::new());
    let marked = |pem: String| format!("\u{feff}{pem}").replace('\n', "\r\n");
    let chain = marked(identity.made.cert.pem() + &next.made.cert.pem());
    std::fs::write(identity.file("cert.pem"), chain).expect("written");
    std::fs::write(identity.file("key.pem"), marked(identity.made.signing_key.serialize_pem()))
        .expect("written");
    let settings = Settings { tls: Some(identity.for_clients()), ..Settings::default() };
    let running = Running::start(settings, &[Server::named("a").await.address]).await;
    identity.connect(running.address(), b"http/1.1").await;
}

/// New files are taken, at once or by and by; connections go on; files that are no good change nothing.
#[tokio::test]
async fn renewed_certificates_are_served() {
    let (identity, server) = (Identity::new(), Server::named("a").await);
    let settings = Settings { tls: Some(identity.for_clients()), ..Settings::default() };
    let running = Running::start(settings, &[server.address]).await;
    let mut before = identity.connect(running.address(), b"http/1.1").await;
    let renew = |by: &Identity| {
        for name in ["key.pem", "cert.pem"] {
            std::fs::copy(by.file(name), identity.file(name)).expect("copied");
        }
    };
    let (second, third) = (Identity::new(), Identity::new());
    renew(&second);
    running.proxy.renew_tls().expect("good files");
    second.connect(running.address(), b"http/1.1").await;
    assert!(identity.try_to_connect(running.address(), b"http/1.1").await.is_err(), "the old one is over");

    std::fs::write(identity.file("cert.pem"), "nothing").expect("written");
    running.proxy.renew_tls().expect_err("no certificate");
    second.connect(running.address(), b"http/1.1").await;

    renew(&third);
    within(async {
        while third.try_to_connect(running.address(), b"http/1.1").await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    })
    .await;
    assert!(ask(&mut before).await.starts_with("HTTP/1.1 200"));
}

/// Instances may get certificates of another root.
#[tokio::test]
async fn renewed_roots_are_trusted() {
    let (identity, next) = (Identity::new(), Identity::new());
    let settings =
        Settings { upstream_tls: Some(identity.for_instances(Some("localhost"))), ..Settings::default() };
    let running = Running::start(settings, &[next.instance().await]).await;
    assert_eq!(running.client().await.get("/").await.status, 503);
    std::fs::copy(next.file("cert.pem"), identity.file("cert.pem")).expect("copied");
    running.proxy.renew_tls().expect("good files");
    assert_eq!(running.client().await.get("/").await.status, 200);
}

/// Guarantee F-2: TLS towards instances, of either version, whose certificate must be for the name.
#[tokio::test]
async fn f_2_tls_towards_instances() {
    let identity = Identity::new();
    let address = identity.instance().await;
    for (upstream_http, wanted) in
        [(UpstreamHttp::Http1, "/x HTTP/1.1"), (UpstreamHttp::Http2, "https://test.example/x HTTP/2.0")]
    {
        let upstream_tls = Some(identity.for_instances(Some("localhost")));
        let settings = Settings { upstream_tls, upstream_http, ..Settings::default() };
        let running = Running::start(settings, &[address]).await;
        let mut client = running.client().await;
        for _ in 0..3 {
            assert_eq!(client.get("/x").await.body, wanted);
        }
    }
    for distrusted in [identity.for_instances(Some("other.example")), identity.for_instances(None)] {
        let settings = Settings { upstream_tls: Some(distrusted), ..Settings::default() };
        let running = Running::start(settings, &[address]).await;
        let answer = running.client().await.get("/").await;
        assert_eq!(answer.status, 503, "{answer:?}");
    }
    let stranger = Identity::new();
    let upstream_tls = Some(stranger.for_instances(Some("localhost")));
    let running = Running::start(Settings { upstream_tls, ..Settings::default() }, &[address]).await;
    assert_eq!(running.client().await.get("/").await.status, 503, "its root is another");
}

/// Guarantee F-2: TLS for bytes, from the client to the proxy and from there to the instance.
#[tokio::test]
async fn f_2_tls_for_plain_tcp() {
    let identity = Identity::new();
    let settings = Settings {
        mode: Mode::Tcp,
        tls: Some(identity.for_clients()),
        upstream_tls: Some(identity.for_instances(Some("localhost"))),
        ..Settings::default()
    };
    let running = Running::start(settings, &[identity.instance().await]).await;
    let mut client = identity.connect(running.address(), b"http/1.1").await;
    client.write_all(b"GET /x HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await.expect("sent");
    let mut answer = String::new();
    within(client.read_to_string(&mut answer)).await.expect("an answer with an orderly end");
    assert!(answer.ends_with("/x HTTP/1.1"), "{answer}");
}

/// Guarantee F-2: files that can't be used are named before anything listens.
#[tokio::test]
async fn f_2_bad_files_are_named() {
    let identity = Identity::new();
    std::fs::write(identity.file("empty.pem"), "").expect("written");
    let missing = TlsSettings { certificates: identity.file("none.pem"), key: identity.file("key.pem") };
    let empty = TlsSettings { certificates: identity.file("empty.pem"), key: identity.file("key.pem") };
    let other = TlsSettings { certificates: identity.file("cert.pem"), key: Identity::new().file("key.pem") };
    for (tls, named) in [(missing, "none.pem"), (empty, "empty.pem"), (other, "key.pem")] {
        let (_instances, told) = tokio::sync::watch::channel(Arc::default());
        let error = Proxy::start(Settings { tls: Some(tls), ..Settings::default() }, told)
            .await
            .expect_err("bad files");
        assert!(matches!(error, StartError::Tls(_)) && error.to_string().contains(named), "{error}");
    }
    let (_instances, told) = tokio::sync::watch::channel(Arc::default());
    let taken = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let listen = taken.local_addr().expect("an address");
    let error =
        Proxy::start(Settings { listen, ..Settings::default() }, told).await.expect_err("a taken port");
    assert!(error.to_string().contains(&listen.to_string()), "{error}");
}

#[tokio::test]
async fn the_name_chooses_among_the_certificates_of_a_folder_that_is_reloaded() {
    let (server, folder, local) = (Server::named("a").await, tempfile::tempdir().unwrap(), Identity::new());
    let other = rcgen::generate_simple_self_signed(["*.example".to_owned()]).unwrap();
    std::fs::write(folder.path().join("a.pem"), other.cert.pem() + &other.signing_key.serialize_pem())
        .unwrap();
    let running = Running::start_with(Settings::default(), &[server.address], |it| {
        it.certificates = Some(folder.path().into())
    })
    .await;
    assert!(local.try_to_connect(running.address(), b"http/1.1").await.is_err());
    std::fs::copy(local.file("key.pem"), folder.path().join("z.key")).unwrap();
    std::fs::copy(local.file("cert.pem"), folder.path().join("z.crt")).unwrap();
    within(async {
        while local.try_to_connect(running.address(), b"http/1.1").await.is_err() {
            tokio::time::sleep(SHORT / 10).await;
        }
    })
    .await;
    std::fs::write(folder.path().join("broken.pem"), "nothing").unwrap();
    assert!(running.proxy.renew_tls().is_err() && running.figures().tls_failing);
    local.connect(running.address(), b"http/1.1").await;
    let renewed = Identity::new();
    std::fs::copy(renewed.file("key.pem"), folder.path().join("z.key")).unwrap();
    std::fs::copy(renewed.file("cert.pem"), folder.path().join("z.crt")).unwrap();
    running.proxy.renew_tls().expect_err("one file is still broken");
    renewed.connect(running.address(), b"http/1.1").await;
}

#[tokio::test]
async fn one_proxy_shows_its_certificate_to_another_and_verifies_its_host_name() {
    let (server, of_inner, of_outer) = (Server::mirror(false).await, Identity::new(), Identity::new());
    let settings = Settings { tls: Some(of_inner.for_clients()), ..Settings::default() };
    let inner = Running::start_with(settings, &[server.address], |it| {
        it.client_roots = Some(of_outer.file("cert.pem"))
    })
    .await;
    for certificate in [None, Some(of_outer.for_clients())] {
        let (is_shown, upstream_tls) = (certificate.is_some(), Some(of_inner.for_instances(None)));
        let settings = Settings { upstream_tls, ..Settings::default() };
        let outer =
            Running::start_with(settings, &[], |options| options.upstream_certificate = certificate).await;
        let named = bramah_proxy::Upstream {
            instance: bramah_proxy::Instance::new("a").at("localhost:1"),
            address: inner.address(),
        };
        outer.instances.send_replace(Arc::new(bramah_proxy::Upstreams { instances: vec![named] }));
        while within(outer.client().await.get("/")).await.status == 503
            && outer.figures().upstream_connections == 0
        {}
        let body = outer.client().await.get("/").await.body;
        assert_eq!(body.contains("x-forwarded-client-subject: CN=rcgen"), is_shown, "{body}");
    }
}

/// As for Patroni, whose API has another port than PostgreSQL, and tells the primary by its status.
#[tokio::test]
async fn a_check_can_use_tls_another_port_and_a_host() {
    use bramah_client::discovery::{Check, Health, Instance, Probe, probe};
    let api = Server::start(false, async |request| {
        let is_primary = request.uri() == "/primary" && request.headers()["host"] == "db.example";
        let mut response = text("");
        *response.status_mut() = if is_primary { 200 } else { 503 }.try_into().unwrap();
        response
    })
    .await;
    let identity = Identity::new();
    let secured =
        Running::start(Settings { tls: Some(identity.for_clients()), ..Settings::default() }, &[api.address])
            .await;
    let (port, closed) = (secured.address().port().to_string(), nobody().await.port());
    let all = [("check-port", &*port), ("check-tls", "true"), ("check-host", "db.example")];
    let check = Check { timeout_ms: 30_000, ..Check::new(Probe::Http { path: "/primary".into() }) };
    for left_out in ["check-port", "check-tls", "check-host", ""] {
        let mut instance = Instance::new("127.0.0.1", closed);
        instance
            .metadata
            .extend(all.iter().filter(|it| it.0 != left_out).map(|it| (it.0.into(), it.1.into())));
        let expected = if left_out.is_empty() { Health::Passing } else { Health::Critical };
        assert_eq!(probe(&instance, &check).await.health, expected, "without {left_out}");
    }
}

#[tokio::test]
async fn a_stray_file_does_not_stop_the_start_and_an_expired_certificate_is_reported() {
    let (server, folder, local) = (Server::named("a").await, tempfile::tempdir().unwrap(), Identity::new());
    let (key, mut old) = (
        rcgen::KeyPair::generate().unwrap(),
        rcgen::CertificateParams::new(["old.example".to_owned()]).unwrap(),
    );
    old.not_after = rcgen::date_time_ymd(2020, 1, 1);
    for (name, text) in [
        ("a.crt", local.made.cert.pem()),
        ("old.pem", old.self_signed(&key).unwrap().pem() + &key.serialize_pem()),
        ("site.pem", local.made.cert.pem() + &local.made.signing_key.serialize_pem()),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let running = Running::start_with(Settings::default(), &[server.address], |it| {
        it.certificates = Some(folder.path().into())
    })
    .await;
    local.connect(running.address(), b"http/1.1").await;
    let figures = running.figures();
    let expiring = Vec::from_iter(figures.certificates.iter().map(|it| (&*it.name, it.expiring)));
    assert_eq!(
        (figures.tls_failing, &expiring[..]),
        (true, &[("localhost", false), ("old.example", true)][..])
    );
    assert!(
        figures
            .prometheus()
            .contains("certificate_expiry_timestamp_seconds{name=\"old.example\"} 1577836800\n")
    );
}

#[tokio::test]
async fn a_session_is_resumed_after_many_other_handshakes() {
    let (server, local) = (Server::named("a").await, Identity::new());
    let running =
        Running::start(Settings { tls: Some(local.for_clients()), ..Settings::default() }, &[server.address])
            .await;
    let connector = TlsConnector::from(Arc::new(local.client_config(b"http/1.1")));
    for (others, kind) in [(0, rustls::HandshakeKind::Full), (300, rustls::HandshakeKind::Resumed)] {
        for _ in 0..others {
            ask(&mut local.connect(running.address(), b"http/1.1").await).await;
        }
        let tcp = TcpStream::connect(running.address()).await.unwrap();
        let mut client = connector.connect("localhost".try_into().unwrap(), tcp).await.unwrap();
        ask(&mut client).await;
        assert_eq!(client.get_ref().1.handshake_kind(), Some(kind));
    }
}
