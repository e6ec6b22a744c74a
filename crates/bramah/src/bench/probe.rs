//! One caller writes without pause and prints a line for each acknowledged write, to measure how long a
//! fail-over takes.

use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;

use super::cpu::monotonic_us;
use super::target::Target;

/// Pause after the next address has failed, too.
const REST_AFTER_ERROR: Duration = Duration::from_millis(5);

/// Writes until `length` has passed or the reader of the lines is gone. Each line contains the times of
/// sending and of the acknowledgement, in microseconds of CLOCK_MONOTONIC. If a write needed several tries,
/// the first one counts as the time of sending.
pub(crate) async fn run(writer: &mut Writer<impl Target>, length: Duration, value: Bytes) {
    let end = monotonic_us() + length.as_micros() as u64;
    let mut key = 0;
    while monotonic_us() < end {
        let sent_us = monotonic_us();
        let error = writer.write(key, value.clone()).await.err();
        let line = match &error {
            None => json!({ "at_us": monotonic_us(), "sent_us": sent_us, "ok": true }),
            Some(error) => {
                json!({ "at_us": monotonic_us(), "sent_us": sent_us, "ok": false, "error": error })
            }
        };
        // Rust's standard output writes complete lines, so a reader sees each of them immediately.
        if writeln!(std::io::stdout(), "{line}").is_err() {
            return;
        }
        if error.is_some() {
            tokio::time::sleep(REST_AFTER_ERROR).await;
        }
        key = (key + 1) % writer.keys;
    }
}

/// How the probe writes.
pub(crate) struct Writer<T> {
    /// One target that finds a working replica by itself, or one for each address.
    targets: Vec<T>,
    current: usize,
    try_timeout: Duration,
    keys: usize,
}

impl<T: Target> Writer<T> {
    /// For a client that finds a working replica by itself: the probe never ends a try before the client
    /// does.
    pub(crate) fn of_client(target: T, deadline: Duration, keys: usize) -> Self {
        Self { targets: vec![target], current: 0, try_timeout: deadline, keys }
    }

    /// Uses the next address as soon as a try fails or takes longer than `try_timeout`.
    pub(crate) fn in_turn(targets: Vec<T>, try_timeout: Duration, keys: usize) -> Self {
        Self { targets, current: 0, try_timeout, keys }
    }

    async fn write(&mut self, key: usize, value: Bytes) -> Result<(), String> {
        let mut last_error = String::new();
        for _ in 0..self.targets.len() {
            let attempt = self.targets[self.current].write(key, value.clone());
            match tokio::time::timeout(self.try_timeout, attempt).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => last_error = error,
                Err(_) => last_error = format!("no answer within {:?}", self.try_timeout),
            }
            self.current = (self.current + 1) % self.targets.len();
        }
        Err(last_error)
    }
}
