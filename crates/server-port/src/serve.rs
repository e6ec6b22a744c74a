//! Accepts the connections of clients.

use std::net::IpAddr;
use std::sync::Arc;

use bramah_server_front::calls::Front;
use bramah_server_front::connection::{Connection, Entrance};
use bramah_server_front::protocol::Protocol;
use bramah_server_front::reports::metrics::Traffic;
use bramah_wire::transport::{self, Listener};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::transport::server::Connected;

use crate::connection::ClientConnection;
use crate::places::{Places, beside_others};
use crate::protocols::Protocols;
use crate::services::Services;

/// About how much memory an HTTP/1.1 connection takes while its request waits.
const HTTP1_BYTES: usize = 32 << 10;

/// A listening port, and what it leads to.
#[allow(clippy::exhaustive_structs, reason = "the crate is unstable")]
pub struct Door {
    /// Which port it is.
    pub entrance: Entrance,
    /// It has done the handshake of TLS, if there is one.
    pub listener: Box<dyn Listener>,
    /// The first one that recognises a request gets it.
    pub protocols: Vec<Arc<dyn Protocol>>,
}

/// What all ports for clients share.
pub struct Ports {
    front: Arc<Front>,
    max_connections: usize,
    trusted_proxies: Vec<IpAddr>,
    places: Places,
    traffic: Arc<Traffic>,
}

impl Ports {
    /// `max_connections` applies to all ports together, except Consul's.
    pub fn new(front: Arc<Front>, max_connections: usize, trusted_proxies: Vec<IpAddr>) -> Ports {
        let places = Places::of(max_connections);
        let traffic = Arc::default();
        Ports { front, max_connections, trusted_proxies, places, traffic }
    }

    /// The counts of connections and bytes.
    pub fn traffic(&self) -> Arc<Traffic> {
        Arc::clone(&self.traffic)
    }

    /// Returns a function that tells whether the places for HTTP/1.1 connections are running out.
    pub fn crowding(&self) -> Box<dyn Fn() -> bool + Send + Sync> {
        let places = self.places.clone();
        Box::new(move || places.are_crowded())
    }

    /// Serves clients until `stopping` completes. Then sets `stop`, which is [`Front::stop`], and waits until the calls
    /// under way are answered.
    pub fn serve(
        self,
        doors: Vec<Door>,
        stopping: BoxFuture<'static, ()>,
        stop: watch::Sender<bool>,
    ) -> BoxFuture<'static, ()> {
        let Ports { front, max_connections, trusted_proxies, places, traffic } = self;
        let accept = |Door { entrance, listener, protocols }| {
            // Each blocking query of Consul holds a connection, so that port has places of its own.
            let (places, most) = match entrance {
                Entrance::Clients | Entrance::Etcd => (places.clone(), max_connections),
                Entrance::Consul => {
                    let (budget, ..) = front.admission.memory.figures();
                    let most = beside_others(budget / HTTP1_BYTES, max_connections);
                    (Places::for_http1(most), most)
                }
            };
            let front = Arc::clone(&front);
            let trusted_proxies = trusted_proxies.clone();
            let protocols = Protocols::new(Services { front, protocols, trusted_proxies }, entrance);
            let incoming = transport::incoming_callers(listener, Places::to_accept(most));
            incoming.map(move |accepted| (accepted, entrance, Arc::clone(&protocols), places.clone())).boxed()
        };
        let incoming = stream::select_all(doors.into_iter().map(accept));
        Box::pin(async move {
            let mut incoming = incoming.take_until(stopping);
            let mut connections = JoinSet::new();
            while let Some((accepted, entrance, protocols, places)) = incoming.next().await {
                let Ok(stream) = accepted else { continue };
                let caller = stream.connect_info();
                let certified = front.authenticator.certified(caller.certificate.as_deref());
                let memory = front.admission.memory.share();
                let client = Connection { remote: caller.remote, certified, memory, entrance };
                let stream = ClientConnection::new(stream, places, Arc::clone(&traffic));
                connections.spawn(protocols.serve(stream, client));
                while connections.try_join_next().is_some() {}
            }
            drop(incoming);
            // Otherwise open streams would keep the server running.
            stop.send_replace(true);
            while connections.join_next().await.is_some() {}
        })
    }
}
