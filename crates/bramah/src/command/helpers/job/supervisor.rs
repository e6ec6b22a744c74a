//! `bramah supervise`: starts a command, and ensures that none of its processes continues when it must not.
//!
//! The supervisor is between the holder of a lock and the command. It has its own process group, so that it
//! continues when the holder is killed or paused. It stops the command when the holder asks for it or is
//! gone, and when the lease has run out and the holder has not reported an extension. It ends when all
//! processes that the command started have ended.

use std::collections::HashSet;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, setpgid};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, sleep_until};

use super::launch::Launch;
use super::messages::{Instruction, Report, Start};
use super::received_signals::{GroupListener, ReceivedSignals, new_signals};
use super::signals::{ENDING, Signals, bit};
use crate::cli::SuperviseArgs;
use crate::command::helpers::helper_connection::{HelperListener, connect};
use crate::output::Failure;
use crate::platform::children::{Child, ended_child, is_child, kill_child, send_signal};
use crate::platform::{
    adopt_orphans, descendants_beside, end_of_an_orphan, follow_command, group_of, own_executable,
};

/// A program that signals many processes one by one, such as systemd, has signalled all of them after this
/// time.
const ONE_BY_ONE: Duration = Duration::from_millis(100);
/// Intervals for killing processes that do not end, because they may have started others: the first interval,
/// which doubles each time, and the maximum.
const KILL_AGAIN: [Duration; 2] = [Duration::from_millis(10), Duration::from_secs(1)];

/// Runs `bramah supervise`.
pub(crate) async fn run(args: &SuperviseArgs) -> Result<(), Failure> {
    let broken = |error: std::io::Error| Failure::refused(format!("cannot supervise a command: {error}"));
    let mut signals = Signals::install()?;
    let mut children = signal(SignalKind::child()).map_err(broken)?;
    adopt_orphans().map_err(broken)?;
    let (instructions, mut holder) = match connect(&args.line) {
        // The holder has not got its lock, and says so itself.
        Err(error) if matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound) => {
            return Ok(());
        }
        line => line.map_err(broken)?.into_split(),
    };
    let mut instructions = BufReader::new(instructions).lines();
    let early = launch(&args.command_line).map_err(broken)?;
    let mut group = GroupListener::start().await.map_err(broken)?;
    let Ok(Some(line)) = instructions.next_line().await else {
        kill_child(early.helper(), &mut children).await;
        kill_child(group.process, &mut children).await;
        return Ok(());
    };
    let Start { environment, held_until } =
        serde_json::from_str(&line).map_err(|error| broken(error.into()))?;
    // Signals that arrived before the command started must be passed on.
    if signals.drain() != 0 {
        group.new_signals().await;
    }
    let held_until = held_until.or(args.held_until).map(instant_of);
    if held_until.is_some_and(|until| until <= Instant::now()) {
        // The holder was paused and did not report in time. If it is gone, it needs no message.
        let _ = holder.write_all(format!("{}\n", Report::Overdue).as_bytes()).await;
        return Ok(());
    }
    let launch = early.if_alive().map_or_else(|| launch(&args.command_line), Ok).map_err(broken)?;
    let command = launch.helper();
    follow_command(command);
    // The holder must be able to find the command if this process is killed.
    let _ = holder.write_all(format!("{}\n", Report::Starting(command)).as_bytes()).await;
    // After this, signals to the old group do not reach this process, not even SIGSTOP and SIGKILL.
    setpgid(None, None).map_err(|error| broken(error.into()))?;
    launch.start(&environment, &mut children).await.map_err(broken)?;
    // A signal to the old group must not look like one to all processes.
    new_signals(&mut signals).await;
    Supervisor::new(args, command, held_until, signals, group).run(instructions, holder, &mut children).await;
    Ok(())
}

/// Launches the command in the process group of this process, so that a terminal treats it as without the
/// supervisor. Without a terminal, the command leads its own group, so that signals to its group reach no
/// other process.
fn launch(command_line: &[OsString]) -> std::io::Result<Launch> {
    let listener = HelperListener::begin()?;
    let mut command = Command::new(own_executable());
    command
        .args(["tied", "--parent", &std::process::id().to_string(), "--line", &listener.name, "--"])
        .args(command_line);
    if !has_terminal() {
        command.process_group(0);
    }
    Launch::spawn(listener, command)
}

fn has_terminal() -> bool {
    std::fs::File::open("/dev/tty").is_ok()
}

/// All descendants that have not ended.
fn descendants() -> Vec<Pid> {
    descendants_beside(&[])
}

/// Those descendants that are in the process group of `process`.
fn descendants_in_group_of(process: Pid) -> Vec<Pid> {
    match group_of(process) {
        Some(group) => descendants().into_iter().filter(|other| group_of(*other) == Some(group)).collect(),
        None => vec![process],
    }
}

/// Waits until the command may have ended, or after that one of the processes that it left behind.
async fn next_end(children: &mut tokio::signal::unix::Signal, command_has_ended: bool) {
    if command_has_ended {
        end_of_an_orphan(children).await;
    } else {
        children.recv().await;
    }
}

struct Supervisor<'a> {
    args: &'a SuperviseArgs,
    command: Pid,
    signals: Signals,
    group: GroupListener,
    /// The signals that this process and the original group of the command received.
    own: ReceivedSignals,
    of_group: ReceivedSignals,
    /// The signals that were passed on.
    forwarded: ReceivedSignals,
    /// Until when the command may certainly run; `None`: as long as the holder lives.
    held_until: Option<Instant>,
    /// Since when the command, or what it left behind, has been asked to end.
    stopping: Option<Instant>,
    /// The processes that were asked to end.
    asked: HashSet<Pid>,
    has_ended: bool,
    /// Whether the process that records signals has ended, too: all remaining ones were started by the
    /// command.
    is_alone: bool,
    /// When the remaining processes were last killed, and the time until the next attempt.
    killed: Option<Instant>,
    again: Duration,
    /// Whether the holder was told about processes of another user.
    warned: bool,
    reports: Vec<Report>,
}

impl<'a> Supervisor<'a> {
    fn new(
        args: &'a SuperviseArgs,
        command: Pid,
        held_until: Option<Instant>,
        signals: Signals,
        group: GroupListener,
    ) -> Self {
        Self {
            args,
            command,
            signals,
            is_alone: !is_child(group.process),
            group,
            own: ReceivedSignals::default(),
            of_group: ReceivedSignals::default(),
            forwarded: ReceivedSignals::default(),
            held_until,
            stopping: None,
            asked: HashSet::new(),
            has_ended: false,
            killed: None,
            again: KILL_AGAIN[0],
            warned: false,
            reports: Vec::new(),
        }
    }

    async fn run(
        &mut self,
        mut instructions: Lines<BufReader<OwnedReadHalf>>,
        mut reports: OwnedWriteHalf,
        children: &mut tokio::signal::unix::Signal,
    ) {
        let mut is_held = true;
        while !self.is_done() {
            for report in std::mem::take(&mut self.reports) {
                // If the holder is gone, it needs no message.
                let _ = reports.write_all(format!("{report}\n").as_bytes()).await;
            }
            let next = self.next_time();
            tokio::select! {
                // A longer lease may have been reported while a signal was being passed on.
                biased;
                () = next_end(children, self.has_ended) => {}
                instruction = instructions.next_line(), if is_held => match instruction {
                    Ok(Some(line)) => self.handle(&line).await,
                    _ => {
                        is_held = false;
                        self.stop();
                    }
                },
                () = sleep_until(next) => self.handle_timers(),
            }
        }
        for report in std::mem::take(&mut self.reports) {
            let _ = reports.write_all(format!("{report}\n").as_bytes()).await;
        }
    }

    /// Collects the exit status of all processes that have ended. Returns `true` if none is left, or if the
    /// remaining ones may continue.
    fn is_done(&mut self) -> bool {
        loop {
            match ended_child() {
                Child::Ended(pid, status) if pid == self.command => {
                    self.has_ended = true;
                    self.reports.push(Report::Ended(status.as_raw()));
                    // There is no command any more that could get signals.
                    if !self.is_alone {
                        send_signal(self.group.process, Signal::KILL);
                    }
                    if self.args.leave && self.stopping.is_none() {
                        return true;
                    }
                }
                Child::Ended(pid, _) => self.is_alone |= pid == self.group.process,
                // Where orphans are not adopted, some may outlive the last child.
                Child::None if descendants().is_empty() => return true,
                Child::None | Child::AllRunning => break,
            }
        }
        if self.has_ended && self.is_alone {
            self.ask(descendants());
        }
        false
    }

    async fn handle(&mut self, line: &str) {
        match Instruction::parse(line) {
            Some(Instruction::HeldUntil(milliseconds)) => self.held_until = Some(instant_of(milliseconds)),
            Some(Instruction::Pass(signal)) => self.pass(signal).await,
            // Both sides are the same program, so an unreadable message does not mean that the command may
            // continue.
            Some(Instruction::Stop) | None => self.stop(),
        }
    }

    /// Passes a signal that the holder received on to the command, unless the command has it already.
    async fn pass(&mut self, signal: Signal) {
        if self.has_ended {
            return;
        }
        let has_received = self.has_received(signal).await;
        if !has_received {
            let group = self.group_of_command();
            for process in &group {
                send_signal(*process, signal);
            }
            self.forwarded.note(bit(signal));
            if signal == Signal::TERM {
                self.asked.extend(group);
            }
        }
        // A signal to the holder alone means that it should end. The command handles signals from its
        // terminal by itself.
        if signal == Signal::TERM || (signal == Signal::INT && !has_received) {
            self.stopping.get_or_insert_with(Instant::now);
        }
    }

    async fn has_received(&mut self, signal: Signal) -> bool {
        if ENDING.contains(&signal) && self.forwarded.has(signal) {
            return true;
        }
        for patience in [Duration::ZERO, ONE_BY_ONE] {
            sleep(patience).await;
            self.own.note(new_signals(&mut self.signals).await);
            self.of_group.note(self.group.new_signals().await);
            if !self.of_group.has(signal) {
                continue;
            }
            let was_for_all = self.own.has(signal);
            if !was_for_all && !self.is_in_group() {
                continue;
            }
            // Processes that got SIGTERM need not be asked again.
            if signal == Signal::TERM {
                self.asked.extend(if was_for_all {
                    descendants()
                } else {
                    descendants_in_group_of(self.command)
                });
            }
            self.own.mark_handled(signal);
            self.of_group.mark_handled(signal);
            return true;
        }
        // Ctrl-Z came before the group could report the Ctrl-C.
        signal == Signal::INT && self.group.is_stopped && self.is_in_group()
    }

    /// Whether the command is still in the group whose signals are recorded.
    fn is_in_group(&self) -> bool {
        match (group_of(self.command), group_of(self.group.process)) {
            (Some(command), Some(noting)) => command == noting,
            _ => has_terminal(),
        }
    }

    /// The command and the processes in its group. Processes in other groups were put there by a program that
    /// manages them.
    fn group_of_command(&self) -> Vec<Pid> {
        if self.has_ended {
            return Vec::new();
        }
        let mut group = descendants_in_group_of(self.command);
        group.retain(|process| *process != self.group.process);
        group
    }

    /// Asks processes to end, unless they were asked before.
    fn ask(&mut self, processes: Vec<Pid>) {
        self.stopping.get_or_insert_with(Instant::now);
        for process in processes {
            if self.asked.insert(process) {
                send_signal(process, Signal::TERM);
                // A stopped process receives the signal only when it continues.
                send_signal(process, Signal::CONT);
            }
        }
    }

    /// First the group; processes outside it are asked when the command has ended.
    fn stop(&mut self) {
        // A second reason to stop must not end what the command has started in order to clean up.
        if !self.asked.contains(&self.command) {
            self.ask(self.group_of_command());
        }
    }

    /// When the remaining processes are killed: after the grace period, and before anybody else may get the
    /// lock.
    fn kill_at(&self) -> Option<Instant> {
        let asked = self.stopping?;
        let let_in = self.held_until.map(|until| until + Duration::from_millis(self.args.lock_delay));
        let patient = asked + Duration::from_millis(self.args.grace);
        Some(let_in.map_or(patient, |let_in| let_in.min(patient)))
    }

    fn next_time(&self) -> Instant {
        let far = Instant::now() + Duration::from_secs(3600);
        let overdue = self.held_until.filter(|_| self.stopping.is_none());
        let again = self.killed.map(|killed| killed + self.again);
        let kill = self.kill_at().map(|at| again.map_or(at, |again| at.max(again)));
        overdue.or(kill).unwrap_or(far)
    }

    fn handle_timers(&mut self) {
        let is_past = |at: Option<Instant>| at.is_some_and(|at| at <= Instant::now());
        if self.stopping.is_none() && is_past(self.held_until) {
            self.reports.push(Report::Overdue);
            self.stop();
        }
        if is_past(self.kill_at()) {
            // The first attempt comes immediately, the next ones after growing intervals.
            self.again = if self.killed.is_some() { (self.again * 2).min(KILL_AGAIN[1]) } else { self.again };
            self.killed = Some(Instant::now());
            let killed = descendants().into_iter().map(|process| send_signal(process, Signal::KILL));
            if killed.filter(|ours| !ours).count() > 0 && !std::mem::replace(&mut self.warned, true) {
                self.reports.push(Report::Foreign);
            }
        }
    }
}

/// Converts milliseconds of the monotonic clock.
fn instant_of(milliseconds: u64) -> Instant {
    Instant::now() + Duration::from_millis(milliseconds).saturating_sub(monotonic())
}

/// The monotonic clock, which all processes of a machine share.
pub(super) fn monotonic() -> Duration {
    let now = clock_gettime(ClockId::Monotonic);
    Duration::new(now.tv_sec.unsigned_abs(), u32::try_from(now.tv_nsec).unwrap_or(0))
}
