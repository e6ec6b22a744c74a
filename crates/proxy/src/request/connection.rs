//! An HTTP connection of a client: finds out the protocol, serves the connection, and ends it in time.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Poll, ready};
use std::time::Duration;

use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsStream};

use super::client::{Client, ConnectionSlot};
use super::exchange::handle;
use crate::certificates::subject_of;
use crate::downstream::client_stream::ClientStream;
use crate::downstream::connection_state::{ConnectionState, Notice, Overdue};
use crate::executor::BoxingExecutor;
use crate::message::framing::Validator;
use crate::message::origin::address_text;
use crate::routing::router::Router;
use crate::settings::{Settings, Times};
use crate::stage::{Stage, reached};
use crate::stream::Stream;
use crate::upstream::http2::CONNECTION_WINDOW;
use crate::worker::Worker;

/// What HTTP/2 begins with.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Room for a usual request, so that it takes one system call.
const FIRST_READ: usize = 2_048;

/// Serves a connection to its end.
pub(crate) async fn serve(
    worker: Arc<Worker>,
    router: Arc<Router>,
    tcp: TcpStream,
    address: SocketAddr,
    tls: Option<TlsAcceptor>,
    slot: ConnectionSlot,
) {
    let times = worker.shared.settings.times;
    let mut stage = worker.shared.stage.subscribe();
    let opened = tokio::select! {
        // The large futures are boxed, so that an idle connection has no room for them.
        opened = Box::pin(timeout(times.head, open(&worker, tcp, tls))) => opened,
        // The client has sent no request.
        () = reached(&mut stage, Stage::Closing) => return,
    };
    let Ok(Some((stream, prefix, is_h2))) = opened else {
        worker.counts().connections_overdue.fetch_add(u64::from(opened.is_err()), Relaxed);
        return;
    };
    let state = Arc::new(ConnectionState::new(worker.clock()));
    worker.watch(&state);
    let tls = matches!(stream, Stream::Tls(_));
    let client = Client {
        worker: Arc::clone(&worker),
        router,
        subject: stream.peer_certificate().and_then(subject_of),
        state: Arc::clone(&state),
        address: address.ip(),
        address_text: address_text(address.ip()),
        tls,
        host: Mutex::default(),
        _slot: slot,
    };
    let stream = ClientStream::new(stream, Arc::clone(&state)).with_prefix(prefix);
    let overdue = if is_h2 {
        state.within_head(false);
        Box::pin(serve_http2(stream, client)).await
    } else {
        serve_http1(stream, client).await
    };
    if overdue == Some(Overdue::Stalled) {
        // The client loses what it has not read, and must not take the end of the connection for the end of the answer.
        state.set_must_reset(true);
    }
    if let Some(overdue) = overdue {
        worker.counts().connections_overdue.fetch_add(1, Relaxed);
        tracing::debug!(client = %address, ?overdue, "a connection was closed");
    }
}

/// Does the TLS handshake, if any, and finds out whether the client speaks HTTP/2. The bytes that this took from the
/// connection are returned with it. `None` if the client is gone.
async fn open(worker: &Worker, tcp: TcpStream, tls: Option<TlsAcceptor>) -> Option<(Stream, Vec<u8>, bool)> {
    let mut stream = match tls {
        Some(_) if speaks_no_tls(&tcp).await => {
            let state = Arc::new(ConnectionState::new(worker.clock()));
            let mut client = ClientStream::new(Stream::Plain(tcp), state);
            client.write_all(TLS_REQUIRED).await.ok()?;
            client.shutdown().await.ok()?;
            return None;
        }
        Some(tls) => {
            let secured = tls.accept(tcp).await.inspect_err(|error| note_failed_handshake(worker, error));
            Stream::Tls(Box::new(TlsStream::Server(secured.ok()?)))
        }
        None => Stream::Plain(tcp),
    };
    if matches!(stream, Stream::Tls(_)) {
        let is_h2 = stream.agreed_on_h2();
        return Some((stream, Vec::new(), is_h2));
    }
    let mut prefix = Vec::new();
    while PREFACE.starts_with(&prefix) && prefix.len() < PREFACE.len() {
        // Waiting first keeps a silent connection from holding the buffer.
        stream.tcp().readable().await.ok()?;
        prefix.reserve(FIRST_READ);
        stream.read_buf(&mut prefix).await.ok().filter(|count| *count > 0)?;
    }
    let is_h2 = prefix.starts_with(PREFACE);
    Some((stream, prefix, is_h2))
}

/// A health check that only connects is not counted.
fn note_failed_handshake(worker: &Worker, error: &std::io::Error) {
    if error.kind() == std::io::ErrorKind::InvalidData {
        worker.counts().handshakes_failed.fetch_add(1, Relaxed);
        tracing::debug!(%error, "a TLS handshake has failed");
    }
}

/// The first byte of TLS (RFC 8446 §5.1). No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 22;
/// The answer to a client that speaks plain HTTP to a TLS port.
const TLS_REQUIRED: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain; charset=utf-8\r\n\
    Content-Length: 54\r\n\r\nthis port speaks TLS; write https:// in place of http\n";

async fn speaks_no_tls(tcp: &TcpStream) -> bool {
    let mut first = [TLS_HANDSHAKE];
    tcp.peek(&mut first).await.is_ok() && first != [TLS_HANDSHAKE]
}

async fn serve_http1(stream: ClientStream, client: Client) -> Option<Overdue> {
    let client = Arc::new(client);
    let state = &client.state;
    let settings = &client.worker.shared.settings;
    // A little more than the limit of the parser, so that the parser's answer, which is better, comes first.
    let mut stream = stream.with_validator(Validator::new(settings.limits.head_bytes + 1_024));
    loop {
        stream = match Box::pin(serve_requests(stream, &client)).await {
            Continue(resting) => resting,
            Break(overdue) => return overdue,
        };
        let woken = poll_fn(|cx| match stream.poll_readable(cx) {
            Poll::Ready(Ok(())) => Poll::Ready(Continue(())),
            Poll::Ready(Err(_)) => Poll::Ready(Break(None)),
            Poll::Pending => state.poll_notice(&settings.times, false, cx).map(|notice| match notice {
                Notice::Close(overdue) => Break(Some(overdue)),
                Notice::Drain | Notice::Rest => Continue(()),
            }),
        });
        if let Break(overdue) = woken.await {
            return overdue;
        }
        state.set_rests_at_once(state.has_paused());
    }
}

/// Lets hyper serve a connection until it ends, or until it rests. Then it is taken back, and hyper's buffers are freed.
async fn serve_requests(
    stream: ClientStream,
    client: &Arc<Client>,
) -> ControlFlow<Option<Overdue>, ClientStream> {
    let state = &client.state;
    let shared = &client.worker.shared;
    let limits = shared.settings.limits;
    let mut http = http1::Builder::new();
    http.max_header_size(limits.head_bytes)
        .max_buf_size(limits.head_bytes.max(8_192) * 2)
        .header_read_timeout(None)
        .title_case_headers(shared.options.title_case_headers)
        // `ClientStream` notices a client that is gone. For that, hyper would allocate a new buffer for each request.
        .half_close(true);

    if limits.headers != PARSER_HEADERS {
        // With its default number of headers, the parser needs no allocation.
        http.max_headers(limits.headers);
    }
    let client = Arc::clone(client);
    let service = service_fn(move |request| handle(Arc::clone(&client), request));
    let mut connection = http.serve_connection(TokioIo::new(stream), service).with_upgrades();
    state.set_can_rest(true);
    run(
        Pin::new(&mut connection),
        |connection| connection.graceful_shutdown(),
        state,
        &shared.settings.times,
    )
    .await?;
    match connection.into_parts().map(|parts| (parts.read_buf, parts.io.into_inner())) {
        Some((unread, stream)) if unread.is_empty() && stream.is_between_requests() => Continue(stream),
        _ => Break(None),
    }
}

/// Runs a connection to its end, or until it exceeds a time limit. When the proxy drains, `shut_down` begins an orderly
/// end. It continues if it has ended only in order to rest.
async fn run<T, E, C: Future<Output = Result<T, E>>>(
    mut connection: Pin<&mut C>,
    shut_down: impl Fn(Pin<&mut C>),
    state: &ConnectionState,
    times: &Times,
) -> ControlFlow<Option<Overdue>> {
    let mut drains = false;
    poll_fn(|cx| {
        loop {
            if connection.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Break(None));
            }
            match ready!(state.poll_notice(times, drains, cx)) {
                Notice::Close(overdue) => return Poll::Ready(Break(Some(overdue))),
                Notice::Drain => {
                    drains = true;
                    shut_down(connection.as_mut());
                }
                // An idle connection ends at once. One that still reads a body ends after that, and for good.
                Notice::Rest => {
                    state.set_can_rest(false);
                    state.set_begins_rest(true);
                    shut_down(connection.as_mut());
                    let ended = connection.as_mut().poll(cx);
                    state.set_begins_rest(false);
                    if let Poll::Ready(ended) = ended {
                        return Poll::Ready(if ended.is_ok() { Continue(()) } else { Break(None) });
                    }
                }
            }
        }
    })
    .await
}

/// The number of headers for which hyper's parser has room on the stack.
const PARSER_HEADERS: usize = 100;

/// How much of each request's body a client may send before the instance takes it.
const WINDOW: u32 = 256 * 1024;
/// The limit on resets by the proxy because of errors of the client (CVE-2025-8671).
const OWN_RESETS: usize = 256;
/// How much may wait to be sent on each stream.
const SEND_BUFFER: usize = 64 * 1024;
/// How often a silent client is pinged, and how long it has to answer.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// When an idle connection is closed, requests that the client has just begun have this long to finish.
const FINISH_WITHIN: Duration = Duration::from_secs(5);

fn http2_builder(settings: &Settings) -> http2::Builder<BoxingExecutor> {
    let mut http = http2::Builder::new(BoxingExecutor);
    http.timer(TokioTimer::new())
        .max_concurrent_streams(settings.limits.streams)
        .max_header_list_size(u32::try_from(settings.limits.head_bytes).unwrap_or(u32::MAX))
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(SEND_BUFFER)
        // This detects a client that has disappeared, and its requests end.
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        // After a stall of the line, a page's requests arrive together with their cancellations. More are an attack (CVE-2023-44487).
        .max_pending_accept_reset_streams(settings.limits.streams.max(1_000) as usize)
        .max_local_error_reset_streams(OWN_RESETS);
    http
}

async fn serve_http2(stream: ClientStream, client: Client) -> Option<Overdue> {
    let settings = &client.worker.shared.settings;
    let times = settings.times;
    let http = http2_builder(settings);
    let state = Arc::clone(&client.state);
    let client = Arc::new(client);
    let service = service_fn(move |request| handle(Arc::clone(&client), request));
    let mut connection = pin!(http.serve_connection(TokioIo::new(stream), service));
    match run(connection.as_mut(), |connection| connection.graceful_shutdown(), &state, &times)
        .await
        .break_value()
        .flatten()
    {
        None => state.is_flooded().then_some(Overdue::Resets),
        Some(Overdue::Idle) => {
            connection.as_mut().graceful_shutdown();
            let _ = timeout(FINISH_WITHIN, connection).await;
            Some(Overdue::Idle)
        }
        overdue => overdue,
    }
}
