//! TCP connections to instances. The kernel notices when an instance has disappeared.

use std::io;
use std::time::Duration;

use bramah_wire::transport::Tcp;
use tokio::net::TcpStream;

use crate::platform::close_when_silent;

/// When the instance has been silent for this long, the kernel asks it for a sign of life, and then again and again.
const PROBE_AFTER: Duration = Duration::from_secs(5);
/// The kernel closes a connection on which the instance has been silent for this long.
const SILENT: Duration = Duration::from_secs(10);

pub(super) async fn connect(authority: &str) -> io::Result<TcpStream> {
    let stream = Tcp::stream(authority).await?;
    detect_silence(&stream)?;
    Ok(stream)
}

/// HTTP/2 has a PING for this, but gRPC servers close connections with more than one PING in five minutes (gRPC's
/// *keepalive* document).
fn detect_silence(stream: &TcpStream) -> io::Result<()> {
    close_when_silent(stream, PROBE_AFTER, PROBE_AFTER, SILENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_kernel_notices_silence() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = connect(&listener.local_addr().unwrap().to_string()).await.unwrap();
        let socket = socket2::SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        #[cfg(all(target_os = "linux", not(bramah_portable)))]
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(SILENT));
    }
}
