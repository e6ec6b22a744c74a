//! The history of what clients asked of a cell, and of the answers. The checkers in `check` use nothing else.
//!
//! A [`Recorder`] writes it while the clients work, in a simulation as well as with real processes:
//!
//! ```
//! use bramah_checkers::history::{Answer, Call, History, Outcome, Recorder};
//!
//! let recorder = Recorder::monotonic();
//! let call = recorder.begin(7, "/visits", Call::Add { delta: 1 });
//! // … here the client asks the cell; what it returns becomes an outcome by `Outcome::from(result)` …
//! recorder.end(call, Outcome::Answered(Answer::Value { value: 1 }));
//! recorder.begin(8, "/visits", Call::Read); // and client 8 dies before an answer comes
//!
//! let history = recorder.history();
//! assert_eq!((history.counts().answered, history.counts().unknown), (1, 1));
//!
//! let mut lines = Vec::new();
//! history.write(&mut lines)?;
//! assert_eq!(History::read(lines.as_slice())?, history);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod display;
mod from_client;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufRead, Read, Write};
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub(crate) use display::Seconds;

/// Maximum length of a line in a history, so that another file cannot fill the memory.
const LONGEST_LINE: u64 = 1 << 20;

/// How many operations [`Recorder::first`] searches.
const LATELY: usize = 4_096;

/// Longer contents are recorded by their length and checksum.
const LONGEST_CONTENTS: usize = 48;

/// A call of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The client.
    pub client: u32,
    /// The path of the file or counter. A key has the same kind in the whole history.
    pub key: Arc<str>,
    /// When it was called, in nanoseconds. All operations of a history use the same clock.
    pub invoked: u64,
    /// When the client knew the outcome or gave up, by the same clock. `None`: neither was recorded, because
    /// the client died or the history ended first.
    pub returned: Option<u64>,
    /// The call.
    pub call: Call,
    /// The outcome.
    pub outcome: Outcome,
}

/// The calls of clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    /// Reads a file.
    Get,
    /// Writes a file, and creates it if it does not exist.
    Set {
        /// The new contents.
        contents: Contents,
        /// The generation that the file must have; 0: the file must not exist.
        if_generation: Option<u64>,
    },
    /// Deletes a file.
    Delete {
        /// The generation that the file must have.
        if_generation: Option<u64>,
    },
    /// Adds to a counter, which is created with the value 0 if it does not exist.
    Add {
        /// The number to add.
        delta: i64,
    },
    /// Reads a counter.
    Read,
}

impl Call {
    /// Writes a file unconditionally.
    pub fn set(contents: impl Into<Contents>) -> Self {
        Self::Set { contents: contents.into(), if_generation: None }
    }

    /// Writes a file if it has this generation.
    pub fn set_if(contents: impl Into<Contents>, generation: u64) -> Self {
        Self::Set { contents: contents.into(), if_generation: Some(generation) }
    }

    /// Writes a file if it does not exist, which the cell calls generation 0.
    pub fn create(contents: impl Into<Contents>) -> Self {
        Self::set_if(contents, 0)
    }

    /// Whether it changes nothing in any state.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        matches!(self, Self::Get | Self::Read)
    }

    /// Whether it concerns a counter, and not a file.
    #[must_use]
    pub fn of_counter(&self) -> bool {
        matches!(self, Self::Add { .. } | Self::Read)
    }
}

/// The contents of a file: short text unchanged, anything else as `<bytes>B:<XXH3-64>`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Contents(Arc<str>);

impl Contents {
    /// These bytes in a history. Different bytes give different contents, except for collisions of XXH3-64.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) if text.len() <= LONGEST_CONTENTS && text.chars().all(|c| c.is_ascii_graphic()) => {
                Self(text.into())
            }
            _ => Self(format!("{}B:{:016x}", bytes.len(), twox_hash::XxHash3_64::oneshot(bytes)).into()),
        }
    }
}

impl Contents {
    /// Replaces contents that were never read. [`Contents::of`] returns nothing with spaces, so it never
    /// returns this.
    pub(crate) fn never_read() -> Self {
        static NEVER_READ: LazyLock<Contents> = LazyLock::new(|| Contents("never read by anyone".into()));
        NEVER_READ.clone()
    }
}

impl From<&str> for Contents {
    fn from(text: &str) -> Self {
        Self::of(text.as_bytes())
    }
}

/// The outcome of a call, as far as its client knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The cell answered. A refusal is an answer, too, because it says something about the state.
    Answered(Answer),
    /// It had no effect and never will: the server did not propose it.
    NotDone {
        /// The error.
        why: String,
    },
    /// It may take effect at any time after the call, even long after the client gave up, or never.
    Unknown {
        /// The error, or why there is none.
        why: String,
    },
}

/// The answers of a cell.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// To [`Call::Get`].
    Contents {
        /// The contents of the file.
        contents: Contents,
        /// The content generation: 1 for a new file, and one more after each write.
        generation: u64,
        /// The revision that last changed the file.
        revision: u64,
    },
    /// To [`Call::Set`].
    Written {
        /// The new content generation.
        generation: u64,
        /// The revision of this change.
        revision: u64,
        /// Whether the file did not exist before.
        created: bool,
    },
    /// To [`Call::Delete`].
    Deleted {
        /// The revision of this change.
        revision: u64,
    },
    /// To [`Call::Add`] and [`Call::Read`].
    Value {
        /// The value of the counter, after the addition.
        value: i64,
    },
    /// It was not done, for a reason in the state.
    Refused(Refusal),
}

/// Why a cell refused a call.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The node does not exist.
    NotFound,
    /// The node exists.
    Exists,
    /// The file does not have the expected generation.
    GenerationDiffers {
        /// Its generation; 0: the file does not exist. `None`: the cell did not say.
        current: Option<u64>,
    },
    /// The counter would exceed the range of 64 bits.
    OutOfRange {
        /// Its value. `None`: the cell did not say.
        current: Option<i64>,
    },
    /// A refusal that no state of a file or counter explains, such as a wrong kind of node. The checkers
    /// never accept it.
    Unexpected {
        /// The error.
        error: String,
    },
}

/// All operations of a run, in the order in which they began.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The operations.
    pub operations: Vec<Operation>,
}

/// How many operations had each kind of outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// Done and answered.
    pub answered: u64,
    /// Refused because of the state.
    pub refused: u64,
    /// Certainly not done.
    pub not_done: u64,
    /// Perhaps done.
    pub unknown: u64,
}

impl Counts {
    /// The number of operations.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.answered + self.refused + self.not_done + self.unknown
    }
}

/// Why a history cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The input fails.
    #[error("line {line} of the history cannot be read: {source}; check the file")]
    Io {
        /// The number of the line, from 1.
        line: usize,
        /// The error.
        source: io::Error,
    },
    /// A line is not an operation.
    #[error(
        "line {line} of the history is not an operation: {source}; remove it, or record the history again"
    )]
    Malformed {
        /// The number of the line, from 1.
        line: usize,
        /// The error.
        source: serde_json::Error,
    },
}

impl History {
    /// Writes one JSON object on each line. Use a buffered writer.
    ///
    /// # Errors
    /// The errors of the writer.
    pub fn write(&self, mut to: impl Write) -> io::Result<()> {
        for operation in &self.operations {
            serde_json::to_writer(&mut to, operation)?;
            to.write_all(b"\n")?;
        }
        to.flush()
    }

    /// Reads what [`History::write`] wrote. Empty lines are skipped.
    ///
    /// # Errors
    /// [`ReadError`] with the number of the first line that is not an operation, or is longer than 1 MiB.
    pub fn read(mut from: impl BufRead) -> Result<Self, ReadError> {
        let mut operations = Vec::new();
        let mut line = Vec::new();
        for number in 1.. {
            line.clear();
            let read = from.by_ref().take(LONGEST_LINE).read_until(b'\n', &mut line);
            if read.map_err(|source| ReadError::Io { line: number, source })? == 0 {
                break;
            }
            if line.trim_ascii().is_empty() {
                continue;
            }
            let operation = serde_json::from_slice(&line);
            operations.push(operation.map_err(|source| ReadError::Malformed { line: number, source })?);
        }
        Ok(Self { operations })
    }

    /// How many operations had each kind of outcome.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for operation in &self.operations {
            *match &operation.outcome {
                Outcome::Answered(Answer::Refused(_)) => &mut counts.refused,
                Outcome::Answered(_) => &mut counts.answered,
                Outcome::NotDone { .. } => &mut counts.not_done,
                Outcome::Unknown { .. } => &mut counts.unknown,
            } += 1;
        }
        counts
    }

    /// Copies of commands that began before this time may have arrived until then, so it is no longer certain
    /// that they were not done.
    pub fn doubt_until(&mut self, at: u64) {
        for operation in self.operations.iter_mut().filter(|it| it.invoked < at && !it.call.only_reads()) {
            if let Outcome::NotDone { why } = &operation.outcome {
                operation.outcome = Outcome::Unknown { why: format!("a copy arrived later; {why}") };
            }
        }
    }

    /// The operations on each key, in the order of the history.
    #[must_use]
    pub fn by_key(&self) -> BTreeMap<&str, Vec<&Operation>> {
        let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
        for operation in &self.operations {
            keys.entry(&operation.key).or_default().push(operation);
        }
        keys
    }
}

/// Records a history. Its clones write into the same history, from any thread.
///
/// Each beginning and end gets a different time: that of the clock, or one nanosecond after the previous one
/// if the clock has not moved, as within a step of a simulation. So the order of all observations is kept,
/// and an answer that came before a call counts as earlier.
#[derive(Clone)]
pub struct Recorder {
    clock: Arc<dyn Fn() -> u64 + Send + Sync>,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    last: u64,
    operations: Vec<Operation>,
}

/// A call whose beginning is recorded. Dropping it means that its outcome remains unknown.
#[derive(Debug)]
#[must_use = "the outcome counts as unknown until it is recorded"]
pub struct Begun(usize);

impl Recorder {
    /// Uses a clock in nanoseconds, such as that of a simulation. It is read under a lock, so it must be
    /// fast.
    pub fn new(clock: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self { clock: Arc::new(clock), seen: Arc::default() }
    }

    /// Uses the monotonic clock of this machine, from now on.
    #[must_use]
    pub fn monotonic() -> Self {
        let start = Instant::now();
        Self::new(move || u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    /// Records the beginning of a call. Use it before the client sends anything.
    pub fn begin(&self, client: u32, key: impl Into<Arc<str>>, call: Call) -> Begun {
        let key = key.into();
        let outcome = Outcome::Unknown { why: "no end was recorded".to_owned() };
        let mut seen = self.seen.lock();
        let invoked = self.time(&mut seen);
        seen.operations.push(Operation { client, key, invoked, returned: None, call, outcome });
        Begun(seen.operations.len() - 1)
    }

    /// Records the outcome. Use it when the client knows the outcome, or gives up.
    pub fn end(&self, begun: Begun, outcome: impl Into<Outcome>) {
        let outcome = outcome.into();
        let mut seen = self.seen.lock();
        let returned = self.time(&mut seen);
        let operation = &mut seen.operations[begun.0];
        operation.returned = Some(returned);
        operation.outcome = outcome;
    }

    /// When the first of the latest few thousand operations returned for which `wanted` returns `true`.
    #[must_use]
    pub fn first(&self, wanted: impl Fn(&Operation) -> bool) -> Option<u64> {
        let seen = self.seen.lock();
        let newest = seen.operations.iter().rev().take(LATELY).filter(|operation| wanted(operation));
        newest.filter_map(|operation| operation.returned).min()
    }

    /// The history so far. Calls without an end have an unknown outcome.
    #[must_use]
    pub fn history(&self) -> History {
        History { operations: self.seen.lock().operations.clone() }
    }

    fn time(&self, seen: &mut Seen) -> u64 {
        seen.last = (self.clock)().max(seen.last + 1);
        seen.last
    }
}

impl fmt::Debug for Recorder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Recorder").field("operations", &self.seen.lock().operations.len()).finish()
    }
}
