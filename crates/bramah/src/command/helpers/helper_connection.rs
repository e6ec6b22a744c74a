//! The connection between a process and a helper of its command: a socket with a random name,
//! because the command uses the standard streams.

use std::os::unix::net::{UnixListener as Listener, UnixStream as Line};
use std::time::Duration;

use rustix::process::Pid;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

use crate::platform::named_socket;

/// How long a helper may take to start.
const START: Duration = Duration::from_secs(60);

/// Waits for a helper to connect.
pub(crate) struct HelperListener {
    pub(crate) name: String,
    listener: UnixListener,
}

impl HelperListener {
    pub(crate) fn begin() -> std::io::Result<Self> {
        let name = format!("bramah-{}-{:032x}", std::process::id(), rand::random::<u128>());
        let listener = Listener::bind_addr(&named_socket(name.as_bytes())?)?;
        listener.set_nonblocking(true)?;
        Ok(Self { name, listener: UnixListener::from_std(listener)? })
    }

    /// Accepts the connection of this helper. Any process can connect, but the kernel reports which one
    /// it is.
    pub(crate) async fn answer(self, helper: Pid) -> std::io::Result<UnixStream> {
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

impl Drop for HelperListener {
    fn drop(&mut self) {
        remove_file(&self.name);
    }
}

/// Removes the file of a socket, on a system where it has one. Both sides do this, because either may be killed.
fn remove_file(name: &str) {
    if let Ok(address) = named_socket(name.as_bytes())
        && let Some(file) = address.as_pathname()
    {
        let _ = std::fs::remove_file(file);
    }
}

/// Connects to the waiting process, for a helper without a runtime.
pub(crate) fn connect_blocking(name: &str) -> std::io::Result<Line> {
    let line = Line::connect_addr(&named_socket(name.as_bytes())?)?;
    remove_file(name);
    Ok(line)
}

/// Connects to the waiting process.
pub(crate) fn connect(name: &str) -> std::io::Result<UnixStream> {
    let line = connect_blocking(name)?;
    line.set_nonblocking(true)?;
    UnixStream::from_std(line)
}
