//! Lines wait here for a thread that writes them, so that a blocked pipe cannot stop the threads that log.

use std::io::{self, Write};
use std::mem;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// A bounded queue of lines. Each call of `write` adds one, or drops it if the queue is full.
pub(super) struct LineQueue {
    max_bytes: usize,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    lines: Vec<Vec<u8>>,
    bytes: usize,
    dropped: u64,
    is_writing: bool,
}

impl LineQueue {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, state: Mutex::default(), changed: Condvar::new() }
    }

    /// Adds the last line of the process, even if the queue is full.
    pub(super) fn push_last(&self, line: String) {
        self.state.lock().lines.push(line.into_bytes());
        self.changed.notify_all();
    }

    /// Waits for lines, and writes them. If some were dropped, `report_dropped` gets their number while the queue is
    /// empty, so that its report fits in and appears where they are missing.
    pub(super) fn write_next(&self, output: &mut impl Write, report_dropped: impl FnOnce(u64)) {
        let State { lines, dropped, .. } = {
            let mut state = self.state.lock();
            self.changed.wait_while(&mut state, |state| state.lines.is_empty());
            mem::replace(&mut *state, State { is_writing: true, ..State::default() })
        };
        if dropped > 0 {
            report_dropped(dropped);
        }
        // One write for each line keeps it whole in a pipe that other processes write to as well.
        for line in lines {
            // If the output is closed, nobody can be told.
            let _ = output.write_all(&line);
        }
        self.state.lock().is_writing = false;
        self.changed.notify_all();
    }

    /// Waits until all lines are written, for up to `limit`.
    pub(super) fn wait_until_written(&self, limit: Duration) {
        let is_busy = |state: &mut State| state.is_writing || !state.lines.is_empty();
        self.changed.wait_while_for(&mut self.state.lock(), is_busy, limit);
    }
}

impl Write for &LineQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut state = self.state.lock();
        if state.bytes < self.max_bytes {
            state.bytes += line.len();
            state.lines.push(line.to_vec());
            self.changed.notify_all();
        } else {
            state.dropped += 1;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(mut queue: &LineQueue, line: &str) {
        queue.write_all(line.as_bytes()).expect("it never fails");
    }

    #[test]
    fn dropped_lines_are_counted_where_they_are_missing() {
        let (queue, mut output) = (LineQueue::new(4), Vec::new());
        for line in ["a\n", "b\n", "c\n", "d\n", "e\n"] {
            log(&queue, line);
        }
        queue.write_next(&mut output, |dropped| log(&queue, &format!("{dropped}\n")));
        log(&queue, "f\n");
        queue.push_last("last\n".to_owned());
        queue.write_next(&mut output, |_| panic!("they were reported"));
        assert_eq!(output, b"a\nb\n3\nf\nlast\n");
    }

    #[test]
    fn waiting_ends_at_the_limit_or_when_all_is_written() {
        let (queue, file) = (LineQueue::new(4), tempfile::tempfile().expect("a file"));
        log(&queue, "a\n");
        queue.wait_until_written(Duration::from_millis(1));
        std::thread::scope(|scope| {
            scope.spawn(|| queue.write_next(&mut &file, drop));
            queue.wait_until_written(Duration::from_secs(60));
            assert_eq!(file.metadata().expect("it is open").len(), 2);
        });
    }
}
