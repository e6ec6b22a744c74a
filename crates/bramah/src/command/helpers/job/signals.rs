//! The signals that this process handles, for itself and for its command.

use std::task::{Context, Poll, Waker};

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind, signal};

use crate::output::Failure;
use crate::platform::{is_in_foreground, not_ignored};

/// Signals that the command gets when this process receives them.
pub(super) const FORWARDED: [Signal; 6] =
    [Signal::TERM, Signal::INT, Signal::QUIT, Signal::HUP, Signal::USR1, Signal::USR2];
/// Those of them that end a process by default.
pub(super) const ENDING: [Signal; 4] = [Signal::TERM, Signal::INT, Signal::QUIT, Signal::HUP];

/// Receives signals from its creation on. Each process has one for its whole life, so that no signal is lost
/// in between.
pub(crate) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    asked_to_end: bool,
    interrupted: bool,
}

impl Signals {
    /// From now on, these signals do not end this process by default.
    ///
    /// # Errors
    /// If signals cannot be handled.
    pub(crate) fn install() -> Result<Self, Failure> {
        // The command ignores the same signals that `nohup` or a shell made this process ignore.
        let heard = not_ignored(&FORWARDED).into_iter();
        let stream =
            |wanted: Signal| signal(SignalKind::from_raw(wanted.as_raw())).map(|stream| (wanted, stream));
        let streams: std::io::Result<Vec<_>> = heard.map(stream).collect();
        let streams =
            streams.map_err(|error| Failure::refused(format!("cannot listen for signals: {error}")))?;
        Ok(Self { streams, asked_to_end: false, interrupted: false })
    }

    /// The next signal. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Signal {
        let streams = &mut self.streams;
        let next = std::future::poll_fn(|context| {
            let came = streams
                .iter_mut()
                .find_map(|(signal, stream)| stream.poll_recv(context).is_ready().then_some(*signal));
            came.map_or(Poll::Pending, Poll::Ready)
        });
        let signal = next.await;
        self.asked_to_end |= ENDING.contains(&signal);
        self.interrupted |= signal == Signal::INT;
        signal
    }

    /// Whether a signal that ends processes was received.
    pub(crate) fn asked_to_end(&self) -> bool {
        self.asked_to_end
    }

    /// Whether a user interrupted this process at its terminal.
    pub(super) fn interrupted_at_terminal(&mut self) -> bool {
        // The command may have ended by the signal before this process took it from the queue.
        self.interrupted |= self.drain() & bit(Signal::INT) != 0;
        self.interrupted && is_in_foreground()
    }

    /// A mask of the signals that were received and not taken.
    pub(super) fn drain(&mut self) -> u64 {
        let mut context = Context::from_waker(Waker::noop());
        let came = self.streams.iter_mut().filter_map(|(signal, stream)| {
            let mut came = false;
            while let Poll::Ready(Some(())) = stream.poll_recv(&mut context) {
                came = true;
            }
            came.then(|| bit(*signal))
        });
        came.fold(0, |mask, bit| mask | bit)
    }

    /// Waits for `work`, unless this process is asked to end before that: then returns `None`. The dropped
    /// work releases what it holds, so that nothing has to expire.
    pub(crate) async fn unless_asked_to_end<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let told = async {
            while !self.asked_to_end {
                self.next().await;
            }
        };
        tokio::select! {
            done = work => Some(done),
            () = told => None,
        }
    }
}

/// The bit of a signal in a mask.
pub(super) fn bit(signal: Signal) -> u64 {
    1 << (signal.as_raw() - 1)
}

/// Whether this process ignores a signal because the process that started it wanted that.
pub(crate) fn is_ignored(signal: Signal) -> bool {
    not_ignored(&[signal]).is_empty()
}
