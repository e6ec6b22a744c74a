//! The commands of `cargo xtask`, and what the crate `trials` shares with them.
//!
//! It starts other programs (cargo, etcd, `bramah`) and parses their output. It uses no crate of the
//! workspace, so that it compiles in seconds, and can test a workspace that does not compile.

#![allow(
    missing_docs,
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "no user sees this crate"
)]

pub mod processes;
pub mod workspace;
mod shared_build;
pub mod ports;
pub mod relay;
pub mod http;
pub mod go_programs;
mod features;
pub mod figures;
pub mod helm;
mod dashboard;
pub mod suite;
mod trials;
mod monitoring;
mod openapi;
mod upgrade;
mod test_cell;
mod clients;
mod dependent;
mod markdown;
mod tidy;
mod book;
mod storm;
pub mod package;
mod test;

use std::process::ExitCode;

use anyhow::{Result, bail};
use lexopt::Arg::{Long, Short, Value};

const USAGE: &str = "\
Usage: cargo xtask COMMAND [OPTIONS]

  test                 the basic tests, which need only Rust and a C compiler, and share the build of the README's demo
                         --quick  the checks before a commit: format, lints, type checks, and the fast tests of every part
                         --quick --skip-basic  these without the basic tests
                         --slow   the other checks of CI: slow tests, more real faults, storms, a browser, and the Go and Python tests
                         --full   all tiers, and all seeds that once failed, each feature of the client, the clients in every condition
                                  and their installation, `dependent`, `portable`, and wider searches
  test CRATE [FILTER]  build and run only the tests of one crate, quick and slow, whose names contain FILTER
                         CRATE is a folder in crates/, or xtask; CRATE/lib, CRATE/it or CRATE/doc is only that kind of test
                         cell/model is the model of the departures from Raft
                         --full   with wider searches
                         -- ARGUMENTS  for the test programs, such as --nocapture
  portable             type-check for macOS and Windows, and run the demo, `dev` and `lock` on the modules that they use
  tidy                 check rules of this repository that no compiler knows
  docs                 update the figures of the manual, check its links, and build it into target/book with `mdbook`
  monitoring           check alerts and the example configuration with the `promtool` of Prometheus, if it is installed
                         --program PATH  also let Prometheus scrape a cell of this program, and try alerts and dashboard
  helm                 check the Helm chart, and that the manifest for Kubernetes agrees with it, if `helm` is installed
                         --write  first generate the manifest from the chart
  conformance          let programs that were written for etcd or Consul, and their tests, use Bramah; installs what they need
                         --only SUITE    one suite, named as in the summary, or `consul` for all of that API; may be repeated
                         --quick         without Kubernetes, Patroni and Vault, and with fewer random calls
                         --program PATH  test an existing program, instead of building one
                         --on-etcd       test etcd instead, to see whether a failure is Bramah's
                         --on-consul     the same with Consul
  clients              lint and test the Go, Python and Java clients, and run the scenarios for all clients
                         --only PREFIX   go, python, java, scenarios, or a name in the summary; may be repeated
                         --only install  install the committed clients from a git URL, and run their examples
                         --only quiet    idle clients hold locks for a minute, while their sessions move between replicas
                         --condition NAME  only the tests, on a cell that is new, restored (the default), upgraded, distant,
                                         secured, proxied or mounted, or `all`; may be repeated
                         --program PATH  use an existing `bramah`, instead of building one
                         --released PATH  an existing `bramah` of the last release to upgrade from, instead of building one
  dependent            check a new crate that gets the last commit from a git URL, without our lock file
  bench --peer etcd    run Bramah and etcd alternately on this machine, and compare them
                         --suite NAME files (the default), locks, http, go for the Go clients, etcd for its protocol at both,
                                      lan for round trips of 1 ms and syncs of 2 ms, or secure for mutual TLS and permissions
                         --quick      only write_1, write_256, read_256 and counter_64, in less than five minutes
                         --only KEY   one measurement, named as in the table; may be repeated
                         --seconds S  duration of each measurement (10; with --quick 5)
                         --turns N    number of turns of each system (3); the results are medians
                         --kills N    for `failover` and `silent_leader`: how many leaders fail in each system (9)
                         --baseline PATH  compare with another `bramah` instead of etcd
                         --json       print one JSON object on one line at the end
  bench --peer etcd --suite cache  cached reads, and writes to a file that up to 1,000 clients cache
                         --seconds S  duration of each measurement (4)
                         --turns N    number of turns of each system (3; with --quick 1); the results are medians
                         --picture FILE  draw the times of the writes, as SVG
                         --json       print one JSON object on one line at the end
  bench --peer etcd --suite sessions  many live sessions: at rest, under a flood of writes, and through a leader kill
                         --sessions N  how many (100000)
                         --applications N  among how many applications, whose sessions share connections (1)
                         --proxy      the sessions use `bramah proxy --cell`
                         --seconds S  how long they rest (600; with --quick 20)
                         --json       print one JSON object on one line at the end
  bench --suite kubernetes  a model of a large cluster, through compactions, a full list, a leader kill and a replaced replica
                         --peer etcd  run etcd first, and compare
                         --nodes N --node-bytes B  the nodes (5000) and their size (2000)
                         --pods N --pod-bytes B[-B]  the pods (150000) and their sizes (10000-20000)
                         --churn N    pods that are replaced in a second (20)
                         --seconds S  duration (900)
                         --compact-seconds S  compaction interval (300, or a third of a shorter run)
                         --check-seconds S  how often each API server reads everything to check its caches (375; 0 for never)
                         --key-lists  each API server also lists all keys once a minute
                         --replicas N  1 or 3 (3)
                         --range-stream  list with RangeStream instead of pages
                         --quota BYTES  Bramah's quota, such as 16GiB, instead of its default
                         --gigabytes A,B  instead, load this many GB of pods into one replica, and compare the sizes
                         --quick      a small cluster for 40 s, with a generator that is not optimised
                         --json       print one JSON object on one line at the end
  bench --peer consul  puts, consistent reads and blocking queries of Consul's API, at Consul and at Bramah
                         --quick      with a tenth of the idle queries and checks, and a generator that is not optimised
                         --seconds S  duration of each measurement (3; with --quick 1)
                         --turns N    number of turns of each system (3; with --quick 1); the results are medians
                         --json       print one JSON object on one line at the end
  bench --peer nginx   the same with bramah proxy and nginx, each alone on one core; installs Debian packages
                         --quick      in less than five minutes
                         --only KEY   one measurement, named as in the table; may be repeated
                         --seconds S  duration of each measurement (10; with --quick 4)
                         --turns N    number of turns of each proxy (5; with --quick 2); the results are medians
                         --json       print one JSON object on one line at the end
  bench --peer nsd     the same with the DNS server and NSD, each alone on one core; installs Debian packages
                         --quick      with shorter measurements
                         --seconds S  duration of each measurement (5; with --quick 4)
                         --turns N    number of turns of each server (3); the results are medians
                         --json       print one JSON object on one line at the end
  bench --suite cells  the lag of a mirror, and the load of counters that are spread over four cells
                         --rate N     writes a second for each cell; also --quick, --seconds N, --turns N and --json
  bench --suite costs  measure the memory and CPU time of idle replicas, and the cost of TLS, the log archive and permissions
                         --only VARIANT  tls, archive, or closed for all settings of `bramah init`
                         --seconds S  duration of each load (4)
                         --turns N    number of turns of each variant (3); the results are medians
                         --json       print one JSON object on one line at the end
  bench --suite footprint  memory, idle system calls, disk bytes of keep-alives, and queued lock commands; also --peer etcd and --json
  bench --suite fleet  what a change of health costs in a large catalog, beside Consul; then a fleet of agents through faults
                         --only PART  `changes` or `agents`
                         --agents N   number of agents (10,000), each with 17.2 instances on average
                         --seconds S  duration of each measurement (20); also --quick and --json
  bench --suite bulk   the latency of small writes after loading 1.5 GB, and while a follower is replaced; also --json
                         --only PART  all_on_disk, or leader_on_disk or follower_on_disk with the others in /dev/shm
  bench --suite instructions  count the instructions of all replicas with callgrind; also --only KEY, --seconds S (10) and --json
  bench … --record     put the results into docs/figures.json, and from there into the README and the manual;
                         without --program or --release, it builds the binary of the Debian package
  bench … --program PATH  measure an existing program, instead of building one with the profile `measure`
  bench … --release    measure a release build, which takes much longer to build
  package all          build the archives, the Debian package, the wheel, the jar and the chart into target/dist, with checksums
                         --arch NAME  only the archive for x86_64 or aarch64, beside the other packages
  package deb          build the Debian package with the program, its unit, settings, manual and completions
                         --program PATH  an existing program to put into it, instead of building one
  package tar          build archives with a static binary for x86_64 and aarch64, and their checksums
                         --arch NAME  only one of the two
  package notices      print the licences of all crates that the program contains
  upgrade              upgrade a cell under load from the program of the last release to the present one
                         --from COMMIT   release to begin with, built below the target folder (the last release)
                         --program PATH  an existing program to begin with, instead of building one
  soak [--minutes M]   run three replicas under full load without faults, and watch elections, memory and disk
                         --minutes M  duration (10, or 60 with --churn)
                         --churn      create and end things of all kinds under new names, and check that nothing keeps growing
                         --rounds N   with --churn: how many of each kind, unless fewer fit into the time (1000000)
                         --picture F  with --churn: draw the sizes into this SVG file
                         --program P  an existing `bramah` instead of building one
                         --json       print one JSON object on one line at the end
  storm [--minutes M]  simulate cells under faults on all cores, one process for each seed, and check every answer
                         --minutes M  run random seeds for this long, instead of seeds 1 to N
                         --seeds N    number of seeds (16)
                         --seed S     run one seed, and draw a picture of what happened
                         --bugs       plant each known bug, and check that the storm finds it
                         --leader-crashes N  draw how long clients are not served after this many crashes
                         --jobs N     number of seeds at the same time (the number of cores)
                         --json       print one JSON object on one line at the end
                         --faults A,B --seconds S --replicas N --think MS --bug NAME: see `bramah-storm --help`";

/// Prints the error of a command, if it has one.
pub fn exit_code(result: Result<ExitCode>) -> ExitCode {
    result.unwrap_or_else(|error| {
        eprintln!("xtask: {error:#}");
        ExitCode::FAILURE
    })
}

/// Runs the command that the arguments name.
pub fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let command = match arguments.next()? {
        Some(Value(command)) => command,
        Some(Long("help") | Short('h')) => return help(),
        Some(other) => return Err(other.unexpected().into()),
        None => bail!("the command is missing\n\n{USAGE}"),
    };
    match command.to_str() {
        Some("test") => test::run(arguments),
        Some("portable") => test::run_portable(arguments),
        Some("tidy") => tidy::run(arguments),
        Some("docs") => book::run(arguments),
        Some("monitoring") => monitoring::run(arguments),
        Some("helm") => helm::run(arguments),
        Some("clients") => clients::run(arguments),
        Some("dependent") => dependent::run(arguments),
        Some("bench" | "soak" | "conformance") => {
            trials::replace_this([command].into_iter().chain(arguments.raw_args()?))
        }
        Some("storm") => storm::run(arguments),
        Some("package") => package::run(arguments),
        Some("upgrade") => upgrade::run(arguments),
        Some("help") => help(),
        _ => bail!("{command:?} is not a command\n\n{USAGE}"),
    }
}

fn help() -> Result<ExitCode> {
    println!("{USAGE}");
    Ok(ExitCode::SUCCESS)
}

/// Returns an error if there are further arguments.
fn no_more(mut arguments: lexopt::Parser) -> Result<()> {
    match arguments.next()? {
        Some(extra) => Err(extra.unexpected().into()),
        None => Ok(()),
    }
}
