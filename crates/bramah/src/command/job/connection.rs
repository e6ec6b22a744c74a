//! The connection between a process and a helper of its command: a socket with an abstract name,
//! because the command uses the standard streams.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener as Listener, UnixStream as Line};
use std::time::Duration;

use rustix::process::Pid;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

/// How long a helper may take to start.
const START: Duration = Duration::from_secs(60);

/// Waits for a helper to connect.
pub(super) struct HelperListener {
    pub(super) name: String,
    listener: UnixListener,
}

impl HelperListener {
    pub(super) fn begin() -> std::io::Result<Self> {
        let name = format!("bramah-{}-{:032x}", std::process::id(), rand::random::<u128>());
        let listener = Listener::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
        listener.set_nonblocking(true)?;
        Ok(Self { name, listener: UnixListener::from_std(listener)? })
    }

    /// Accepts the connection of this helper. Any process can connect, but the kernel reports which one
    /// it is.
    pub(super) async fn answer(self, helper: Pid) -> std::io::Result<UnixStream> {
        let called = async {
            loop {
                let (line, _) = self.listener.accept().await?;
                if line.peer_cred()?.pid() == Some(helper.as_raw_pid()) {
                    return Ok::<_, std::io::Error>(line);
                }
            }
        };
        timeout(START, called).await.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
    }
}

/// Connects to the waiting process.
pub(super) fn connect(name: &str) -> std::io::Result<UnixStream> {
    let line = Line::connect_addr(&SocketAddr::from_abstract_name(name)?)?;
    line.set_nonblocking(true)?;
    UnixStream::from_std(line)
}
