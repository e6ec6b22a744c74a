//! `bramah demo`: increments counters through three replica processes while their leader is killed, and
//! checks that no increment is lost or counted twice.

pub mod cell;
pub mod load;
pub mod report;
mod services;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bramah_client::{Client, ClientBuilder, Route};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::cli::{DemoArgs, Shared};
use crate::command::helpers::process::Signals;
use crate::output::{Failure, Printer};
use cell::{CellError, LocalCell};
use load::Load;
use report::{Counted, Report};

/// How long a killed replica is down.
const AWAY: Duration = Duration::from_millis(1_500);
/// How long to wait for the first acknowledgement after a kill.
const FAILOVER_LIMIT: Duration = Duration::from_secs(30);
/// Timeout of a call: longer than any fail-over should take.
const CALL_LIMIT: Duration = Duration::from_secs(30);
/// How long a person at a terminal has to open the dashboard.
const TIME_TO_OPEN: Duration = Duration::from_secs(8);
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// Runs the demo, and prints its report.
pub async fn run(shared: &Shared, args: DemoArgs) -> Result<(), Failure> {
    if args.services {
        return services::run(shared, &args).await;
    }
    let mut signals = Signals::install()?;
    tokio::select! {
        result = demo(shared, &args) => result,
        () = signals.next() => Err(Failure::refused("interrupted; the replicas were stopped and their data was removed")),
    }
}

async fn demo(shared: &Shared, args: &DemoArgs) -> Result<(), Failure> {
    let executable = std::env::current_exe()
        .map_err(|error| Failure::refused(format!("cannot find the `bramah` executable: {error}")))?;
    let progress = Progress::new(args.increments, shared.is_json());
    progress.event("starting three replicas on this machine");
    if env!("OPT_LEVEL") == "0" {
        progress
            .event("this build is not optimised: `cargo run --release -- demo` counts several times as fast");
    }
    let mut cell = LocalCell::start(&executable, args.keep, args.tls).await?;
    let clients = connect(&cell).await?;
    show_dashboard(&mut cell, &progress).await?;

    let load = Load::new(args.increments, args.counters);
    let working = Arc::clone(&load).run(&clients, args.workers);
    let workers = async { working.await.map(|()| load.elapsed()).map_err(Failure::refused) };
    let (elapsed, failovers) = tokio::select! {
        outcome = async { tokio::try_join!(workers, kill_leaders(&mut cell, &load, args, &progress)) } => outcome?,
        never = progress.follow(&load) => match never {},
    };
    progress.finish(&load);
    for client in clients {
        client.close().await;
    }

    let report = check(&mut cell, &load, args, failovers, elapsed).await?;
    Printer { json: shared.is_json() }.answer(report.to_text(), report.to_json())?;
    if args.keep {
        say_how_to_go_on(cell);
    }
    if report.is_good() {
        return Ok(());
    }
    Err(Failure::refused(
        "the counters do not match the acknowledged increments: please report this, with the output above",
    ))
}

/// Prints the address of the dashboard at a replica that the first kill spares, and gives a person time to open it.
async fn show_dashboard(cell: &mut LocalCell, progress: &Progress) -> Result<(), Failure> {
    let leader = cell.wait_for_leader().await?;
    let addresses = cell.addresses();
    let scheme = if cell.authority().is_some() { "https" } else { "http" };
    // Replicas are numbered from 1, so this is the one after the leader.
    progress
        .event(&format!("the dashboard is at {scheme}://{}/", addresses[leader as usize % addresses.len()]));
    if !progress.bar.is_hidden() {
        progress.event(&format!("open it now: counting begins in {} s", TIME_TO_OPEN.as_secs()));
        tokio::time::sleep(TIME_TO_OPEN).await;
    }
    Ok(())
}

/// A client for each replica, which uses that replica as long as it is running.
async fn connect(cell: &LocalCell) -> Result<Vec<Client>, Failure> {
    let mut clients = Vec::new();
    let addresses = cell.addresses();
    for index in 0..addresses.len() {
        let builder = cell.client().addresses(&addresses[..]).name("bramah demo").route(Route::Fixed(index));
        clients.push(builder.deadline(CALL_LIMIT).connect().await?);
    }
    Ok(clients)
}

/// Kills the leader the requested number of times, at regular intervals, and restarts it each time.
async fn kill_leaders(
    cell: &mut LocalCell,
    load: &Load,
    args: &DemoArgs,
    progress: &Progress,
) -> Result<Vec<Duration>, Failure> {
    let mut failovers = Vec::new();
    let schedule = load::schedule(args.increments, args.kills);
    load.open_gate(schedule.first().map_or(args.increments, |(_, gate)| *gate));
    for (index, (settled, _)) in schedule.iter().enumerate() {
        while load.settled() < *settled {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let next_gate = schedule.get(index + 1).map_or(args.increments, |(_, gate)| *gate);
        failovers.push(kill_leader(cell, load, next_gate, progress).await?);
    }
    Ok(failovers)
}

async fn kill_leader(
    cell: &mut LocalCell,
    load: &Load,
    next_gate: u64,
    progress: &Progress,
) -> Result<Duration, Failure> {
    let victim = cell.wait_for_leader().await?;
    let killed = Instant::now();
    cell.kill(victim)?;
    load.leader_killed(killed, Instant::now());
    load.open_gate(next_gate);
    progress.event(&format!("killed the leader, replica {victim}"));

    let failover = wait_for_failover(load, killed).await?;
    let leader = cell.wait_for_leader().await?;
    progress.event(&format!(
        "replica {leader} leads; the next increment was acknowledged after {} ms",
        failover.as_millis()
    ));
    tokio::time::sleep((killed + AWAY).saturating_duration_since(Instant::now())).await;
    cell.restart(victim).await?;
    cell.wait_until_caught_up().await?;
    progress.event(&format!("replica {victim} is running again"));
    Ok(failover)
}

async fn wait_for_failover(load: &Load, killed: Instant) -> Result<Duration, Failure> {
    while killed.elapsed() < FAILOVER_LIMIT {
        if let Some(failover) = load.failover() {
            return Ok(failover);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Err(Failure::refused(format!(
        "no increment was acknowledged within {FAILOVER_LIMIT:?} after the leader was killed"
    )))
}

/// Compares the acknowledged increments with the values at every replica.
async fn check(
    cell: &mut LocalCell,
    load: &Load,
    args: &DemoArgs,
    failovers: Vec<Duration>,
    elapsed: Duration,
) -> Result<Report, Failure> {
    let promised = load.promised();
    let mut values = Vec::new();
    for address in cell.addresses() {
        values.push(read_all(cell.client(), &address, &promised).await?);
    }
    let digests = cell.digests().await?;
    let all_alike =
        values.windows(2).all(|pair| pair[0] == pair[1]) && digests.windows(2).all(|pair| pair[0] == pair[1]);
    let counters =
        promised.into_iter().zip(&values[0]).map(|(promised, value)| Counted { promised, value: *value });
    Ok(Report {
        counters: counters.collect(),
        replicas_agree: all_alike,
        kills: failovers.len() as u64,
        failovers,
        elapsed,
        workers: args.workers,
    })
}

/// Reads all counters, linearizably, through one replica.
async fn read_all(
    builder: ClientBuilder,
    address: &str,
    counters: &[load::Promised],
) -> Result<Vec<i64>, Failure> {
    let builder = builder.addresses(address).name("bramah demo").route(Route::Fixed(0));
    let client = builder.deadline(CALL_LIMIT).connect().await?;
    let mut values = Vec::new();
    for counter in counters {
        // If there are fewer increments than counters, some counters were never created.
        let value = if counter.acknowledged + counter.unknown == 0 {
            0
        } else {
            client.counter(&counter.path).get().await?
        };
        values.push(value);
    }
    client.close().await;
    Ok(values)
}

fn say_how_to_go_on(cell: LocalCell) {
    let addresses = cell.addresses().join(",");
    let pids: Vec<String> = cell.process_ids().iter().map(u32::to_string).collect();
    let authority = cell.authority().map(|file| format!("  export BRAMAH_CA_FILE={}\n", file.display()));
    let authority = authority.unwrap_or_default();
    let folder = cell.leave_running();
    eprintln!(
        "\nThe cell keeps running. Use it:\n  export BRAMAH_ADDRESSES={addresses}\n{authority}  bramah status\n  bramah \
         counter get /demo/counter-1\nStop it and remove its data:\n  kill {} && rm -r {}",
        pids.join(" "),
        folder.display(),
    );
}

impl From<CellError> for Failure {
    fn from(error: CellError) -> Self {
        Failure::refused(error.to_string())
    }
}

/// The progress of the demo on standard error.
struct Progress {
    bar: ProgressBar,
    quiet: bool,
    began: Instant,
}

impl Progress {
    fn new(total: u64, quiet: bool) -> Self {
        let bar = ProgressBar::with_draw_target(
            Some(total),
            if quiet { ProgressDrawTarget::hidden() } else { ProgressDrawTarget::stderr() },
        );
        let template = "  {bar:40} {human_pos} of {human_len}, {msg} per second";
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        Self { bar, quiet, began: Instant::now() }
    }

    fn event(&self, what: &str) {
        if self.quiet {
            return;
        }
        let line = format!("  {:5.1} s  {what}", self.began.elapsed().as_secs_f64());
        if self.bar.is_hidden() { eprintln!("{line}") } else { self.bar.println(line) }
    }

    /// Updates the progress bar until it is dropped.
    async fn follow(&self, load: &Load) -> std::convert::Infallible {
        const DRAW_EVERY: Duration = Duration::from_millis(100);
        let mut before = (Instant::now(), load.acknowledged());
        loop {
            tokio::time::sleep(DRAW_EVERY).await;
            let now = (Instant::now(), load.acknowledged());
            let rate = (now.1 - before.1) as f64 / now.0.duration_since(before.0).as_secs_f64();
            before = now;
            self.bar.set_message(crate::numbers::with_separators(rate.round() as u64));
            self.bar.set_position(now.1);
        }
    }

    fn finish(&self, load: &Load) {
        self.bar.set_position(load.acknowledged());
        self.bar.finish_and_clear();
    }
}
