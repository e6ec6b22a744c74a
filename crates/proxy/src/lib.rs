//! The proxy: forwards requests to the instances of a service. It supports HTTP/1.1, HTTP/2, gRPC, upgrades such as
//! WebSocket, plain TCP, UDP, and TLS to clients and to instances.
//!
//! A [`tokio::sync::watch`] channel of [`Upstreams`] tells the proxy which instances there are. A new
//! instance gets requests immediately, and an instance that leaves the list finishes its requests in flight.
//! [`Followed`] builds the list from the registry of a cell. A [`Source`] also follows route tables and elections.
//!
//! ```
//! use std::sync::Arc;
//! use bramah_proxy::{Proxy, Settings, Upstreams};
//!
//! # async fn example() -> Result<(), bramah_proxy::StartError> {
//! let addresses = ["127.0.0.1:8081", "127.0.0.1:8082"].map(|address| address.parse().expect("an address"));
//! let (_sender, upstreams) = tokio::sync::watch::channel(Arc::new(Upstreams::fixed(addresses)));
//! let proxy = Proxy::start(Settings::default(), upstreams).await?;
//! println!("listening on {}", proxy.address());
//! proxy.stop(std::time::Duration::from_secs(30)).await;
//! # Ok(())
//! # }
//! ```
//!
//! # The path of a request
//!
//! Each worker is a thread with its own runtime, its own listener on the shared port, and its own connections
//! to each instance. Workers share only counters, limits and the list of instances (`shared`,
//! `upstream::directory`). On a worker:
//!
//! 1. `acceptor` accepts the connection, unless there are too many.
//! 2. `request::connection` detects which protocol the client speaks. `message::framing` validates HTTP/1
//!    before hyper parses it, and refuses input that another parser could read differently.
//!    `downstream::connection_state` records I/O activity, and a connection that exceeds a timeout is closed.
//! 3. `request::exchange` checks the head, and asks the `router` for its route. `request::admission` decides whether the
//!    client may use that. Then the exchange removes hop-by-hop headers, adds the forwarding headers, and counts the request.
//! 4. `request::forward` lets `upstream::directory` pick an instance, and sends the request through that
//!    instance's `upstream::endpoint`. HTTP/1.1 uses `upstream::http1`. HTTP/2 uses hyper, on connections
//!    from `upstream::http2`. After a failure, the proxy tries another instance if a retry is safe and the
//!    budget allows it.
//! 5. The bodies are streamed. `upstream::request_body` buffers the start of the request body for a retry.
//!    `request::response_body` tells the balancer how the call ended. If the instance aborts its response,
//!    the proxy aborts the response to the client too.
//!
//! # Certificates
//!
//! `certificates` chooses among those from files and those in the `store`, which is a directory in the cell. The proxy that
//! holds the lock of that directory orders them (`acme`), and every proxy answers the challenges that it finds there.
//!
//! `docs/proxy.md` is the guide for operators.

// Each module uses only modules above it. `cargo xtask tidy` checks this.
mod settings;
mod options;
mod time;
mod executor;
mod metrics;
mod failure_log;
mod access_log;
mod leadership;
mod private_file;
mod passwords;
mod stage;
mod stream;
mod certificates;
mod store;
mod tls;
mod message;
mod downstream;
mod shared;
mod worker;
mod upstream;
mod routing;
mod request;
mod udp;
mod acceptor;
mod admin;
mod registry;
mod acme;
mod source;
mod proxy;
#[doc(hidden)]
pub mod internal;

pub use acme::Acme;
pub use bramah_balance::Instance;
pub use bramah_routes as routes;
pub use ipnet::IpNet;
pub use metrics::{CertificateFigures, Figures, InstanceFigures, RouteFigures};
pub use options::{Listener, Options, ProxyProtocol};
pub use proxy::{Proxy, StartError, Stopped};
pub use registry::{Chosen, Followed, NameError};
pub use settings::{
    HashBy, Limits, Mode, PolicyKind, Retries, Settings, Times, TlsSettings, UpstreamHttp,
    UpstreamTlsSettings,
};
pub use source::{Source, SourceError, SourceOptions, Wanted};
pub use store::StoreKey;
pub use tls::TlsError;
pub use upstream::directory::{Upstream, Upstreams};
