//! Separates the calls of gRPC, those of Bramah and those of etcd, from all other requests.
//!
//! A web browser sends a request with a plain media type, such as `text/plain`, to any address that a page names, and
//! asks nobody whether the page may do that. The services for gRPC do not look at the media type. So any page could
//! change the data of a replica on the same machine, if they got its requests.

use std::convert::Infallible;
use std::sync::Arc;

use bramah_etcd::Method;
use bramah_wire::transport::Caller;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use tonic::service::Routes;
use tower::{Service, ServiceExt};

use crate::etcd::{self, Etcd};
use crate::http::{Response, Router, is_grpc};

/// What the port for clients serves.
pub(super) struct Services {
    grpc: Routes,
    etcd: Arc<Etcd>,
    others: Router,
}

impl Services {
    /// `grpc` gets only calls of gRPC, and `router` everything else, also calls of unknown services.
    pub(super) fn new(grpc: Routes, etcd: Arc<Etcd>, router: Router) -> Services {
        let grpc = grpc.into_axum_router().fallback_service(router.clone());
        Services { grpc: Routes::from(grpc).prepare(), etcd, others: router }
    }

    pub(super) fn call(
        &self,
        mut request: http::Request<Incoming>,
        caller: Caller,
    ) -> BoxFuture<'static, Result<Response, Infallible>> {
        let is_grpc = is_grpc(request.version(), request.headers());
        if is_grpc && let Some(method) = Method::at(request.uri().path()) {
            return Box::pin(etcd::grpc::serve(Arc::clone(&self.etcd), method, request, caller).map(Ok));
        }
        request.extensions_mut().insert(caller);
        if is_grpc { Box::pin(self.grpc.clone().oneshot(request)) } else { self.others.clone().call(request) }
    }
}
