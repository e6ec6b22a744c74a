//! Linux lets a server listen on a port that another socket has bound.

use std::io;

use tokio::net::TcpSocket;

/// A socket that is bound to the port, but does not listen.
pub(crate) type PortClaim = TcpSocket;

/// Claims a free TCP port on 127.0.0.1.
pub(crate) fn claim_port(port: u16) -> io::Result<PortClaim> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], port).into())?;
    // Set before the bind, this option would allow binding beside another claim.
    socket.set_reuseaddr(true)?;
    Ok(socket)
}
