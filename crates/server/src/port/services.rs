//! Separates the calls of gRPC, those of Bramah and those of etcd, from all other requests.
//!
//! A web browser sends a request with a plain media type, such as `text/plain`, to any address that a page names, and
//! asks nobody whether the page may do that. The services for gRPC do not look at the media type. So any page could
//! change the data of a replica on the same machine, if they got its requests.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use bramah_etcd::Method;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{HeaderMap, Request};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tower::{Service, ServiceExt};

use super::http2::Unread;
use super::metering::{MeteredRequest, MeteredResponse, Metering, Prefixes, exhausted};
use crate::admission::{Brake, NoMemory};
use crate::etcd::{self, Etcd};
use crate::front::connection::{Connection, SessionBegan};
use crate::front::expected_cell;
use crate::http::{Response, Router, is_grpc, no_memory};

/// What the task of a call and its HTTP/2 stream take, besides the headers.
const CALL_BYTES: usize = 4 << 10;
const HEADER_BYTES: usize = 128;

const SESSION: &str = "/bramah.v1.Bramah/Session";
const MIRROR: &str = "/bramah.mirrors.v1.Mirrors/Follow";

/// What the port for clients serves.
pub(super) struct Services {
    grpc: Routes,
    pub(super) etcd: Arc<Etcd>,
    others: Router,
    trusted_proxies: Vec<IpAddr>,
}

impl Services {
    /// `grpc` gets only calls of gRPC, and `router` everything else, also calls of unknown services.
    pub(super) fn new(
        grpc: Routes,
        etcd: Arc<Etcd>,
        router: Router,
        trusted_proxies: Vec<IpAddr>,
    ) -> Services {
        let grpc = grpc.into_axum_router().fallback_service(router.clone());
        Services { grpc: Routes::from(grpc).prepare(), etcd, others: router, trusted_proxies }
    }

    pub(super) fn call(
        &self,
        request: Request<Incoming>,
        mut connection: Connection,
        unread: &Arc<Unread>,
    ) -> impl Future<Output = Result<Response, Infallible>> + use<> {
        if let Some(client) = self.forwarded_for(request.headers(), connection.remote.ip()) {
            connection.remote.set_ip(client);
        }
        let is_grpc = is_grpc(request.version(), request.headers());
        let path = request.uri().path();
        let method = if is_grpc { Method::at(path) } else { Method::in_gateway(path) };
        let is_stream = (is_grpc && matches!(path, SESSION | MIRROR))
            || matches!(method, Some(Method::Watch | Method::LeaseKeepAlive));
        let memory = connection.memory.clone();
        // Bramah's own listings pause for each page, and its session streams carry the answers to writes.
        let brake =
            Brake::new(memory.clone(), method.map(|_| Arc::clone(&self.etcd.front.admission.congestion)));
        let mut call = if is_stream { memory.lasting_charge() } else { memory.empty_charge() };
        let charges = call.resize(CALL_BYTES + head_bytes(&request)).map(|()| {
            let body = Arc::new(Mutex::new(memory.empty_charge()));
            let metering = match (is_stream, is_grpc) {
                (true, true) => Metering::Messages(memory.empty_charge(), Prefixes::default()),
                (_, false) => Metering::ByReader,
                (false, true) => Metering::Whole(Arc::clone(&body)),
            };
            let request = request.map(|body| {
                Body::new(MeteredRequest { body, metering, unread: unread.open_body(is_stream) })
            });
            (call, body, self.route(request, connection, is_grpc, method))
        });
        async move {
            let Ok((mut call, _body, answering)) = charges else { return Ok(refusal(is_grpc, false)) };
            let (head, body) = answering.await?.into_parts();
            if head.extensions.get::<SessionBegan>().is_some() {
                call.shrink(usize::MAX);
            }
            Ok(match MeteredResponse::new(body, brake, call).await {
                Ok(body) => Response::from_parts(head, Body::new(body)),
                Err(NoMemory) => refusal(is_grpc, true),
            })
        }
    }

    fn route(
        &self,
        mut request: Request<Body>,
        connection: Connection,
        is_grpc: bool,
        method: Option<Method>,
    ) -> BoxFuture<'static, Result<Response, Infallible>> {
        if is_grpc && let Err(refusal) = expected_cell::check(request.headers(), self.etcd.front.cell.name())
        {
            return Box::pin(std::future::ready(Ok(refusal.into_http())));
        }
        if let Some(method) = method.filter(|_| is_grpc) {
            return Box::pin(etcd::grpc::serve(Arc::clone(&self.etcd), method, request, connection).map(Ok));
        }
        request.extensions_mut().insert(connection);
        if is_grpc { Box::pin(self.grpc.clone().oneshot(request)) } else { self.others.clone().call(request) }
    }

    /// The last address that is not a trusted proxy. Clients can forge those before it.
    fn forwarded_for(&self, headers: &HeaderMap, remote: IpAddr) -> Option<IpAddr> {
        let is_trusted = |address: &IpAddr| self.trusted_proxies.contains(&address.to_canonical());
        Some(remote).filter(is_trusted)?;
        let lists = headers.get_all("x-forwarded-for").iter().rev();
        let hops = lists.flat_map(|list| list.to_str().unwrap_or_default().rsplit(','));
        hops.map_while(|hop| hop.trim().parse().ok()).find(|hop| !is_trusted(hop))
    }
}

fn head_bytes<B>(request: &Request<B>) -> usize {
    let headers =
        request.headers().iter().map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
    request.uri().path_and_query().map_or(0, |path| path.as_str().len()) + headers.sum::<usize>()
}

/// The answer to a call for which, or for whose response, the connection has no memory.
fn refusal(is_grpc: bool, was_done: bool) -> Response {
    match (is_grpc, was_done) {
        (false, _) => no_memory(was_done),
        (true, false) => exhausted(NoMemory).into_http(),
        (true, true) => {
            Status::resource_exhausted(format!("the request was executed, but {NoMemory}")).into_http()
        }
    }
}
