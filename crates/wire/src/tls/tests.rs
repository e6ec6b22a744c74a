//! Tests of TLS over connections in memory, with certificates that are made for each test.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::*;
use crate::transport::{Accepted, Listener, Stream, TLS_ONLY, Transport};

const LIMIT: Duration = Duration::from_secs(30);
const WEST: &str = "member.west.bramah";

/// An authority, and the folder of all files that it made.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    folder: TempDir,
}

impl Authority {
    fn new(name: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let root = params.self_signed(&key).expect("a certificate");
        std::fs::write(folder.path().join("ca.pem"), root.pem()).expect("written");
        Self { issuer: Issuer::new(params, key), folder }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn sign(&self, name: &str) -> CertificateFiles {
        self.sign_until(name, SystemTime::now() + LIMIT * 100)
    }

    /// Certificate and key stand in one file with the name in the certificate.
    fn sign_until(&self, name: &str, end: SystemTime) -> CertificateFiles {
        let mut params = CertificateParams::new(vec![name.to_owned()]).expect("a name");
        params.not_after = end.into();
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        let path = self.file(&format!("{name}.pem"));
        std::fs::write(&path, certificate.pem() + &key.serialize_pem()).expect("written");
        CertificateFiles { certificates: path.clone(), key: path }
    }

    fn connect(&self, certificate: Option<CertificateFiles>, name: &str) -> ConnectSettings {
        let authorities = Some(self.file("ca.pem"));
        ConnectSettings { authorities, certificate, name: Some(name.into()), plain_text: false }
    }

    fn accept(&self, certificate: CertificateFiles, callers: Option<&str>) -> AcceptSettings {
        let authorities = Some(self.file("ca.pem"));
        let callers = callers.map(str::to_owned);
        AcceptSettings { certificate, authorities, callers, http1: false, plain_text: false }
    }
}

/// Connections in memory: whatever the address is, it leads to the one listener.
struct Memory {
    arriving: mpsc::UnboundedSender<DuplexStream>,
    arrived: Mutex<Option<mpsc::UnboundedReceiver<DuplexStream>>>,
}

impl Memory {
    fn new() -> Arc<Self> {
        let (arriving, arrived) = mpsc::unbounded_channel();
        Arc::new(Self { arriving, arrived: Mutex::new(Some(arrived)) })
    }

    fn open(&self) -> DuplexStream {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        self.arriving.send(theirs).expect("somebody listens");
        ours
    }
}

impl Transport for Memory {
    fn connect(&self, _: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let stream = self.open();
        Box::pin(async move { Ok(Box::new(stream) as Box<dyn Stream>) })
    }

    fn listen(&self, _: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let arrived = self.arrived.lock().take().expect("one listener");
        Box::pin(async move { Ok(Box::new(Arrivals(arrived)) as Box<dyn Listener>) })
    }
}

struct Arrivals(mpsc::UnboundedReceiver<DuplexStream>);

impl Listener for Arrivals {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(async move {
            let stream = self.0.recv().await.ok_or(io::ErrorKind::NotConnected)?;
            Ok((Box::new(stream) as Box<dyn Stream>, SocketAddr::from(([10, 0, 0, 9], 9))))
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(([10, 0, 0, 1], 7501).into())
    }
}

/// Listens over `memory`, and hands over each accepted connection.
async fn listen(memory: &Arc<Memory>, settings: &AcceptSettings) -> mpsc::UnboundedReceiver<Accepted> {
    let transport = TlsTransport::new(Arc::clone(memory) as Arc<dyn Transport>, None, Some(settings));
    let mut listener = transport.expect("good files").listen("west:1").await.expect("a listener");
    let (accepting, accepted) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok(caller) = listener.accept_caller().await {
            if accepting.send(caller).is_err() {
                return;
            }
        }
    });
    accepted
}

async fn connect(memory: &Arc<Memory>, settings: &ConnectSettings) -> io::Result<Box<dyn Stream>> {
    let transport = TlsTransport::new(Arc::clone(memory) as Arc<dyn Transport>, Some(settings), None);
    let connecting = transport.expect("good files").connect("west:1");
    timeout(LIMIT, connecting).await.expect("it ends in time")
}

async fn next(accepted: &mut mpsc::UnboundedReceiver<Accepted>) -> Accepted {
    timeout(LIMIT, accepted.recv()).await.expect("in time").expect("the listener works")
}

/// Sends a byte each way.
async fn exchange(one: &mut Box<dyn Stream>, other: &mut Box<dyn Stream>) {
    send(one, other).await;
    send(other, one).await;
}

async fn send(from: &mut Box<dyn Stream>, to: &mut Box<dyn Stream>) {
    from.write_all(b"x").await.expect("sent");
    from.flush().await.expect("sent");
    assert_eq!(timeout(LIMIT, to.read_u8()).await.expect("in time").expect("received"), b'x');
}

/// Guarantee A-4: a server learns the certificate that the caller has shown, and accepts callers without one.
#[tokio::test]
async fn a_caller_is_known_by_its_certificate() {
    let (authority, memory) = (Authority::new("one"), Memory::new());
    let mut accepted = listen(&memory, &authority.accept(authority.sign(WEST), None)).await;
    for certificate in [Some(authority.sign("ann")), None] {
        let is_shown = certificate.is_some();
        let mut client = connect(&memory, &authority.connect(certificate, WEST)).await.expect("TLS");
        let mut caller = next(&mut accepted).await;
        assert_eq!(caller.certificate.is_some(), is_shown);
        exchange(&mut client, &mut caller.stream).await;
    }
}

/// Guarantee A-5: a replica of another cell is refused on both sides, although the same authority signed both.
#[tokio::test]
async fn a_replica_of_another_cell_is_refused() {
    let (authority, memory) = (Authority::new("one"), Memory::new());
    let (west, east) = (authority.sign(WEST), authority.sign("member.east.bramah"));
    let mut accepted = listen(&memory, &authority.accept(west.clone(), Some(WEST))).await;

    let error = connect(&memory, &authority.connect(Some(east.clone()), "member.east.bramah")).await;
    let error = error.err().expect("the server is of another cell").to_string();
    assert!(error.contains("is for member.west.bramah, but not for member.east.bramah"), "{error}");

    for (certificate, why) in [(Some(east), "for another name"), (None, "demands our certificate")] {
        let mut client = connect(&memory, &authority.connect(certificate, WEST)).await.expect("TLS 1.3");
        let error = timeout(LIMIT, client.read_u8()).await.expect("in time").expect_err("refused");
        assert!(error.to_string().contains(why) && TlsRefusal::behind(&error).is_some(), "{error}");
    }
    let _member = connect(&memory, &authority.connect(Some(west), WEST)).await.expect("of the same cell");
    assert!(next(&mut accepted).await.certificate.is_some(), "only the member was accepted");
}

/// Guarantee A-4: whoever can do something about a bad certificate is told what is wrong with it.
#[tokio::test]
async fn bad_certificates_are_named() {
    let (authority, other, memory) = (Authority::new("one"), Authority::new("two"), Memory::new());
    let _accepted = listen(&memory, &authority.accept(authority.sign(WEST), None)).await;
    let ended = authority.sign_until("late", SystemTime::now() - LIMIT);
    for (certificate, why) in [(ended.clone(), "it has expired"), (other.sign("bob"), "other authorities")] {
        let mut client =
            connect(&memory, &authority.connect(Some(certificate), WEST)).await.expect("TLS 1.3");
        let error = timeout(LIMIT, client.read_u8()).await.expect("in time").expect_err("refused");
        assert!(error.to_string().contains(why), "{error}");
    }
    let error = connect(&memory, &other.connect(None, WEST)).await.err().expect("unknown").to_string();
    assert!(error.contains("signed by another authority"), "{error}");

    let memory = Memory::new();
    let _accepted = listen(&memory, &authority.accept(ended, None)).await;
    let error = connect(&memory, &authority.connect(None, "late")).await.err().expect("expired").to_string();
    assert!(error.contains("the certificate of west:1 expired"), "{error}");
}

/// Guarantee A-4: plain text at a TLS port is answered so that both kinds of HTTP clients show the reason.
#[tokio::test]
async fn plain_text_is_told_that_the_port_speaks_tls() {
    let (authority, memory) = (Authority::new("one"), Memory::new());
    let _accepted = listen(&memory, &authority.accept(authority.sign(WEST), None)).await;
    for (request, answer) in [
        (&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], "\0\0\0\u{4}"),
        (&b"GET / HTTP/1.1\r\n\r\n"[..], "HTTP/1.1 400"),
    ] {
        let mut client = memory.open();
        client.write_all(request).await.expect("sent");
        let mut received = Vec::new();
        timeout(LIMIT, client.read_to_end(&mut received)).await.expect("in time").expect("an orderly end");
        let text = String::from_utf8_lossy(&received);
        assert!(text.starts_with(answer) && text.contains(TLS_ONLY), "{text:?}");
    }
}

/// Guarantee A-6: while a cell moves to TLS, each side accepts plain text from the other.
#[tokio::test]
async fn both_sides_can_allow_plain_text() {
    let (authority, memory) = (Authority::new("one"), Memory::new());
    let settings = authority.accept(authority.sign(WEST), Some(WEST));
    let mut accepted = listen(&memory, &AcceptSettings { plain_text: true, ..settings }).await;
    let mut old = Box::new(memory.open()) as Box<dyn Stream>;
    old.write_all(b"PRI").await.expect("sent");
    let mut caller = next(&mut accepted).await;
    let mut first = [0; 3];
    caller.stream.read_exact(&mut first).await.expect("what came first is not lost");
    assert_eq!(&first, b"PRI");
    exchange(&mut old, &mut caller.stream).await;

    // An old server begins with the settings of HTTP/2, and ends the connection.
    let memory = Memory::new();
    let mut server = memory.listen("").await.expect("a listener");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = server.accept().await {
            let _ = stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await;
            // Were it closed at once, the client might fail to write before it reads.
            let _ = stream.read(&mut [0; 1]).await;
        }
    });
    let strict = authority.connect(None, WEST);
    let error = connect(&memory, &strict).await.err().expect("no TLS").to_string();
    assert!(error.contains("west:1 does not speak TLS"), "{error}");
    let mut stream =
        connect(&memory, &ConnectSettings { plain_text: true, ..strict }).await.expect("plain text");
    assert_eq!(timeout(LIMIT, stream.read_u8()).await.expect("in time").expect("settings"), 0);
}

/// Guarantee A-4: new connections use renewed files, and the others continue. Bad files change nothing.
#[tokio::test]
async fn renewed_certificates_are_used_without_ending_connections() {
    let (authority, memory) = (Authority::new("one"), Memory::new());
    let files = authority.sign(WEST);
    let mut accepted = listen(&memory, &authority.accept(files.clone(), None)).await;
    let mut old = connect(&memory, &authority.connect(None, WEST)).await.expect("TLS");
    let mut old_caller = next(&mut accepted).await;

    std::fs::write(&files.certificates, "half a file").expect("written");
    tokio::time::sleep(CHECK_AGAIN * 2).await;
    drop(connect(&memory, &authority.connect(None, WEST)).await.expect("the previous certificate"));

    let renewed = authority.sign("renewed");
    std::fs::copy(renewed.certificates, &files.certificates).expect("copied");
    let until = tokio::time::Instant::now() + LIMIT;
    while let Err(error) = connect(&memory, &authority.connect(None, "renewed")).await {
        assert!(tokio::time::Instant::now() < until, "still the old certificate: {error}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    exchange(&mut old, &mut old_caller.stream).await;
}

/// Guarantee A-4: an old file that is copied by mistake does not take a replica off the network.
#[tokio::test]
async fn an_expired_certificate_does_not_replace_a_valid_one() {
    let (authority, memory) = (Authority::new("one"), Memory::new());
    let files = authority.sign(WEST);
    let mut accepted = listen(&memory, &authority.accept(files.clone(), Some(WEST))).await;
    let caller =
        TlsTransport::new(memory, Some(&authority.connect(Some(files), WEST)), None).expect("good files");

    authority.sign_until(WEST, SystemTime::now() - LIMIT);
    tokio::time::sleep(CHECK_AGAIN * 2).await;
    let mut stream =
        timeout(LIMIT, caller.connect("west:1")).await.expect("in time").expect("the previous one");
    exchange(&mut stream, &mut next(&mut accepted).await.stream).await;
}

#[test]
fn an_expired_certificate_does_not_keep_a_removed_authority() {
    let (authority, other) = (Authority::new("one"), Authority::new("two"));
    let expired = authority.sign_until(WEST, SystemTime::now() - LIMIT);
    let check = own_certificate::renewal_check(Some(expired), Some(authority.file("ca.pem")));
    check().expect_err("it has expired");
    std::fs::copy(other.file("ca.pem"), authority.file("ca.pem")).expect("it is copied");
    check().expect("the authorities have changed");
}

#[test]
fn a_replica_notices_that_others_would_refuse_it() {
    let (authority, other) = (Authority::new("one"), Authority::new("two"));
    let members = accepting::verifier(&authority.file("ca.pem"), Some(WEST)).expect("an authority");
    let check = |files| own_certificate::check_as_caller(&files, &*members);
    check(authority.sign(WEST)).expect("it is a member");
    for (files, why) in
        [(authority.sign("east"), "but not for member.west"), (other.sign(WEST), "another authority")]
    {
        let error = check(files).expect_err(why).to_string();
        assert!(error.contains(why), "{error}");
    }
}

/// Guarantee A-4: callers that send nothing delay nobody, however many they are, and are disconnected.
#[tokio::test(start_paused = true)]
async fn silent_callers_delay_nobody() {
    let (authority, memory) = (Authority::new("one"), Memory::new());
    let mut accepted = listen(&memory, &authority.accept(authority.sign(WEST), None)).await;
    let mut silent: Vec<_> = (0..600).map(|_| memory.open()).collect();
    drop(connect(&memory, &authority.connect(None, WEST)).await.expect("TLS"));
    next(&mut accepted).await;
    for stream in &mut silent {
        let end = timeout(LIMIT, stream.read_u8()).await.expect("within the limit");
        assert_eq!(end.expect_err("nothing was sent").kind(), io::ErrorKind::UnexpectedEof);
    }
}

#[test]
fn files_that_cannot_be_used_are_named() {
    let authority = Authority::new("one");
    let (west, other) = (authority.sign(WEST), authority.sign("other"));
    let refused = |certificate: CertificateFiles| {
        server_config(&certificate, None, &[]).expect_err("it cannot be used").to_string()
    };
    let error = refused(CertificateFiles { key: other.key, ..west.clone() });
    assert!(error.contains("other.pem does not belong to the certificate in"), "{error}");
    let token = authority.file("token");
    std::fs::write(&token, "AQAAAABw29iAYW5ubBM9fg2IECStA9Ir2ssy9ah2jkKHjVzr0GRX55Rp37A\n").expect("written");
    let error = refused(CertificateFiles { certificates: token, ..west.clone() });
    assert!(error.contains("contains a token, not a certificate"), "{error}");
    let error = refused(CertificateFiles { key: authority.file("ca.pem"), ..west.clone() });
    assert!(error.contains("cannot read a private key from"), "{error}");
    for (name, text) in [
        ("pkcs8", "-----BEGIN ENCRYPTED PRIVATE KEY-----\nMIIB\n-----END ENCRYPTED PRIVATE KEY-----\n"),
        (
            "pkcs1",
            "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nMIIB\n\
             -----END RSA PRIVATE KEY-----\n",
        ),
    ] {
        let key = authority.file(name);
        std::fs::write(&key, text).expect("written");
        let error = refused(CertificateFiles { key, ..west.clone() });
        assert!(error.contains(name) && error.contains("is encrypted: decrypt it"), "{error}");
    }
    let error = refused(CertificateFiles { certificates: authority.file("none"), ..west });
    assert!(error.contains("cannot read certificates from"), "{error}");
}
