//! Notifies the service manager that started this process (sd_notify(3)).

use std::ffi::OsStr;
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;

use crate::output::Failure;

/// Log filters and programs that read the log know this name.
const LOG_TARGET: &str = "bramah::command::service_manager";

/// Sends a state, such as `READY=1`, if the service manager wants it.
pub(crate) fn tell(state: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(&socket, state) {
        tracing::warn!(target: LOG_TARGET, %error, state, "cannot notify the service manager");
    }
}

fn send(socket: &OsStr, state: &str) -> std::io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => crate::platform::named_socket(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}

/// The sockets of a socket unit (`sd_listen_fds`). This clears their variables, so call it before other threads read any.
pub(crate) fn listening_sockets() -> Result<Vec<Arc<TcpListener>>, Failure> {
    let mut passed = listenfd::ListenFd::from_env();
    let sockets = (0..passed.len()).filter_map(|index| passed.take_tcp_listener(index).transpose());
    let unusable = |error| Failure::usage(format!("only TCP sockets can be passed to a proxy: {error}"));
    sockets.map(|socket| socket.map(Into::into).map_err(unusable)).collect()
}
