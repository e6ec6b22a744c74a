//! The messages between a process and the supervisor of its command, one on each line.

use std::fmt;

use rustix::process::{Pid, Signal};

use super::signals::FORWARDED;

/// The first message to the supervisor, in JSON: the command may start.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Start {
    /// Variables to add to its environment.
    pub(super) environment: Vec<(String, String)>,
    /// As in [`Instruction::HeldUntil`].
    pub(super) held_until: Option<u64>,
}

/// Further messages to the supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Instruction {
    /// The lock or leadership is certainly held until this time, in milliseconds of the monotonic clock.
    HeldUntil(u64),
    /// This process received a signal, which the command should get, too.
    Pass(Signal),
    /// The command must end.
    Stop,
}

/// Messages from the supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Report {
    /// This process is about to become the command.
    Starting(Pid),
    /// The command is being stopped, because no message extended its time.
    Overdue,
    /// The command has ended with this status of waitpid(2).
    Ended(i32),
    /// The command has started processes of another user, which cannot be killed.
    Foreign,
}

impl fmt::Display for Instruction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HeldUntil(milliseconds) => write!(formatter, "held-until {milliseconds}"),
            Self::Pass(signal) => write!(formatter, "pass {}", signal.as_raw()),
            Self::Stop => write!(formatter, "stop"),
        }
    }
}

impl Instruction {
    pub(super) fn parse(line: &str) -> Option<Self> {
        match line.split_once(' ') {
            None => (line == "stop").then_some(Self::Stop),
            Some(("held-until", milliseconds)) => milliseconds.parse().ok().map(Self::HeldUntil),
            Some(("pass", number)) => {
                let number: i32 = number.parse().ok()?;
                FORWARDED.into_iter().find(|signal| signal.as_raw() == number).map(Self::Pass)
            }
            Some(_) => None,
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Starting(process) => write!(formatter, "starting {}", process.as_raw_pid()),
            Self::Overdue => write!(formatter, "overdue"),
            Self::Ended(status) => write!(formatter, "ended {status}"),
            Self::Foreign => write!(formatter, "foreign"),
        }
    }
}

impl Report {
    pub(super) fn parse(line: &str) -> Option<Self> {
        match line.split_once(' ') {
            None if line == "foreign" => Some(Self::Foreign),
            None => (line == "overdue").then_some(Self::Overdue),
            Some(("starting", process)) => Pid::from_raw(process.parse().ok()?).map(Self::Starting),
            Some(("ended", status)) => status.parse().ok().map(Self::Ended),
            Some(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_told_is_understood() {
        let instructions = [Instruction::HeldUntil(u64::MAX), Instruction::Stop];
        for instruction in FORWARDED.map(Instruction::Pass).into_iter().chain(instructions) {
            assert_eq!(Instruction::parse(&instruction.to_string()), Some(instruction));
        }
        for report in [
            Report::Starting(Pid::INIT),
            Report::Overdue,
            Report::Ended(256),
            Report::Ended(9),
            Report::Foreign,
        ] {
            assert_eq!(Report::parse(&report.to_string()), Some(report));
        }
        for line in ["", "stop now", "pass", "pass 9", "pass x", "held-until", "ended x"] {
            assert_eq!((Instruction::parse(line), Report::parse(line)), (None, None), "{line:?}");
        }
    }
}
