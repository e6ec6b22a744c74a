//! The boot clock and the TCP user timeout of Linux.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The time since the machine started. Unlike an `Instant`, it goes on while the machine is suspended.
pub fn uptime() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().unwrap_or(Duration::MAX)
}

/// Lets the kernel probe an idle connection, and close any on which the peer has been silent for `limit`.
#[cfg(feature = "discovery")]
pub fn close_when_silent(
    stream: &tokio::net::TcpStream,
    probe_after: Duration,
    probe_again: Duration,
    limit: Duration,
) -> std::io::Result<()> {
    let probes = socket2::TcpKeepalive::new().with_time(probe_after).with_interval(probe_again);
    let socket = socket2::SockRef::from(stream);
    socket.set_tcp_keepalive(&probes)?;
    socket.set_tcp_user_timeout(Some(limit))
}
