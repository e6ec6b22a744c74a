//! Mirrors as the rest of a replica sees them.

use std::sync::Arc;

use bramah_server_front::calls::Front;
use bramah_server_front::connection::Connection;
use bramah_server_front::dialer::Dialer;
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::mirrors::MirrorReader;
use bramah_server_front::protocol::{Flow, Protocol, Response, is_grpc};
use bramah_wire::mirrors::mirrors_server::MirrorsServer;
use bramah_wire::mirrors::{MirrorList, MirrorStatus, Scope};
use bramah_wire::v1::Failure;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::Request;
use http::request::Parts;
use tokio::time::Instant;
use tonic::body::Body;
use tower::ServiceExt;

use crate::Mirrors;
use crate::service::MirrorService;

const SERVICE: &str = "/bramah.mirrors.v1.Mirrors/";

/// Serves mirrors by gRPC, and shows them to the HTTP API.
pub struct MirrorFront {
    mirrors: Arc<Mirrors>,
    server: MirrorsServer<MirrorService>,
}

impl MirrorFront {
    /// Starts the task that keeps this cell's mirrors current while this replica leads. It ends with this runtime.
    pub fn start(front: &Arc<Front>, dialer: Dialer) -> MirrorFront {
        let mirrors = Arc::new(Mirrors::new(Arc::clone(front), dialer));
        tokio::spawn(front.cell.supervise("mirrors", Arc::clone(&mirrors).follow_all()));
        MirrorFront { server: MirrorService::server(Arc::clone(&mirrors)), mirrors }
    }
}

impl Protocol for MirrorFront {
    fn recognise(&self, head: &Parts) -> Option<Flow> {
        let method = head.uri.path().strip_prefix(SERVICE).filter(|_| is_grpc(head))?;
        Some(Flow { is_stream: method == "Follow", gives_way: false })
    }

    fn serve(&self, mut request: Request<Body>, connection: Connection) -> BoxFuture<'static, Response> {
        request.extensions_mut().insert(connection);
        Box::pin(self.server.clone().oneshot(request).map(|Ok(response)| response))
    }
}

impl MirrorReader for MirrorFront {
    fn list<'a>(
        &'a self,
        caller: &'a Identity,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<MirrorList, Failure>> {
        Box::pin(self.mirrors.list_mirrors(caller, "", deadline))
    }

    fn wait<'a>(
        &'a self,
        caller: &'a Identity,
        within: Scope,
        revision: u64,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<MirrorStatus, Failure>> {
        Box::pin(self.mirrors.wait_for_mirror(caller, Some(within), revision, deadline))
    }
}
