//! Connects to a host with several addresses, of which some may be silent (RFC 8305).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// How long an attempt runs alone before the next address is tried as well (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to the first address of `host:port` that answers.
pub(super) async fn connect(address: &str) -> io::Result<TcpStream> {
    match address.parse::<SocketAddr>() {
        Ok(literal) => TcpStream::connect(literal).await,
        Err(_) => Box::pin(async { connect_to_any(resolve(address).await?).await }).await,
    }
}

async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let connected = first_success(addresses.into_iter().map(TcpStream::connect), ATTEMPT_DELAY).await;
    connected.unwrap_or_else(|| Err(io::Error::new(io::ErrorKind::InvalidInput, "the host has no address")))
}

/// The addresses of `host:port`, in the order in which to try them.
pub(super) async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(interleave(lookup_host(address).await?.collect()))
}

/// Alternates between IPv6 and IPv4, and otherwise keeps the order of the resolver (RFC 8305, section 4).
fn interleave(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let prefers_ipv6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (preferred, others): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| address.is_ipv6() == prefers_ipv6);
    let mut others = others.into_iter();
    let mut ordered = Vec::new();
    for address in preferred {
        ordered.push(address);
        ordered.extend(others.next());
    }
    ordered.extend(others);
    ordered
}

/// Starts the attempts in order, each one `delay` after the previous one or as soon as one fails. Returns the first
/// success and cancels the rest. If all fail, returns the last error; `None` if there are no attempts.
///
/// The caller must apply a timeout.
pub async fn first_success<T, E>(
    attempts: impl IntoIterator<Item = impl Future<Output = Result<T, E>>>,
    delay: Duration,
) -> Option<Result<T, E>> {
    let mut running = FuturesUnordered::new();
    let mut last = None;
    for attempt in attempts {
        running.push(attempt);
        match timeout(delay, running.next()).await {
            Ok(Some(Ok(success))) => return Some(Ok(success)),
            Ok(failure) => last = failure,
            Err(_) => {}
        }
    }
    while let Some(result) = running.next().await {
        if result.is_ok() {
            return Some(result);
        }
        last = Some(result);
    }
    last
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};
    use tokio::time::{Instant, sleep};

    use super::*;

    #[test]
    fn address_families_alternate() {
        let parse = |list: &str| list.split_whitespace().map(|one| one.parse().unwrap()).collect::<Vec<_>>();
        for (found, ordered) in [
            ("[::1]:1 [::1]:2 [::1]:3 127.0.0.1:4", "[::1]:1 127.0.0.1:4 [::1]:2 [::1]:3"),
            ("127.0.0.1:1 [::1]:2 [::1]:3", "127.0.0.1:1 [::1]:2 [::1]:3"),
            ("", ""),
        ] {
            assert_eq!(interleave(parse(found)), parse(ordered));
        }
    }

    /// Each attempt has its result after some milliseconds. Returns the overall result, and when it came.
    async fn race(attempts: &[(u64, Result<u8, u8>)]) -> (Option<Result<u8, u8>>, u128) {
        let began = Instant::now();
        let attempts = attempts.iter().map(async |(millis, result)| {
            sleep(Duration::from_millis(*millis)).await;
            *result
        });
        (first_success(attempts, ATTEMPT_DELAY).await, began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_overlap_and_a_failure_starts_the_next_one_at_once() {
        assert_eq!(race(&[(200, Ok(1)), (0, Ok(2))]).await, (Some(Ok(1)), 200));
        assert_eq!(race(&[(9_000, Ok(1)), (10, Ok(2))]).await, (Some(Ok(2)), 260));
        assert_eq!(race(&[(300, Ok(1)), (9_000, Ok(2))]).await, (Some(Ok(1)), 300));
        assert_eq!(race(&[(9_000, Ok(1)), (5, Err(2)), (10, Ok(3))]).await, (Some(Ok(3)), 265));
        assert_eq!(race(&[(900, Ok(1)), (5, Err(2))]).await, (Some(Ok(1)), 900));
        assert_eq!(race(&[(5, Err(1)), (5, Err(2))]).await, (Some(Err(2)), 10));
        assert_eq!(race(&[]).await, (None, 0));
    }

    #[tokio::test]
    async fn a_silent_address_does_not_hide_a_good_one() {
        // Linux ignores new connections while the queue of a listener is full.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let silent = socket.listen(0).unwrap();
        let _queued = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();
        let good = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connecting = connect_to_any(vec![silent.local_addr().unwrap(), good.local_addr().unwrap()]);
        timeout(Duration::from_secs(60), connecting).await.unwrap().unwrap();
    }
}
