//! An address that leads to one server at a time, like a virtual IP address.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::{io, thread};

/// It forwards connections until the process ends.
pub(super) struct MovableAddress {
    pub(super) own: String,
    /// The present target, and the connections to it.
    target: Arc<Mutex<(String, Vec<TcpStream>)>>,
}

impl MovableAddress {
    pub(super) fn to(target: &str) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let target = Arc::new(Mutex::new((target.to_owned(), Vec::new())));
        let own = listener.local_addr()?.to_string();
        let shared = Arc::clone(&target);
        let forward = move |client: TcpStream| {
            let mut target = shared.lock().unwrap_or_else(PoisonError::into_inner);
            let server = TcpStream::connect(&target.0)?;
            target.1.push(server.try_clone()?);
            for (mut from, mut to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
                thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
            }
            io::Result::Ok(())
        };
        // A connection that cannot be forwarded is closed, which its client notices.
        thread::spawn(move || listener.incoming().for_each(|client| drop(client.and_then(&forward))));
        Ok(Self { own, target })
    }

    /// Breaks the open connections.
    pub(super) fn move_to(&self, address: &str) {
        let mut target = self.target.lock().unwrap_or_else(PoisonError::into_inner);
        address.clone_into(&mut target.0);
        target.1.drain(..).for_each(|server| drop(server.shutdown(Shutdown::Both)));
    }
}
