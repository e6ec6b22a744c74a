//! The proxy's own HTTP endpoint: figures for Prometheus or as JSON, and whether the proxy accepts requests.

use std::convert::Infallible;
use std::net::TcpListener as StdListener;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bramah_metrics::MetricsText;
use http::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::acceptor;
use crate::metrics::Figures;
use crate::request::error_response::text_response as text;
use crate::request::response_body::ResponseBody;
use crate::routing::catalog::Condition;
use crate::routing::router::Router;
use crate::shared::Shared;
use crate::stage::{Stage, reached};

/// Few clients use this endpoint.
const CONNECTIONS: usize = 64;
const HEAD_WITHIN: Duration = Duration::from_secs(10);
/// A connection is closed after this long. A client may then open another.
const CONNECTION_LASTS: Duration = Duration::from_secs(300);

/// What the endpoint reports on.
#[derive(Clone, Debug)]
pub(crate) struct Observed {
    pub(crate) shared: Arc<Shared>,
    pub(crate) router: Arc<Router>,
    pub(crate) condition: Arc<Condition>,
}

/// The metrics of a proxy.
pub(crate) fn figures(Observed { shared, router, condition }: &Observed) -> Figures {
    let mut figures = Figures {
        connections_now: shared.connections.load(Relaxed) as u64,
        requests_now: shared.requests.load(Relaxed) as u64,
        ejections: router.past_ejections(),
        routes: router.figures(),
        stale_seconds: condition.stale_seconds(),
        table_invalid: condition.is_table_invalid.load(Relaxed),
        state_failing: condition.is_state_failing.load(Relaxed),
        tls_failing: shared.tls.is_failing(),
        access_log_lost: shared.access_log.as_ref().map_or(0, |log| log.lost()),
        ..Figures::default()
    };
    figures.certificates = shared.tls.certificates.figures();
    if let Some(store) = &shared.store {
        figures.state_failing |= store.is_state_failing.load(Relaxed);
        figures.tls_failing |=
            store.has_foreign_certificate.load(Relaxed) || store.has_foreign_account.load(Relaxed);
        figures.certificates_missing = store.missing.load(Relaxed);
    }
    router.for_each_directory(|directory| {
        figures.ejections += directory.ejections();
        figures.panics |= directory.panics();
        figures.instances.extend(directory.figures());
    });
    figures.instances.sort_by(|one, other| one.backend.cmp(&other.backend));
    shared.counts.iter().for_each(|counts| figures.add(counts));
    figures
}

/// Answers until the proxy has stopped. If a successor listens on the address too, a stopping proxy leaves it to that one.
pub(crate) async fn serve(observed: Observed, listener: StdListener) {
    let address = listener.local_addr();
    serve_until(&observed, listener, Stage::Draining).await;
    if let Some(listener) =
        address.ok().filter(|it| !acceptor::is_taken(*it)).and_then(|it| acceptor::listen(it).ok())
    {
        serve_until(&observed, listener, Stage::Stopped).await;
    }
}

async fn serve_until(observed: &Observed, listener: StdListener, end: Stage) {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "the metrics cannot be served"),
    };
    let mut stage = observed.shared.stage.subscribe();
    let room = Arc::new(Semaphore::new(CONNECTIONS));
    loop {
        let accepted = tokio::select! {
            biased;
            accepted = listener.accept() => accepted,
            () = reached(&mut stage, end) => return,
        };
        let Ok((tcp, _)) = accepted else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let Ok(permit) = Arc::clone(&room).try_acquire_owned() else { continue };
        let observed = observed.clone();
        let mut stage = observed.shared.stage.subscribe();
        tokio::spawn(async move {
            let service = service_fn(move |request| {
                let response = answer(&observed, &request);
                async move { Ok::<_, Infallible>(response) }
            });
            let mut http = http1::Builder::new();
            http.timer(TokioTimer::new()).header_read_timeout(HEAD_WITHIN).max_buf_size(16 * 1024);
            let connection = http.serve_connection(TokioIo::new(tcp), service);
            tokio::select! {
                _ = timeout(CONNECTION_LASTS, connection) => {}
                () = reached(&mut stage, Stage::Stopped) => {}
            }
            drop(permit);
        });
    }
}

fn answer(observed: &Observed, request: &Request<Incoming>) -> Response<ResponseBody> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "this port supports only GET and HEAD\n");
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    match request.uri().path() {
        "/metrics" => {
            let mut response = text(StatusCode::OK, figures(observed).prometheus());
            let kind = HeaderValue::from_static(MetricsText::CONTENT_TYPE);
            response.headers_mut().insert(CONTENT_TYPE, kind);
            response
        }
        "/figures" => match serde_json::to_string(&figures(observed)) {
            Ok(json) => {
                let mut response = text(StatusCode::OK, json + "\n");
                let kind = HeaderValue::from_static("application/json");
                response.headers_mut().insert(CONTENT_TYPE, kind);
                response
            }
            Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
        },
        "/ready" if observed.shared.stage() > Stage::Serving => {
            text(StatusCode::SERVICE_UNAVAILABLE, "stopping\n")
        }
        "/ready" if observed.router.is_useful() => text(StatusCode::OK, "ready\n"),
        "/ready" => text(StatusCode::SERVICE_UNAVAILABLE, "there is no instance\n"),
        _ => text(StatusCode::NOT_FOUND, "this port serves /metrics, /figures (JSON) and /ready\n"),
    }
}
