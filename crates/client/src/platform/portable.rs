//! The monotonic clock and TCP keep-alives, for macOS and Windows.

use std::time::Duration;

/// The time since some fixed moment. On macOS this clock goes on while the machine sleeps, and that of `Instant` does not.
#[cfg(unix)]
pub fn uptime() -> Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::Monotonic).try_into().unwrap_or(Duration::MAX)
}

/// The time since the first call. Rust does not promise that it goes on while the machine sleeps.
#[cfg(not(unix))]
pub fn uptime() -> Duration {
    static START: std::sync::LazyLock<std::time::Instant> = std::sync::LazyLock::new(std::time::Instant::now);
    START.elapsed()
}

/// Lets the kernel probe an idle connection, and close it when the peer has been silent for `limit`. While data is
/// unacknowledged, the system's own limit for retransmissions applies instead.
#[cfg(feature = "discovery")]
pub fn close_when_silent(
    stream: &tokio::net::TcpStream,
    probe_after: Duration,
    probe_again: Duration,
    limit: Duration,
) -> std::io::Result<()> {
    let probes = socket2::TcpKeepalive::new().with_time(probe_after).with_interval(probe_again);
    let retries = limit.saturating_sub(probe_after).div_duration_f64(probe_again).ceil() as u32;
    socket2::SockRef::from(stream).set_tcp_keepalive(&probes.with_retries(retries.max(1)))
}

#[cfg(all(test, feature = "discovery"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_probes_end_at_the_limit() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let seconds = Duration::from_secs;
        close_when_silent(&stream, seconds(20), seconds(5), seconds(30)).unwrap();
        assert_eq!(socket2::SockRef::from(&stream).tcp_keepalive_retries().unwrap(), 2);
    }
}
