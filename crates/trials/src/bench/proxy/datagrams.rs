//! The load `udp`: instances return each datagram, and clients send the next one after each answer.

use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::thread::{CpuSet, sched_setaffinity};

use super::PROXY_CORE;

/// Number of clients, each with one datagram under way.
const CLIENTS: usize = 32;
/// The contents of a datagram.
const MESSAGE: &[u8] = b"0123456789";
/// After this time, a datagram counts as lost, and its client sends another one.
const LOST_AFTER: Duration = Duration::from_millis(200);

/// Two instances, which run until this is dropped.
pub(super) struct Echoes {
    pub(super) addresses: Vec<String>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Echoes {
    pub(super) fn start() -> Result<Self> {
        let mut addresses = Vec::new();
        let mut threads = Vec::new();
        let stop = Arc::new(AtomicBool::new(false));
        for _ in 0..2 {
            let socket = socket()?;
            let stop = Arc::clone(&stop);
            addresses.push(socket.local_addr()?.to_string());
            threads.push(beside_the_proxy(move || {
                let mut buffer = [0; 2_048];
                while !stop.load(Relaxed) {
                    if let Ok((length, client)) = socket.recv_from(&mut buffer) {
                        // If the client is gone, the answer is lost.
                        let _ = socket.send_to(&buffer[..length], client);
                    }
                }
            }));
        }
        Ok(Echoes { addresses, stop, threads })
    }
}

impl Drop for Echoes {
    fn drop(&mut self) {
        self.stop.store(true, Relaxed);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

fn socket() -> Result<UdpSocket> {
    let socket = UdpSocket::bind("127.0.0.1:0").context("no free port")?;
    socket.set_read_timeout(Some(LOST_AFTER))?;
    Ok(socket)
}

/// On any core except that of the proxy.
fn beside_the_proxy<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    thread::spawn(|| {
        let mut cores = CpuSet::new();
        let all = thread::available_parallelism().map_or(1, usize::from);
        (0..all).filter(|core| core.to_string() != PROXY_CORE).for_each(|core| cores.set(core));
        // If this fails, both proxies have less CPU time.
        let _ = sched_setaffinity(None, &cores);
        work()
    })
}

/// Waits until the proxy forwards a datagram and its answer.
pub(super) fn wait_until_carried(address: &str, within: Duration) -> Result<()> {
    let socket = socket()?;
    let ends = Instant::now() + within;
    socket.connect(address)?;
    while Instant::now() < ends {
        if socket.send(MESSAGE).is_ok() && socket.recv(&mut [0; 16]).is_ok() {
            return Ok(());
        }
        thread::sleep(Duration::from_millis(20));
    }
    bail!("no datagram comes back from {address}; see the logs beside the scratch folder")
}

/// Answers per second, and the 99th percentile of the latency in milliseconds.
pub(super) fn load(address: &str, seconds: u64) -> Result<(f64, f64)> {
    let ends = Instant::now() + Duration::from_secs(seconds);
    let clients: Vec<_> = (0..CLIENTS)
        .map(|_| {
            let address = address.to_owned();
            beside_the_proxy(move || client(&address, ends))
        })
        .collect();
    let mut micros = Vec::new();
    for client in clients {
        micros.extend(client.join().ok().context("a client failed")??);
    }
    micros.sort_unstable();
    let p99 = *micros.get(micros.len() * 99 / 100).context("no datagram came back")?;
    Ok((micros.len() as f64 / seconds as f64, f64::from(p99) / 1e3))
}

fn client(address: &str, ends: Instant) -> Result<Vec<u32>> {
    let socket = socket()?;
    socket.connect(address)?;
    let mut micros = Vec::new();
    loop {
        let begun = Instant::now();
        if begun >= ends {
            return Ok(micros);
        }
        socket.send(MESSAGE)?;
        if socket.recv(&mut [0; 16]).is_ok() {
            micros.push(u32::try_from(begun.elapsed().as_micros()).unwrap_or(u32::MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_sent_comes_back() {
        let echoes = Echoes::start().unwrap();
        wait_until_carried(&echoes.addresses[0], Duration::from_secs(20)).unwrap();
        let (per_second, p99_ms) = load(&echoes.addresses[1], 1).unwrap();
        assert!(per_second >= 1.0 && p99_ms > 0.0);
    }
}
