//! Slows down background work on the whole state, so that it leaves the disk and the CPU to the log.

use std::io::{self, Write};
use std::time::{Duration, Instant};

/// Work on less than this ends too soon to matter.
const UNPACED_BYTES: u64 = 16 << 20;
/// The work pauses after each step of this size.
const STEP_BYTES: u64 = 1 << 20;
/// A pause lasts this many times as long as the step before it, so a busy disk gets longer pauses.
const PAUSE_FACTOR: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// A writer that pauses between steps. It blocks its thread.
pub(crate) struct Paced<W, F> {
    output: W,
    may_pause: F,
    written: u64,
    step_began: Instant,
}

impl<W: Write, F: FnMut(u64) -> io::Result<bool>> Paced<W, F> {
    /// `may_pause` gets the number of bytes so far, after every step. Its error ends the work.
    pub(crate) fn new(output: W, may_pause: F) -> Self {
        Self { output, may_pause, written: 0, step_began: Instant::now() }
    }
}

impl<W: Write, F: FnMut(u64) -> io::Result<bool>> Write for Paced<W, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let rest_of_step = (STEP_BYTES - self.written % STEP_BYTES) as usize;
        let length = self.output.write(&bytes[..bytes.len().min(rest_of_step)])?;
        self.written += length as u64;
        if length == rest_of_step {
            if (self.may_pause)(self.written)? && self.written > UNPACED_BYTES {
                self.output.flush()?;
                std::thread::sleep((self.step_began.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE));
            }
            self.step_began = Instant::now();
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct SlowDisk(Vec<Instant>);

    impl Write for SlowDisk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            self.0.push(Instant::now());
            std::thread::sleep(Duration::from_millis(5));
            Ok(())
        }
    }

    #[test]
    fn long_work_is_flushed_in_steps_with_pauses_and_can_be_ended() {
        let mut disk = SlowDisk::default();
        let may_pause =
            |bytes: u64| if bytes < 21 << 20 { Ok(bytes < 19 << 20) } else { Err(io::Error::other("end")) };
        let error = Paced::new(&mut disk, may_pause).write_all(&vec![0; 30 << 20]).unwrap_err();
        assert_eq!((error.to_string().as_str(), disk.0.len()), ("end", 2));
        assert!(disk.0[1] - disk.0[0] >= Duration::from_millis(25));
    }
}
