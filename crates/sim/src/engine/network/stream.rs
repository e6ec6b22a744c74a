//! The network for a process: connections that tokio and tonic use like real ones.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bramah_wire::transport::{Listener, Stream, Transport};
use bytes::Bytes;
use futures_util::future::{BoxFuture, select_ok};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::dns::parse_address;
use super::pipe::{Connection, ConnectionId, Half, Packet, Side, window_bytes};
use super::{Listening, Network};
use crate::engine::HostId;

/// How long a connection to one address of a name is tried alone, before the next one is tried too (RFC 8305).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(super) struct HostTransport {
    pub(super) network: Network,
    pub(super) host: HostId,
    pub(super) incarnation: u64,
}

impl Transport for HostTransport {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let transport = self.clone();
        let resolving = self.resolve(address);
        Box::pin(async move {
            let attempts = resolving.await?.into_iter().zip(0..).map(|(resolved, place)| {
                let transport = transport.clone();
                Box::pin(async move {
                    pause(ATTEMPT_DELAY * place).await;
                    transport.dial(&resolved).await
                })
            });
            Ok(select_ok(attempts).await?.0)
        })
    }

    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        let (found, takes) = self.network.look_up(self.host, address);
        Box::pin(async move {
            pause(takes).await;
            found
        })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let listening = parse_address(address).and_then(|address| self.bind(address.port()));
        Box::pin(async move { Ok(Box::new(listening?) as Box<dyn Listener>) })
    }
}

/// tokio would round a pause of zero up to its next tick.
async fn pause(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}

impl HostTransport {
    async fn dial(&self, resolved: &str) -> io::Result<Box<dyn Stream>> {
        let Some(end) = self.open(parse_address(resolved)?) else { return std::future::pending().await };
        std::future::poll_fn(|context| end.poll_accepted(context)).await?;
        Ok(Box::new(end))
    }

    /// `None`: no host has this address.
    fn open(&self, to: SocketAddr) -> Option<End> {
        let mut state = self.network.0.lock();
        let server = state.host_at(to)?;
        let window = window_bytes(state.usual.delay_ms.1);
        let of = (self.host, self.incarnation);
        let number = state.add(Connection::new(of, server, to.port(), window));
        state.send(number, Side::Server, Packet::Connect);
        Some(End { network: self.network.clone(), number, side: Side::Client, of })
    }

    fn bind(&self, port: u16) -> io::Result<Bound> {
        let mut state = self.network.0.lock();
        let port = if port == 0 { state.places[self.host].pick_port() } else { port };
        if state.listeners.contains_key(&(self.host, port)) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        state.listeners.insert((self.host, port), Listening::default());
        Ok(Bound { network: self.network.clone(), port, of: (self.host, self.incarnation) })
    }
}

struct Bound {
    network: Network,
    port: u16,
    of: (HostId, u64),
}

impl Listener for Bound {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(std::future::poll_fn(|context| {
            let mut state = self.network.0.lock();
            let Some(listening) = state.listeners.get_mut(&(self.of.0, self.port)) else {
                return Poll::Pending;
            };
            let Some(number) = listening.arrived.pop_front() else {
                listening.waker = Some(context.waker().clone());
                return Poll::Pending;
            };
            let client = state.connections.get(&number).map_or(self.of.0, |it| it.host(Side::Client));
            let end = End { network: self.network.clone(), number, side: Side::Server, of: self.of };
            Poll::Ready(Ok((Box::new(end) as Box<dyn Stream>, state.address_of(client, 1))))
        }))
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.network.0.lock().address_of(self.of.0, self.port))
    }
}

impl Drop for Bound {
    fn drop(&mut self) {
        let mut state = self.network.0.lock();
        let (host, incarnation) = self.of;
        if state.places[host].incarnation == incarnation && state.places[host].up {
            state.listeners.remove(&(host, self.port));
        }
    }
}

/// One side of a connection.
struct End {
    network: Network,
    number: ConnectionId,
    side: Side,
    of: (HostId, u64),
}

impl End {
    /// Accesses the state of this side, unless its process has ended.
    fn with<R>(&self, work: impl FnOnce(&mut Half) -> (R, Option<Packet>)) -> Option<R> {
        let mut state = self.network.0.lock();
        let (host, incarnation) = self.of;
        if state.places[host].incarnation != incarnation || !state.places[host].up {
            return None;
        }
        let half = state.connections.get_mut(&self.number)?.half(self.side);
        let (result, packet) = work(half);
        if let Some(packet) = packet {
            state.send(self.number, self.side.other(), packet);
        }
        Some(result)
    }

    fn poll_accepted(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = self.with(|half| {
            if half.reset {
                return (Poll::Ready(Err(io::ErrorKind::ConnectionRefused.into())), None);
            }
            if half.accepted {
                return (Poll::Ready(Ok(())), None);
            }
            half.reader = Some(context.waker().clone());
            (Poll::Pending, None)
        });
        polled.unwrap_or(Poll::Pending)
    }
}

impl AsyncRead for End {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = self.with(|half| {
            let Some(first) = half.received.front_mut() else {
                if half.reset {
                    return (Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())), None);
                }
                if half.ended {
                    return (Poll::Ready(Ok(())), None);
                }
                half.reader = Some(context.waker().clone());
                return (Poll::Pending, None);
            };
            let taken = first.split_to(first.len().min(buffer.remaining()));
            buffer.put_slice(&taken);
            if first.is_empty() {
                half.received.pop_front();
            }
            (Poll::Ready(Ok(())), half.note_read(taken.len()))
        });
        polled.unwrap_or(Poll::Pending)
    }
}

impl AsyncWrite for End {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = self.with(|half| {
            if half.reset {
                return (Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())), None);
            }
            let taken = bytes.len().min(half.window);
            if taken == 0 && !bytes.is_empty() {
                half.writer = Some(context.waker().clone());
                return (Poll::Pending, None);
            }
            half.window -= taken;
            (Poll::Ready(Ok(taken)), Some(Packet::Data(Bytes::copy_from_slice(&bytes[..taken]))))
        });
        polled.unwrap_or(Poll::Pending)
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|_| ((), Some(Packet::End)));
        Poll::Ready(Ok(()))
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.with(|half| {
            half.gone = true;
            half.received.clear();
            ((), (!half.reset).then_some(Packet::End))
        });
        self.network.0.lock().forget_if_over(self.number);
    }
}
