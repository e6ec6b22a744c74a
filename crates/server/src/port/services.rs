//! Separates the calls of gRPC from all other requests.
//!
//! A web browser sends a request with a plain media type, such as `text/plain`, to any address that a page names, and
//! asks nobody whether the page may do that. The services for gRPC do not look at the media type. So any page could
//! change the data of a replica on the same machine, if they got its requests.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Either};
use tonic::body::Body;
use tonic::service::Routes;
use tower::Service;

use crate::http::{Response, Router, is_grpc};

/// What the port for clients serves.
#[derive(Clone)]
pub(crate) struct Services {
    grpc: Routes,
    others: Router,
}

impl Services {
    /// `grpc` gets only calls of gRPC, and `router` everything else, also calls of unknown services.
    pub(crate) fn new(grpc: Routes, router: Router) -> Services {
        let grpc = grpc.into_axum_router().fallback_service(router.clone());
        Services { grpc: Routes::from(grpc).prepare(), others: router }
    }
}

impl Service<http::Request<Body>> for Services {
    type Response = Response;
    type Error = Infallible;
    type Future = Either<
        <Routes as Service<http::Request<Body>>>::Future,
        BoxFuture<'static, Result<Response, Infallible>>,
    >;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<http::Request<Body>>::poll_ready(&mut self.grpc, context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match is_grpc(request.version(), request.headers()) {
            true => Either::Left(self.grpc.call(request)),
            false => Either::Right(self.others.call(request)),
        }
    }
}
