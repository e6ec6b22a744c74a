//! Decides whether the bytes of a call may pass now (guarantee F-7).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::futures::OwnedNotified;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::leadership::term::Term;

/// The instance went down, or no longer leads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cut;

/// The default is always open.
#[derive(Debug, Default)]
pub(crate) struct Gate(Option<Box<Conditions>>);

#[derive(Debug)]
struct Conditions {
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
    term: Option<Arc<Term>>,
    confirmation: Option<Pin<Box<OwnedNotified>>>,
}

impl Gate {
    pub(crate) fn new(cut: CancellationToken, term: Option<Arc<Term>>) -> Gate {
        Gate(Some(Box::new(Conditions { cut: Box::pin(cut.cancelled_owned()), term, confirmation: None })))
    }

    /// Pending while the leader's term is unconfirmed. Even if it is open, the task is woken when the call is cut.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Cut>> {
        let Some(Conditions { cut, term, confirmation }) = self.0.as_deref_mut() else {
            return Poll::Ready(Ok(()));
        };
        if cut.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(Cut));
        }
        while let Some(term) = term.as_ref().filter(|term| !term.is_trusted()) {
            match confirmation {
                // The trust is checked once more before the wait, so that no renewal is missed.
                None => *confirmation = Some(Box::pin(term.confirmation())),
                Some(waiting) => {
                    ready!(waiting.as_mut().poll(cx));
                    *confirmation = None;
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}
