//! Runs each scenario with all clients on one cell. Correct clients must pass, and planted bugs must be caught.

use std::thread;
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};

use super::cell::Cell;
use super::driver::Client;
use super::participant::{Participant, Violation};
use super::rendezvous::Rendezvous;
use super::scenarios::{self, Scenario};
use super::{go, java, python, services};
use crate::suite::condition::Condition;
use crate::suite::setting::Setting;
use crate::suite::tally::{Missing, Tally};
use crate::workspace;

/// An example of `bramah-client`, which must have been built.
pub(crate) const RUST_DRIVER: &str = "scenario_driver";

/// A stall can make a fault miss a planted bug, which then gets further rounds. A correct client gets only one.
const ROUNDS: usize = 8;

/// The clients that this machine can run, with and without planted bugs.
pub(super) fn clients(setting: &Setting, tally: &mut Tally) -> Result<Vec<Client>> {
    let mut clients = rust_clients(setting)?;
    for (language, found) in [("go", go_clients(setting)), ("python", python_clients(setting))] {
        match found {
            Ok(found) => clients.extend(found),
            Err(error) if error.is::<Missing>() => tally.left_out.push(format!("{language}: {error}")),
            Err(error) => tally.check(language, Err(error)),
        }
    }
    Ok(clients)
}

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let clients = clients(setting, tally)?;
    judge_all(&Cell::start(setting)?, &[], &clients, tally)
}

/// The scenarios that Java can run, together with the other languages. A JVM starts too slowly for the quick tests.
pub(super) fn run_with_java(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let is_served = !matches!(setting.condition, Condition::Proxied | Condition::Mounted);
    ensure!(
        is_served,
        Missing("a cell proxy has no HTTP API, and the Java client follows no mounts".to_owned())
    );
    let lacks = &[scenarios::CACHE, "expiry", "semaphore", "queue", "work-queue", "periods"];
    let mut all =
        vec![Client { language: "java", lacks, command: java::driver(setting)?, ..Client::default() }];
    all.extend(clients(setting, tally)?.into_iter().filter(|client| client.bug.is_none()));
    let cell = Cell::start(setting)?;
    let sections = services::run(&cell, &all);
    tally
        .notes
        .extend(sections.iter().map(|count| format!("the services ran {count} sections under their lock")));
    tally.check("services", sections.map(drop));
    judge_all(&cell, lacks, &all, tally)
}

fn judge_all(cell: &Cell<'_>, except: &[&str], clients: &[Client], tally: &mut Tally) -> Result<()> {
    for (name, scenario) in scenarios::ALL.into_iter().filter(|(name, _)| !except.contains(name)) {
        let began = Instant::now();
        judge(cell, name, scenario, clients, tally)?;
        println!("{:>6.1} s  {name}", began.elapsed().as_secs_f64());
    }
    Ok(())
}

fn rust_clients(setting: &Setting) -> Result<Vec<Client>> {
    let command = vec![workspace::target(&setting.root)?.join("debug/examples").join(RUST_DRIVER)];
    let rust = Client { language: "rust", command, ..Client::default() };
    Ok(vec![rust.with_bug("frozen-cache-clock", scenarios::CACHE), rust])
}

fn go_clients(setting: &Setting) -> Result<Vec<Client>> {
    let built_with = |tags| {
        let variables = vec![("GORACE", go::GORACE.into())];
        let command = vec![go::driver(setting, tags)?];
        anyhow::Ok(Client { language: "go", lacks: &[], bug: None, command, variables })
    };
    Ok(vec![built_with("")?, built_with("planted")?.with_bug("renumber", "counters")])
}

fn python_clients(setting: &Setting) -> Result<Vec<Client>> {
    let package = python::package(setting);
    let command = vec![python::interpreter(setting)?, package.join("tests/driver.py")];
    let variables = vec![("PYTHONPATH", package.join("src"))];
    let python = Client { language: "python", lacks: &[scenarios::CACHE], bug: None, command, variables };
    Ok(vec![python.with_bug("endless-lease", "locks"), python.with_bug("watch-from-now", "watches"), python])
}

fn judge(
    cell: &Cell<'_>,
    name: &str,
    scenario: Scenario,
    clients: &[Client],
    tally: &mut Tally,
) -> Result<()> {
    let takes_part =
        |client: &&Client| client.bug.is_none_or(|bug| bug.scenario == name) && !client.lacks.contains(&name);
    let correct = Vec::from_iter(clients.iter().filter(|client| client.bug.is_none()));
    let mut undecided = Vec::from_iter(clients.iter().filter(takes_part));
    for round in 1..=ROUNDS {
        let results =
            play(cell, &format!("{}/{name}-{round}", cell.directory()), scenario, &undecided, &correct);
        for (client, result) in std::mem::take(&mut undecided).into_iter().zip(results) {
            let title = format!("{name}, {}", client.name());
            match result {
                result if client.bug.is_none() => tally.check(&title, result),
                Err(error) if error.is::<Violation>() => {
                    tally.passed += 1;
                    tally.notes.push(format!("{title} was caught in round {round}: {error}"));
                }
                result if round < ROUNDS => {
                    println!("{title} was not caught in round {round}: {result:?}");
                    undecided.push(client);
                }
                result => tally.check(&title, result.and(Err(anyhow!("the planted bug was not caught")))),
            }
        }
        cell.heal()?;
        if undecided.is_empty() {
            break;
        }
    }
    Ok(())
}

/// Runs a scenario once, and returns the result of each client.
fn play(
    cell: &Cell<'_>,
    directory: &str,
    scenario: Scenario,
    clients: &[&Client],
    correct: &[&Client],
) -> Vec<Result<()>> {
    let rendezvous = Rendezvous::default();
    // All must have joined before the first one starts.
    let participants = Vec::from_iter(clients.iter().map(|client| {
        let directory = format!("{directory}/{}", client.name());
        Participant { cell, client, correct, directory, member: rendezvous.join() }
    }));
    thread::scope(|scope| {
        let threads = Vec::from_iter(participants.into_iter().map(|one| scope.spawn(move || scenario(&one))));
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|_| Err(anyhow!("the scenario panicked"))))
            .collect()
    })
}
