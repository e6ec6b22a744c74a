//! The front end as the port sees it.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;

use bramah_server_front::calls::Front;
use bramah_server_front::connection::Connection;
use bramah_server_front::protocol::{Flow, Protocol, Response, is_grpc};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::Request;
use http::request::Parts;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tower::{ServiceExt, service_fn};

use crate::service::routes;

const SESSION: &str = "/bramah.v1.Bramah/Session";

/// Answers every call of gRPC, so it comes after the other protocols that use gRPC.
pub struct Grpc(Routes);

impl Grpc {
    /// Starts the tasks of the front end on this runtime, with which they end.
    pub fn start(front: &Arc<Front>) -> Grpc {
        let unknown = service_fn(|request: Request<_>| {
            let why =
                format!("this version of the replica does not know the method {}", request.uri().path());
            ready(Ok::<Response, Infallible>(Status::unimplemented(why).into_http()))
        });
        Grpc(Routes::from(routes(front).into_axum_router().fallback_service(unknown)).prepare())
    }
}

impl Protocol for Grpc {
    fn recognise(&self, head: &Parts) -> Option<Flow> {
        // Listings pause for each page by themselves, and session streams carry the answers to writes.
        is_grpc(head).then(|| Flow { is_stream: head.uri.path() == SESSION, gives_way: false })
    }

    fn serve(&self, mut request: Request<Body>, connection: Connection) -> BoxFuture<'static, Response> {
        request.extensions_mut().insert(connection);
        Box::pin(self.0.clone().oneshot(request).map(|Ok(response)| response))
    }
}
