//! Passes each request to its protocol, and charges it to the memory of its connection.

use std::convert::Infallible;
use std::future::ready;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;

use bramah_server_front::admission::{Brake, NoMemory};
use bramah_server_front::calls::Front;
use bramah_server_front::connection::{Connection, SessionBegan};
use bramah_server_front::expected_cell;
use bramah_server_front::protocol::{Flow, Protocol, Response, is_grpc};
use futures_util::future::BoxFuture;
use http::header::DATE;
use http::request::Parts;
use http::{HeaderMap, Request, StatusCode, Version};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tonic::body::Body;

use crate::http2::Unread;
use crate::metering::{MeteredRequest, MeteredResponse, Metering, Prefixes};

/// What the task of a call and its HTTP/2 stream take, besides the headers.
const CALL_BYTES: usize = 4 << 10;
const HEADER_BYTES: usize = 128;

/// What one port serves.
pub(crate) struct Services {
    pub(crate) front: Arc<Front>,
    pub(crate) protocols: Vec<Arc<dyn Protocol>>,
    pub(crate) trusted_proxies: Vec<IpAddr>,
}

impl Services {
    /// The future is boxed, because hyper copies it several times, and keeps its room for as long as the response lasts.
    pub(crate) fn call(
        &self,
        request: Request<Incoming>,
        mut connection: Connection,
        unread: &Arc<Unread>,
    ) -> BoxFuture<'static, Result<Response, Infallible>> {
        let (head, body) = request.into_parts();
        let recognised =
            self.protocols.iter().find_map(|it| it.recognise(&head).map(|flow| (Arc::clone(it), flow)));
        let Some((protocol, Flow { is_stream, gives_way })) = recognised else {
            let mut unknown = Response::default();
            *unknown.status_mut() = StatusCode::NOT_FOUND;
            return Box::pin(ready(Ok(unknown)));
        };
        if let Some(client) = self.forwarded_for(&head.headers, connection.remote.ip()) {
            connection.remote.set_ip(client);
        }
        let is_grpc = is_grpc(&head);
        let memory = connection.memory.clone();
        let lacks_date = !is_grpc && head.version == Version::HTTP_2;
        let brake =
            Brake::new(memory.clone(), gives_way.then(|| Arc::clone(&self.front.admission.congestion)));
        let mut call = if is_stream { memory.lasting_charge() } else { memory.empty_charge() };
        let charges = call.resize(CALL_BYTES + head_bytes(&head)).map(|()| {
            let body_charge = Arc::new(Mutex::new(memory.empty_charge()));
            let metering = match (is_stream, is_grpc) {
                (true, true) => Metering::Messages(memory.empty_charge(), Prefixes::default()),
                (_, false) => Metering::ByReader,
                (false, true) => Metering::Whole(Arc::clone(&body_charge)),
            };
            let body = Body::new(MeteredRequest { body, metering, unread: unread.open_body(is_stream) });
            (call, body_charge, self.route(&*protocol, Request::from_parts(head, body), connection, is_grpc))
        });
        Box::pin(async move {
            let Ok((mut call, _body_charge, answering)) = charges else {
                return Ok(protocol.no_memory(false));
            };
            let (mut head, body) = answering.await.into_parts();
            if lacks_date && let Ok(now) = httpdate::fmt_http_date(SystemTime::now()).try_into() {
                head.headers.insert(DATE, now);
            }
            if head.extensions.get::<SessionBegan>().is_some() {
                call.shrink(usize::MAX);
            }
            Ok(match MeteredResponse::new(body, brake, call).await {
                Ok(body) => Response::from_parts(head, Body::new(body)),
                Err(NoMemory) => protocol.no_memory(true),
            })
        })
    }

    fn route(
        &self,
        protocol: &dyn Protocol,
        request: Request<Body>,
        connection: Connection,
        is_grpc: bool,
    ) -> BoxFuture<'static, Response> {
        if is_grpc && let Err(refusal) = expected_cell::check(request.headers(), self.front.cell.name()) {
            return Box::pin(ready(refusal.into_http()));
        }
        protocol.serve(request, connection)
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

fn head_bytes(head: &Parts) -> usize {
    let headers = head.headers.iter().map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
    head.uri.path_and_query().map_or(0, |path| path.as_str().len()) + headers.sum::<usize>()
}
