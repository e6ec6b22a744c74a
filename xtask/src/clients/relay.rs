//! A TCP relay between clients and replicas, which can lose replies while requests still arrive.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::thread;

use anyhow::Result;

use crate::processes::lock;

#[derive(Default)]
pub(super) struct Relay {
    state: Arc<Mutex<State>>,
    addresses: Vec<String>,
}

#[derive(Default)]
struct State {
    loses_replies: bool,
    is_closed: bool,
    clients: Vec<Weak<TcpStream>>,
}

impl Relay {
    /// Returns a new address that leads to `replica`.
    pub(super) fn forward_to(&mut self, replica: &str) -> Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?.to_string();
        let (state, replica) = (Arc::clone(&self.state), replica.to_owned());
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
    pub(super) fn lose_replies(&self) {
        lock(&self.state).loses_replies = true;
    }

    /// Breaks all connections. New ones work normally.
    pub(super) fn reset(&self) {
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
    let (client, replica) = (Arc::new(client), Arc::new(TcpStream::connect(replica)?));
    client.set_nodelay(true)?;
    replica.set_nodelay(true)?;
    lock(state).clients.push(Arc::downgrade(&client));
    let state = Arc::clone(state);
    copy(Arc::clone(&client), Arc::clone(&replica), || false);
    copy(replica, client, move || lock(&state).loses_replies);
    Ok(())
}

fn copy(from: Arc<TcpStream>, to: Arc<TcpStream>, discards: impl Fn() -> bool + Send + 'static) {
    thread::spawn(move || {
        let mut buffer = [0; 16 << 10];
        while let Ok(length @ 1..) = (&*from).read(&mut buffer) {
            if !discards() && (&*to).write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
