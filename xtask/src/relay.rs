//! A TCP relay in front of replicas. It can delay everything, and lose replies while requests still arrive.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::processes::lock;

/// How many reads may be under way in one direction of a connection before the sender has to wait.
const IN_TRANSIT: usize = 1024;

#[derive(Default)]
pub struct Relay {
    state: Arc<Mutex<State>>,
    addresses: Vec<String>,
}

#[derive(Default)]
struct State {
    delay: Duration,
    loses_replies: bool,
    is_closed: bool,
    clients: Vec<Weak<TcpStream>>,
}

impl Relay {
    /// A relay that adds this delay in each direction.
    pub fn with_delay(delay: Duration) -> Self {
        Relay { state: Arc::new(Mutex::new(State { delay, ..State::default() })), addresses: Vec::new() }
    }

    /// Returns a new address that leads to `replica`.
    pub fn forward_to(&mut self, replica: &str) -> Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?.to_string();
        let state = Arc::clone(&self.state);
        let replica = replica.to_owned();
        thread::spawn(move || {
            for client in listener.incoming().take_while(|_| !lock(&state).is_closed) {
                // If the replica is down, the client sees its connection close.
                let _ = client.and_then(|client| connect(client, &replica, &state));
            }
        });
        self.addresses.push(address.clone());
        Ok(address)
    }

    /// Discards everything that replicas send, until [`Relay::reset`].
    pub(crate) fn lose_replies(&self) {
        lock(&self.state).loses_replies = true;
    }

    /// Breaks all connections. New ones work normally.
    pub fn reset(&self) {
        let mut state = lock(&self.state);
        for client in state.clients.drain(..).filter_map(|client| client.upgrade()) {
            let _ = client.shutdown(Shutdown::Both);
        }
        state.loses_replies = false;
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        lock(&self.state).is_closed = true;
        self.reset();
        // A connection wakes each listener, which then ends.
        self.addresses.iter().for_each(|address| drop(TcpStream::connect(address)));
    }
}

fn connect(client: TcpStream, replica: &str, state: &Arc<Mutex<State>>) -> io::Result<()> {
    let client = Arc::new(client);
    let replica = Arc::new(TcpStream::connect(replica)?);
    client.set_nodelay(true)?;
    replica.set_nodelay(true)?;
    lock(state).clients.push(Arc::downgrade(&client));
    let delay = lock(state).delay;
    let state = Arc::clone(state);
    copy(Arc::clone(&client), Arc::clone(&replica), delay, || false);
    copy(replica, client, delay, move || lock(&state).loses_replies);
    Ok(())
}

fn copy(
    from: Arc<TcpStream>,
    to: Arc<TcpStream>,
    delay: Duration,
    discards: impl Fn() -> bool + Send + 'static,
) {
    // Reading goes on while earlier bytes wait, so that delays do not add up.
    let (sender, in_transit) = sync_channel(IN_TRANSIT);
    thread::spawn(move || {
        let mut buffer = [0; 16 << 10];
        while let Ok(length @ 1..) = (&*from).read(&mut buffer) {
            if !discards() && sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in in_transit {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if (&*to).write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
