//! Proxies, instances and clients for tests, all on loopback.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use bramah_proxy::{Figures, Instance, Limits, Options, Proxy, Settings, Source, Times, Upstream, Upstreams};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};

pub(crate) type Body = BoxBody<Bytes, Infallible>;

/// Every wait has an end, far beyond what it should take.
pub(crate) async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future).await.expect("it takes far too long")
}

/// Waits until this holds.
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting).await.unwrap_or_else(|_| panic!("never: {what}"));
}

/// Runs a step that has to be faster than a time limit of the proxy. If it fails, it is repeated only if this thread
/// stood still meanwhile.
pub(crate) async fn despite_stalls<T>(mut step: impl AsyncFnMut() -> Result<T, String>) -> T {
    let mut repeats = 0;
    loop {
        let mut attempt = Box::pin(step());
        let (mut looked, mut stalled) = (Instant::now(), false);
        let outcome = loop {
            let outcome = tokio::time::timeout(Duration::from_millis(10), &mut attempt).await;
            let now = Instant::now();
            stalled |= now - looked > SHORT / 2;
            looked = now;
            if let Ok(outcome) = outcome {
                break outcome;
            }
        };
        match outcome {
            Ok(value) => return value,
            Err(wrong) => assert!(stalled && repeats < 4, "{wrong}"),
        }
        repeats += 1;
    }
}

/// A proxy with who tells it of instances.
pub(crate) struct Running {
    pub(crate) proxy: Proxy,
    pub(crate) instances: watch::Sender<Arc<Upstreams>>,
}

impl Running {
    pub(crate) async fn start(settings: Settings, addresses: &[SocketAddr]) -> Self {
        Self::start_with(settings, addresses, |_| {}).await
    }

    pub(crate) async fn start_with(
        settings: Settings,
        addresses: &[SocketAddr],
        set: impl FnOnce(&mut Options),
    ) -> Self {
        let (instances, told) = watch::channel(Arc::new(Upstreams::fixed(addresses.iter().copied())));
        let mut options = Options::default();
        set(&mut options);
        let proxy = Proxy::start_with(settings, options, &Source::of_lists(told)).await.expect("a proxy");
        Running { proxy, instances }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.proxy.address()
    }

    pub(crate) fn figures(&self) -> Figures {
        self.proxy.figures()
    }

    pub(crate) fn tell(&self, addresses: &[SocketAddr]) {
        self.instances.send_replace(Arc::new(Upstreams::fixed(addresses.iter().copied())));
    }

    pub(crate) async fn client(&self) -> Client {
        Client::connect(self.address()).await
    }
}

/// Long enough to do something in it, and short enough to wait for.
pub(crate) const SHORT: Duration = Duration::from_millis(300);

/// Some times are short, for tests of what takes too long.
pub(crate) fn impatient(shorten: impl FnOnce(&mut Times)) -> Settings {
    let mut times = Times::default();
    shorten(&mut times);
    Settings { times, ..Settings::default() }
}

/// For tests that count connections to instances: none is closed because the machine was busy.
pub(crate) fn patient() -> Settings {
    impatient(|times| times.upstream_idle = Duration::from_secs(1_000))
}

pub(crate) fn with_limits(limits: Limits) -> Settings {
    Settings { limits, ..Settings::default() }
}

pub(crate) fn upstream(id: &str, address: SocketAddr) -> Upstream {
    Upstream { instance: Instance::new(id), address }
}

/// A port at which nobody listens. It stays bound, so that no other test gets it.
pub(crate) async fn nobody() -> SocketAddr {
    let socket = Box::leak(Box::new(TcpSocket::new_v4().expect("a socket")));
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    socket.local_addr().expect("an address")
}

/// An instance of HTTP, of either version.
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    connections: Arc<AtomicUsize>,
    open: Arc<AtomicUsize>,
    tasks: tokio::task::JoinSet<()>,
    /// Bound to the same port as the listener, without listening.
    port: TcpSocket,
}

impl Server {
    /// It answers with what `answer` makes of a request.
    pub(crate) async fn start<F, Fut>(http2: bool, answer: F) -> Self
    where
        F: Fn(Request<Incoming>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Response<Body>> + Send + 'static,
    {
        Server::bearing(http2.then_some(200), answer).await
    }

    /// The same, by HTTP/2 if so many streams at once are said.
    pub(crate) async fn bearing<F, Fut>(streams: Option<u32>, answer: F) -> Self
    where
        F: Fn(Request<Incoming>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Response<Body>> + Send + 'static,
    {
        let port = TcpSocket::new_v4().expect("a socket");
        port.set_reuseaddr(true).expect("an option");
        port.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let address = port.local_addr().expect("an address");
        let listener = TcpListener::bind(address).await.expect("it listens");
        let connections = Arc::new(AtomicUsize::new(0));
        let open = Arc::new(AtomicUsize::new(0));
        let (count, now, answer) = (Arc::clone(&connections), Arc::clone(&open), Arc::new(answer));
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(async move {
            let mut each = tokio::task::JoinSet::new();
            while let Ok((tcp, _)) = listener.accept().await {
                count.fetch_add(1, SeqCst);
                now.fetch_add(1, SeqCst);
                let (answer, now) = (Arc::clone(&answer), Arc::clone(&now));
                let service = service_fn(move |request| {
                    let response = answer(request);
                    async move { Ok::<_, Infallible>(response.await) }
                });
                each.spawn(async move {
                    if streams.is_some() {
                        let mut http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                        http.max_concurrent_streams(streams);
                        let _ = http.serve_connection(TokioIo::new(tcp), service).await;
                    } else {
                        let http = hyper::server::conn::http1::Builder::new();
                        let _ = http.serve_connection(TokioIo::new(tcp), service).with_upgrades().await;
                    }
                    now.fetch_sub(1, SeqCst);
                });
            }
        });
        Server { address, connections, open, tasks, port }
    }

    /// It answers with its name.
    pub(crate) async fn named(name: &'static str) -> Self {
        Server::start(false, move |_| async move { text(name) }).await
    }

    /// It answers with the request's head and body, as text.
    pub(crate) async fn mirror(http2: bool) -> Self {
        Server::start(http2, |request| async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.map(|body| body.to_bytes());
            let mut answer = format!("{} {} {:?}\n", head.method, head.uri, head.version);
            for (name, value) in &head.headers {
                answer += &format!("{name}: {}\n", String::from_utf8_lossy(value.as_bytes()));
            }
            answer += &format!("\n{:?}", body.map_err(|_| "broken"));
            text(answer)
        })
        .await
    }

    /// So many connections it has had.
    pub(crate) fn connections(&self) -> usize {
        self.connections.load(SeqCst)
    }

    pub(crate) fn open_connections(&self) -> usize {
        self.open.load(SeqCst)
    }

    /// Ends in order: it has left the registry, and waits until the proxy has closed its connections.
    pub(crate) async fn leave(self) {
        until("its connections are closed", || self.open_connections() == 0).await;
        self.kill().await;
    }

    /// Dies: nobody listens, and connections break.
    pub(crate) async fn kill(mut self) {
        self.tasks.shutdown().await;
        // The proxy may still connect to this port, so no other test must get it.
        std::mem::forget(self.port);
    }
}

pub(crate) fn text(text: impl Into<Bytes>) -> Response<Body> {
    Response::new(Full::new(text.into()).boxed())
}

/// An instance that does as it is told with each connection: the number of it, and the connection.
pub(crate) async fn scripted<F, Fut>(script: F) -> SocketAddr
where
    F: Fn(usize, TcpStream) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        let mut number = 0;
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(script(number, tcp));
            number += 1;
        }
    });
    address
}

/// Reads a request's head from a connection, and what else came with it.
pub(crate) async fn read_head(tcp: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    let mut buffer = [0; 4096];
    while !bytes.windows(4).any(|four| four == b"\r\n\r\n") {
        match tcp.read(&mut buffer).await {
            Ok(0) | Err(_) => break,
            Ok(count) => bytes.extend_from_slice(&buffer[..count]),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A client that sends any bytes.
pub(crate) struct Client {
    pub(crate) tcp: TcpStream,
}

/// An answer as it came.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Client {
    pub(crate) async fn connect(address: SocketAddr) -> Self {
        Client { tcp: within(TcpStream::connect(address)).await.expect("a connection") }
    }

    pub(crate) async fn send(&mut self, text: &str) {
        within(self.tcp.write_all(text.as_bytes())).await.expect("sent");
    }

    /// Sends a GET, and reads the answer.
    pub(crate) async fn get(&mut self, path: &str) -> Answer {
        self.send(&format!("GET {path} HTTP/1.1\r\nHost: test.example\r\n\r\n")).await;
        self.answer().await
    }

    /// Waits for the first byte of an answer and leaves it unread. False if the connection ends first.
    pub(crate) async fn is_answered(&self) -> bool {
        matches!(within(self.tcp.peek(&mut [0])).await, Ok(1))
    }

    /// Reads an answer with Content-Length or none, and leaves the rest.
    pub(crate) async fn answer(&mut self) -> Answer {
        within(async {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(self.tcp.read_u8().await.expect("a whole head"));
            }
            let head = String::from_utf8(head).expect("text");
            let length = header(&head, "content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
            let mut body = vec![0; length];
            self.tcp.read_exact(&mut body).await.expect("a whole body");
            Answer::new(head, &body)
        })
        .await
    }

    /// All until the connection ends; whether it ended orderly.
    pub(crate) async fn rest(&mut self) -> (String, bool) {
        let mut all = Vec::new();
        let mut buffer = [0; 4096];
        within(async {
            loop {
                match self.tcp.read(&mut buffer).await {
                    Ok(0) => return (String::from_utf8_lossy(&all).into_owned(), true),
                    Ok(count) => all.extend_from_slice(&buffer[..count]),
                    Err(_) => return (String::from_utf8_lossy(&all).into_owned(), false),
                }
            }
        })
        .await
    }
}

impl Answer {
    fn new(head: String, body: &[u8]) -> Self {
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
        Answer { status, head, body: String::from_utf8_lossy(body).into_owned() }
    }
}

pub(crate) fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    let line = head
        .lines()
        .find(|line| line.split_once(':').is_some_and(|(found, _)| found.eq_ignore_ascii_case(name)))?;
    line.split_once(':').map(|(_, value)| value.trim())
}

/// A client's connection of HTTP/2, with prior knowledge.
pub(crate) async fn http2(address: SocketAddr) -> hyper::client::conn::http2::SendRequest<Body> {
    let tcp = within(TcpStream::connect(address)).await.expect("a connection");
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(tcp)).await.expect("HTTP/2");
    tokio::spawn(connection);
    sender
}

pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).boxed()
}

pub(crate) async fn read(response: Response<Incoming>) -> String {
    let body = within(response.into_body().collect()).await.expect("a whole body");
    String::from_utf8_lossy(&body.to_bytes()).into_owned()
}

/// A body that comes frame by frame, as the test sends them.
pub(crate) fn streamed(frames: mpsc::Receiver<Frame<Bytes>>) -> Body {
    let stream = futures_util::stream::unfold(frames, |mut frames| async move {
        frames.recv().await.map(|frame| (Ok(frame), frames))
    });
    StreamBody::new(stream).boxed()
}
