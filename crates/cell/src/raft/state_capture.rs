//! Keeps the state as it is right after a chosen log entry, so that replicas can compare the same moment
//! (guarantee G-9).

use bramah_machine::State;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Captures the state when a chosen entry is applied. This copies only a pointer.
#[derive(Default)]
pub(super) struct StateCapture(Mutex<Option<CaptureRequest>>);

struct CaptureRequest {
    index: u64,
    captured: oneshot::Sender<State>,
}

impl StateCapture {
    /// Asks for the state right after the entry `index`. `state` is the present one, after the entry
    /// `applied`. A new request replaces an earlier one, whose sender is dropped.
    pub(super) fn request(&self, index: u64, applied: u64, state: &State) -> oneshot::Receiver<State> {
        let (captured, when_applied) = oneshot::channel();
        *self.0.lock() = Some(CaptureRequest { index, captured });
        self.applied(applied, state);
        when_applied
    }

    /// Notes that `state` is the one right after the entry `index`.
    pub(super) fn applied(&self, index: u64, state: &State) {
        // A snapshot may skip the wanted entry. The sender is dropped then, which tells the receiver.
        if let Some(wanted) = self.0.lock().take_if(|wanted| wanted.index <= index)
            && wanted.index == index
        {
            let _ = wanted.captured.send(state.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guarantee G-9: the captured state is the one right after exactly the requested entry, or there is
    /// none.
    #[test]
    fn only_the_requested_entry_is_captured() {
        let (capture, state) = (StateCapture::default(), State::default());
        assert!(capture.request(5, 6, &state).try_recv().is_err(), "it was past that");
        capture.request(5, 5, &state).try_recv().expect("it was just there");
        let mut waits = capture.request(7, 5, &state);
        capture.applied(6, &state);
        assert_eq!(waits.try_recv().err(), Some(oneshot::error::TryRecvError::Empty));
        capture.applied(7, &state);
        waits.try_recv().expect("it came there");
        let mut skipped = capture.request(9, 7, &state);
        capture.applied(12, &state);
        assert_eq!(skipped.try_recv().err(), Some(oneshot::error::TryRecvError::Closed));
    }
}
