//! The output of commands: results on standard output, errors on standard error, and the exit code.

use std::io::Write;
use std::os::fd::AsFd;
use std::process::ExitCode;

pub use bramah_client::with_causes;
use bramah_client::{Code, Error as ClientError};
pub(crate) use bramah_server::internal::shell_word;
use serde_json::{Value, json};
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

/// How a command ended. The numbers are part of the interface, and listed in the help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Everything was done.
    Done,
    /// Not done; the output says why.
    Refused,
    /// A flag, a setting or an argument is wrong.
    Usage,
    /// Certainly not done: no replica could do it in time.
    Unavailable,
    /// May have been done.
    Unknown,
    /// With this code and without a message, because the output already said everything.
    OfCommand(u8),
}

impl Exit {
    /// The exit code.
    pub fn code(self) -> u8 {
        match self {
            Exit::Done => 0,
            Exit::Refused => 1,
            Exit::Usage => 2,
            Exit::Unavailable => 3,
            Exit::Unknown => 4,
            Exit::OfCommand(code) => code,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit.code())
    }
}

/// Why a command failed, and what to do next.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The exit code.
    pub exit: Exit,
    /// The error code for programs.
    pub code: String,
    /// What happened, with the names of the objects.
    pub message: String,
    /// What to do next, unless the message says it.
    pub next: Option<String>,
}

impl Failure {
    /// The command was called in a wrong way.
    pub fn usage(message: impl Into<String>) -> Self {
        Self { exit: Exit::Usage, code: "usage".into(), message: message.into(), next: None }
    }

    /// Something could not be done.
    pub fn refused(message: impl Into<String>) -> Self {
        Self { exit: Exit::Refused, code: "failed".into(), message: message.into(), next: None }
    }

    /// What the command names does not exist.
    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self { code: "not_found".into(), ..Self::refused(message) }
    }

    /// The output has already reported the failure, so only the exit code remains.
    pub fn said() -> Self {
        Self { exit: Exit::OfCommand(1), code: String::new(), message: String::new(), next: None }
    }

    /// Adds a hint.
    pub fn with_next(mut self, next: impl Into<String>) -> Self {
        self.next = Some(next.into());
        self
    }

    /// Writes it to standard error.
    pub fn write(&self, as_json: bool) {
        let Some(line) = self.line(as_json) else { return };
        // If standard error is closed, nobody can be told.
        let _ = writeln!(std::io::stderr(), "{line}");
    }

    /// What to write; `None` if only the exit code remains.
    pub(crate) fn line(&self, as_json: bool) -> Option<String> {
        let is_reported = matches!(self.exit, Exit::OfCommand(_));
        (!is_reported).then(|| if as_json { self.to_json().to_string() } else { self.to_text() })
    }

    fn to_json(&self) -> Value {
        json!({ "error": {
            "code": self.code,
            "message": self.message,
            "next": self.next,
            "may_have_been_done": self.exit == Exit::Unknown,
        }})
    }

    fn to_text(&self) -> String {
        match &self.next {
            Some(next) => format!("error: {}\n  {next}", self.message),
            None => format!("error: {}", self.message),
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let code = serde_json::to_value(error.code()).ok().and_then(|code| code.as_str().map(str::to_owned));
        // The text from the cell is for programs, too; here, there is a flag.
        let message = error.to_string().replace("ask for missing ancestors to be made", "add --parents");
        Self {
            exit: exit_of(&error),
            code: code.unwrap_or_default(),
            message,
            next: next_step(&error).map(str::to_owned),
        }
    }
}

/// The exit code of each error.
fn exit_of(error: &ClientError) -> Exit {
    match error.code() {
        _ if error.may_have_been_done() => Exit::Unknown,
        Code::Unavailable
        | Code::DeadlineExceeded
        | Code::Overloaded
        | Code::SessionExpired
        | Code::Closed => Exit::Unavailable,
        _ => Exit::Refused,
    }
}

fn next_step(error: &ClientError) -> Option<&'static str> {
    match error.code() {
        _ if error.may_have_been_done() => Some("it may have been done: check before you try again"),
        Code::Unavailable => Some("nothing was done; `bramah status` shows which replicas are up"),
        Code::DeadlineExceeded | Code::Overloaded => {
            Some("nothing was done; try again, or allow more time with --timeout")
        }
        Code::NotEmpty => Some("`bramah rm --recursive` deletes a directory with everything below it"),
        _ => None,
    }
}

/// Adds the value of a counter to a result: as a number, and also as text, because many JSON readers store
/// numbers as floating point, which is exact only up to 2^53.
pub fn put_counter(answer: &mut Value, key: &str, value: i64) {
    answer[key] = json!(value);
    answer[format!("{key}_text")] = json!(value.to_string());
}

/// Writes results.
#[derive(Clone, Copy, Debug)]
pub struct Printer {
    /// Whether to write one JSON object on one line instead of text.
    pub json: bool,
}

impl Printer {
    /// Writes a result: `text` for people, `value` for programs.
    pub fn answer(self, text: impl AsRef<str>, value: Value) -> Result<(), Failure> {
        let line = if self.json { value.to_string() } else { text.as_ref().to_owned() };
        if line.is_empty() {
            return Ok(());
        }
        self.bytes(format!("{line}\n").as_bytes())
    }

    /// Writes bytes unchanged.
    pub fn bytes(self, bytes: &[u8]) -> Result<(), Failure> {
        let mut stdout = std::io::stdout().lock();
        let written = stdout.write_all(bytes).and_then(|()| stdout.flush());
        match written {
            // The reader has what it wanted, as in `bramah ls | head -1`.
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
            other => {
                other.map_err(|error| Failure::refused(format!("cannot write to standard output: {error}")))
            }
        }
    }
}

/// Runs until `printing` completes or the reader is gone, as in `bramah watch /a | head -1`.
pub async fn until_reader_is_gone(
    printing: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    tokio::select! {
        done = printing => done,
        () = reader_is_gone() => Ok(()),
    }
}

async fn reader_is_gone() {
    // A regular file has no reader that could be gone. Nothing is written through this copy, so standard
    // output remains blocking.
    let stdout = std::io::stdout().as_fd().try_clone_to_owned();
    if let Ok(stdout) = stdout.and_then(Sender::from_owned_fd_unchecked) {
        while let Ok(ready) = stdout.ready(Interest::ERROR).await {
            if ready.is_error() {
                return;
            }
        }
    }
    std::future::pending().await
}
