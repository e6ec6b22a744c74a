//! Tells the other members why a replica that has its peer port open takes no part in consensus.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};

use bramah_wire::v1::peer_server::SERVICE_NAME;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;

/// Refuses every call of the peer service with this reason.
#[derive(Clone, Copy)]
pub(super) struct Excuse(pub(super) &'static str);

impl NamedService for Excuse {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<http::Request<Body>> for Excuse {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Request<Body>) -> Self::Future {
        ready(Ok(Status::aborted(self.0).into_http()))
    }
}
