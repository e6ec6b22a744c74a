//! The front end as the port and the gateway see it.

use std::sync::Arc;

use bramah_etcd::{Method, Status};
use bramah_machine::keyspace::Token;
use bramah_server_front::connection::Connection;
use bramah_server_front::etcd::{EtcdService, Messages, flow};
use bramah_server_front::protocol::{Flow, Protocol, Response, is_grpc};
use bramah_server_front::reports::metrics::EtcdCalls;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use http::request::Parts;
use http::{HeaderMap, Request};
use tonic::body::Body;

use crate::entry::grpc;
use crate::messages::exchange::{Answer, Requests};
use crate::service::Etcd;

/// The front end for etcd, as the rest of a replica uses it.
pub struct EtcdFront(pub(crate) Arc<Etcd>);

impl Protocol for EtcdFront {
    fn recognise(&self, head: &Parts) -> Option<Flow> {
        Method::at(head.uri.path()).filter(|_| is_grpc(head)).map(flow)
    }

    fn serve(&self, request: Request<Body>, connection: Connection) -> BoxFuture<'static, Response> {
        let method = Method::at(request.uri().path()).expect("the request was recognised");
        grpc::serve(Arc::clone(&self.0), method, request, connection)
    }
}

impl EtcdService for EtcdFront {
    fn answer<'a>(
        &'a self,
        method: Method,
        headers: &'a HeaderMap,
        connection: &'a Connection,
        requests: Messages,
    ) -> BoxFuture<'a, Result<Messages, Status>> {
        Box::pin(async move {
            Ok(match self.0.call(method, headers, connection, Requests::Translated(requests)).await? {
                Answer::One(response) => stream::iter([Ok(response)]).boxed(),
                Answer::Pieces(pieces) => pieces,
            })
        })
    }

    fn health<'a>(&'a self, serializable: bool, excluded: &'a [&str]) -> BoxFuture<'a, Option<String>> {
        Box::pin(self.0.illness(serializable, excluded))
    }

    fn verify<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Token, Status>> {
        Box::pin(self.0.verify(token))
    }

    fn max_request_bytes(&self) -> usize {
        self.0.options.max_request_bytes
    }

    fn counts(&self) -> &EtcdCalls {
        &self.0.counts
    }

    fn watch_count(&self) -> usize {
        self.0.hub.count()
    }

    fn failed_proposals(&self) -> u64 {
        self.0.writer.failures()
    }
}
