//! A network in memory, with addresses that listen and connections that tests can break.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bramah_client::transport::{Listener, Stream, Transport};
use futures_util::future::BoxFuture;
use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, copy_bidirectional, duplex, split,
};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

const BUFFER: usize = 256 << 10;

#[derive(Default)]
struct Host {
    arrivals: Option<mpsc::UnboundedSender<DuplexStream>>,
    connections: Vec<AbortHandle>,
    /// Attempts to connect neither succeed nor fail.
    hangs: bool,
    /// How long it takes to connect.
    connect_time: Duration,
    /// How many bytes a new connection carries in each direction in 10 ms; `None`: no limit.
    speed: Option<usize>,
    attempts: usize,
}

/// All hosts, by address.
#[derive(Clone, Default)]
pub(crate) struct Network(Arc<Mutex<HashMap<String, Host>>>);

impl Network {
    fn with<T>(&self, address: &str, change: impl FnOnce(&mut Host) -> T) -> T {
        change(self.0.lock().unwrap().entry(address.to_owned()).or_default())
    }

    /// Breaks all connections to `address`. New ones are accepted.
    pub(crate) fn cut(&self, address: &str) {
        self.with(address, |host| host.connections.drain(..).for_each(|connection| connection.abort()));
    }

    /// Breaks all connections to `address`, and refuses new ones.
    pub(crate) fn kill(&self, address: &str) {
        self.cut(address);
        self.with(address, |host| host.arrivals = None);
    }

    /// Makes attempts to connect to `address` hang.
    pub(crate) fn hang(&self, address: &str) {
        self.with(address, |host| host.hangs = true);
    }

    /// Makes connecting to `address` take this long.
    pub(crate) fn set_connect_time(&self, address: &str, connect_time: Duration) {
        self.with(address, |host| host.connect_time = connect_time);
    }

    /// Limits new connections to `address` to this many bytes per second.
    pub(crate) fn set_speed(&self, address: &str, bytes: usize) {
        self.with(address, |host| host.speed = Some(bytes / 100));
    }

    /// How often clients have tried to connect to `address`.
    pub(crate) fn attempts(&self, address: &str) -> usize {
        self.with(address, |host| host.attempts)
    }

    fn open(&self, address: &str) -> Option<io::Result<DuplexStream>> {
        self.with(address, |host| {
            host.attempts += 1;
            if host.hangs {
                return None;
            }
            let (near, mut near_end) = duplex(BUFFER);
            let (far, mut far_end) = duplex(BUFFER);
            let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
            let arrivals = host.arrivals.as_ref();
            if arrivals.is_none_or(|arrivals| arrivals.send(far).is_err()) {
                return Some(Err(refused()));
            }
            let speed = host.speed;
            let connection = tokio::spawn(async move {
                let Some(speed) = speed else {
                    return drop(copy_bidirectional(&mut near_end, &mut far_end).await);
                };
                let (near, far) = (split(near_end), split(far_end));
                let _ = tokio::try_join!(trickle(near.0, far.1, speed), trickle(far.0, near.1, speed));
            });
            host.connections.push(connection.abort_handle());
            Some(Ok(near))
        })
    }
}

async fn trickle(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    step: usize,
) -> io::Result<()> {
    let mut buffer = vec![0; step];
    while let length @ 1.. = from.read(&mut buffer).await? {
        tokio::time::sleep(Duration::from_millis(10)).await;
        to.write_all(&buffer[..length]).await?;
    }
    to.shutdown().await
}

impl Transport for Network {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let connect_time = self.with(address, |host| host.connect_time);
        match self.open(address) {
            Some(opened) => Box::pin(async move {
                tokio::time::sleep(connect_time).await;
                opened.map(|stream| Box::new(stream) as Box<dyn Stream>)
            }),
            None => Box::pin(std::future::pending()),
        }
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let (sender, arrivals) = mpsc::unbounded_channel();
        self.with(address, |host| host.arrivals = Some(sender));
        Box::pin(async { Ok(Box::new(Arrivals(arrivals)) as Box<dyn Listener>) })
    }
}

struct Arrivals(mpsc::UnboundedReceiver<DuplexStream>);

impl Listener for Arrivals {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(async {
            match self.0.recv().await {
                Some(stream) => Ok((Box::new(stream) as Box<dyn Stream>, ([127, 0, 0, 1], 1).into())),
                None => std::future::pending().await,
            }
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 1).into())
    }
}
