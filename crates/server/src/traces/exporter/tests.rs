//! Tests of the exporter, with a collector on loopback.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bramah_cell::{Member, Tuning};
use bramah_wire::v1;
use bramah_wire::v1::bramah_client::BramahClient;
use futures_util::future::BoxFuture;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::mpsc;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::body::Body;
use tonic::server::{NamedService, UnaryService};

use super::super::otlp::{Span, Value};
use super::*;
use crate::{Server, ServerConfig, ServerOptions};

const LIMIT: Duration = Duration::from_secs(60);

const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/// A collector that passes on what it is sent, after it has refused a few requests.
#[derive(Clone)]
struct Collector {
    accepted: mpsc::UnboundedSender<ExportRequest>,
    refusals: Arc<AtomicUsize>,
}

struct Export(Collector);

impl UnaryService<ExportRequest> for Export {
    type Response = ExportReply;
    type Future = BoxFuture<'static, Result<tonic::Response<ExportReply>, Status>>;

    fn call(&mut self, request: tonic::Request<ExportRequest>) -> Self::Future {
        let Collector { accepted, refusals } = self.0.clone();
        Box::pin(async move {
            // Requests come one after the other.
            if refusals.load(Ordering::Relaxed) > 0 {
                refusals.fetch_sub(1, Ordering::Relaxed);
                return Err(Status::unavailable("not yet"));
            }
            let _ = accepted.send(request.into_inner());
            Ok(tonic::Response::new(ExportReply::default()))
        })
    }
}

impl tower::Service<http::Request<Body>> for Collector {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let method = Export(self.clone());
        Box::pin(async move {
            let codec = ProstCodec::<ExportReply, ExportRequest>::default();
            Ok(tonic::server::Grpc::new(codec).unary(method, request).await)
        })
    }
}

impl NamedService for Collector {
    const NAME: &'static str = "opentelemetry.proto.collector.trace.v1.TraceService";
}

/// Starts a collector, and returns its address.
async fn collector(refusals: usize) -> (String, mpsc::UnboundedReceiver<ExportRequest>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it has an address").to_string();
    (address, serve(listener, refusals))
}

fn serve(listener: TcpListener, refusals: usize) -> mpsc::UnboundedReceiver<ExportRequest> {
    let (accepted, received) = mpsc::unbounded_channel();
    let collector = Collector { accepted, refusals: Arc::new(AtomicUsize::new(refusals)) };
    let server = tonic::transport::Server::builder().add_service(collector);
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    received
}

async fn next(received: &mut mpsc::UnboundedReceiver<ExportRequest>) -> ExportRequest {
    tokio::time::timeout(LIMIT, received.recv()).await.expect("spans are sent").expect("the collector runs")
}

fn spans(request: ExportRequest) -> Vec<Span> {
    request.resource_spans.into_iter().flat_map(|of| of.scope_spans).flat_map(|of| of.spans).collect()
}

fn named<'a>(spans: &'a [Span], name: &str) -> Option<&'a Span> {
    spans.iter().find(|span| span.name == name)
}

#[tokio::test]
async fn spans_are_sent_again_if_the_collector_refuses_them() {
    let (endpoint, mut received) = collector(1).await;
    let recorder = SpanRecorder::new(None);
    let mut span = recorder.begin_call(SAMPLED, "delete").expect("it is traced");
    span.set("bramah.path", bramah_cell::spans::SpanValue::Text("/a".to_owned()));
    span.fail("NOT_FOUND");
    drop(span);
    let options = TraceOptions { endpoint, one_in: None };
    let _exporting = Exporting::start(&options, recorder, "west", 2).expect("a valid address");
    let mut request = next(&mut received).await;
    let resource = request.resource_spans[0].resource.take().expect("it is described");
    assert!(resource.attributes.contains(&text("service.instance.id", "2")), "{resource:?}");
    let sent = spans(request);
    let [span] = &sent[..] else { panic!("there is one: {sent:?}") };
    assert_eq!((span.name.as_str(), span.kind, span.trace_id[0]), ("delete", 2, 0x4b));
    assert_eq!(&span.parent_span_id[..], &0x00f0_67aa_0ba9_02b7_u64.to_be_bytes()[..]);
    assert!(span.start_time_unix_nano > 0 && span.start_time_unix_nano <= span.end_time_unix_nano);
    let error = span.attributes.iter().find(|attribute| attribute.key == "error.type").expect("it failed");
    let code = error.value.as_ref().and_then(|value| value.value.as_ref());
    assert_eq!(code, Some(&Value::Text("NOT_FOUND".to_owned())));
}

/// Nothing tells that the machine of the collector is gone: the first connection is open, and silent.
#[tokio::test]
async fn a_silent_connection_is_replaced() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let endpoint = listener.local_addr().expect("it has an address").to_string();
    let recorder = SpanRecorder::new(None);
    drop(recorder.begin_call(SAMPLED, "delete"));
    let options = TraceOptions { endpoint, one_in: None };
    let _exporting = Exporting::start(&options, recorder, "west", 2).expect("a valid address");
    let silent = tokio::time::timeout(LIMIT, listener.accept()).await.expect("it connects");
    assert_eq!(spans(next(&mut serve(listener, 0)).await).len(), 1);
    drop(silent);
}

#[tokio::test]
async fn the_last_spans_are_sent_before_the_end() {
    let (endpoint, mut received) = collector(0).await;
    let recorder = SpanRecorder::new(Some(1));
    let options = TraceOptions { endpoint, one_in: Some(1) };
    let exporting = Exporting::start(&options, recorder.clone(), "west", 1).expect("a valid address");
    drop(recorder.begin_call("", "delete"));
    exporting.finish(LIMIT).await;
    assert_eq!(spans(next(&mut received).await).len(), 1);
}

/// An address that the kernel gives to nobody else while the socket is open, but on which a replica can listen.
fn reserved_address() -> (String, TcpSocket) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).expect("every socket has this option");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    (socket.local_addr().expect("it has an address").to_string(), socket)
}

async fn three(folder: &Path, endpoint: &str) -> Vec<Server> {
    let mut reserved = Vec::new();
    let mut address = || {
        let (address, socket) = reserved_address();
        reserved.push(socket);
        address
    };
    let member = |id| (id, Member { peer_address: address(), client_address: address() });
    let members: Vec<_> = (1..=3).map(member).collect();
    let mut servers = Vec::new();
    for (replica, own) in &members {
        let config = ServerConfig {
            cell: "test".to_owned(),
            replica: *replica,
            data: folder.join(replica.to_string()),
            clients_listen: "127.0.0.1:0".to_owned(),
            peers_listen: own.peer_address.clone(),
            members: members.clone(),
            bootstrap: true,
            replace: false,
            join: Vec::new(),
            max_connections: 100,
            token_key_file: None,
            dns: None,
            tuning: Tuning::default(),
        };
        let traces = Some(TraceOptions { endpoint: endpoint.to_owned(), one_in: None });
        let server = Server::start_with(config, ServerOptions { traces, ..ServerOptions::default() }).await;
        servers.push(server.expect("a new cell starts"));
    }
    servers
}

/// Creates a directory through this replica. Returns whether that succeeded.
async fn create(server: &Server, path: &str, traceparent: &str) -> bool {
    let address = format!("http://{}", server.client_address());
    let mut client = BramahClient::connect(address).await.expect("the port is open");
    let create = v1::CreateDirectory { path: path.to_owned(), parents: false };
    let operation = Some(v1::operation::Operation::CreateDirectory(create));
    let operation = Some(v1::Operation { operation });
    let mut request = tonic::Request::new(v1::CallRequest { operation, ..v1::CallRequest::default() });
    request.metadata_mut().insert("traceparent", traceparent.parse().expect("it is ASCII"));
    let outcome = client.call(request).await.expect("it is answered").into_inner().outcome;
    matches!(outcome.and_then(|outcome| outcome.outcome), Some(v1::outcome::Outcome::Written(_)))
}

/// One trace shows the replica that was asked, the way to the leader, and each stage there.
#[tokio::test]
async fn a_call_through_a_follower_is_one_trace_up_to_its_application() {
    let (endpoint, mut received) = collector(0).await;
    let folder = tempfile::tempdir().expect("a folder");
    let servers = three(folder.path(), &endpoint).await;
    let mut all = Vec::new();
    // The leader may change at any time, so a call may fail, or go to the leader itself.
    for attempt in 1..=100_u128 {
        let follower = servers.iter().find(|server| server.status().leadership.role == "follower");
        let Some(follower) = follower else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let traceparent = format!("00-{attempt:032x}-00f067aa0ba902b7-01");
        if !create(follower, &format!("/d{attempt}"), &traceparent).await {
            continue;
        }
        let of_attempt = |spans: &[Span]| -> Vec<Span> {
            let is_ours = |span: &&Span| span.trace_id[..] == attempt.to_be_bytes();
            spans.iter().filter(is_ours).cloned().collect()
        };
        while of_attempt(&all).iter().all(|span: &Span| span.name != "apply")
            || named(&of_attempt(&all), "create_directory").is_none()
        {
            all.extend(spans(next(&mut received).await));
        }
        let ours = of_attempt(&all);
        // A call that met a change of the leader was forwarded more than once.
        if ours.iter().filter(|span| span.name == "forward").count() > 1 {
            continue;
        }
        let Some(forward) = named(&ours, "forward") else { continue };
        let call = named(&ours, "create_directory").expect("it was waited for");
        assert_eq!(&call.parent_span_id[..], &0x00f0_67aa_0ba9_02b7_u64.to_be_bytes()[..]);
        assert_eq!(forward.parent_span_id, call.span_id);
        for stage in ["queue", "commit", "apply"] {
            let stage = named(&ours, stage).unwrap_or_else(|| panic!("{stage} is missing: {ours:?}"));
            assert_eq!(stage.parent_span_id, forward.span_id);
        }
        for server in servers {
            server.stop().await;
        }
        return;
    }
    panic!("no call went through a follower");
}
