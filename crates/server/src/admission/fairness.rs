//! Keeps a long response from delaying the other calls of its thread.

use std::pin::pin;
use std::task::{Context, Poll};

/// Has the task polled again after the runtime has checked its sockets. A task that only wakes itself runs dozens of
/// times before a new request is read.
pub(crate) fn give_way<T>(context: &mut Context<'_>) -> Poll<T> {
    if pin!(tokio::task::yield_now()).poll(context).is_ready() {
        context.waker().wake_by_ref();
    }
    Poll::Pending
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn a_request_is_noticed_before_the_next_turn() {
        let (mut client, server) = UnixStream::pair().unwrap();
        server.set_nonblocking(true).unwrap();
        let (server, mut turns) = (tokio::net::UnixStream::from_std(server).unwrap(), 0);
        let response = std::future::poll_fn(move |context| {
            client.write_all(b"request").unwrap();
            turns += 1;
            if server.try_read(&mut [0]).is_ok() { Poll::Ready(turns) } else { give_way(context) }
        });
        assert_eq!(tokio::spawn(response).await.unwrap(), 2);
    }
}
