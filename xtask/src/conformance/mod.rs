//! `cargo xtask conformance`: lets programs that were written for etcd, and their tests, use Bramah.

mod tally;
mod programs;
mod stores;
mod setting;
mod side_by_side;
mod control;
mod etcdctl;
mod secured;
mod coredns;
mod moving;
mod python_clients;
mod rust_client;
mod patroni;
mod kubernetes_tests;
mod control_plane;
mod kubernetes;
mod kubernetes_idle;
mod kubelet;
mod chart;
mod floods;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use lexopt::Arg::Long;
use lexopt::ValueExt;

use self::setting::Setting;
use self::stores::Store;
use self::tally::Missing;
pub(crate) use self::tally::Tally;
use crate::processes::{self, Process};
use crate::{go_programs, workspace};

const BUILD_WITHIN: Duration = Duration::from_secs(60 * 60);

struct Suite {
    name: &'static str,
    run: fn(&Setting, &mut Tally) -> Result<()>,
    cost: Cost,
}

#[derive(PartialEq)]
enum Cost {
    Small,
    /// It builds Kubernetes or waits for minutes, and `--quick` leaves it out.
    Large,
    /// It needs a machine that does nothing else, and only runs if it is named.
    Measurement,
}

const ETCD3GW: Suite = Suite { name: "etcd3gw", run: python_clients::etcd3gw, cost: Cost::Small };

const SUITES: &[Suite] = &[
    Suite { name: "side-by-side", run: side_by_side::run, cost: Cost::Small },
    Suite { name: "etcdctl", run: etcdctl::run, cost: Cost::Small },
    Suite { name: "secured", run: secured::run, cost: Cost::Small },
    Suite { name: "coredns", run: coredns::run, cost: Cost::Small },
    Suite { name: "moving", run: moving::run, cost: Cost::Small },
    ETCD3GW,
    Suite { name: "tooz", run: python_clients::tooz, cost: Cost::Small },
    Suite { name: "python-etcd3", run: python_clients::etcd3, cost: Cost::Small },
    Suite { name: "rust-client", run: rust_client::run, cost: Cost::Small },
    Suite { name: "patroni", run: patroni::run, cost: Cost::Large },
    Suite { name: "kubernetes-storage", run: kubernetes_tests::storage, cost: Cost::Large },
    Suite { name: "kubernetes-integration", run: kubernetes_tests::integration, cost: Cost::Large },
    Suite { name: "kubernetes", run: kubernetes::run, cost: Cost::Large },
    Suite { name: "helm", run: chart::run, cost: Cost::Large },
    Suite { name: "kubernetes-idle", run: kubernetes_idle::run, cost: Cost::Measurement },
    Suite { name: "floods", run: floods::run, cost: Cost::Measurement },
];

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let (mut program, mut only, mut quick, mut on_etcd) = (None, Vec::new(), false, false);
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("program") => program = Some(PathBuf::from(arguments.value()?)),
            Long("only") => only.push(named(&arguments.value()?.string()?)?),
            Long("quick") => quick = true,
            Long("on-etcd") => on_etcd = true,
            other => return Err(other.unexpected().into()),
        }
    }
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let store = match (program, on_etcd) {
        (Some(_), true) => bail!("--on-etcd takes no --program"),
        (None, true) => Store::Etcd(go_programs::etcd(&root)?.join("etcd")),
        (Some(program), false) => bramah(&program)?,
        (None, false) => build(&root)?,
    };

    let mut results = Vec::new();
    for suite in SUITES.iter().filter(|suite| only.is_empty() || only.contains(&suite.name)) {
        let began = Instant::now();
        let left_out = |why: &str| Tally { left_out: vec![why.to_owned()], ..Tally::default() };
        let tally = match suite.cost {
            Cost::Measurement if only.is_empty() => left_out("a measurement, which only --only starts"),
            Cost::Large if only.is_empty() && quick => left_out("--quick"),
            _ => {
                println!("==> {}", suite.name);
                suite.tally(&root, &store, quick)
            }
        };
        results.push((suite.name, tally, began.elapsed()));
    }
    Ok(summary(&results))
}

/// The share of `cargo xtask test`: it needs only Python, and takes less than a minute.
pub(crate) fn fixed_share(root: &Path, program: &Path) -> Tally {
    ETCD3GW.tally(root, &Store::Bramah(program.to_owned()), true)
}

fn named(name: &str) -> Result<&'static str> {
    let names = || SUITES.iter().map(|suite| suite.name);
    let found = names().find(|known| *known == name);
    found
        .with_context(|| format!("{name:?} is not one of the suites: {}", Vec::from_iter(names()).join(", ")))
}

fn bramah(program: &Path) -> Result<Store> {
    Ok(Store::Bramah(
        program.canonicalize().with_context(|| format!("{} does not exist", program.display()))?,
    ))
}

/// Builds it as for the tests, with assertions.
fn build(root: &Path) -> Result<Store> {
    let cargo = workspace::cargo(root, &["build", "--package", "bramah", "--bin", "bramah"]);
    if !Process::spawn(cargo)?.wait(BUILD_WITHIN)? {
        bail!("bramah does not build (see above)");
    }
    bramah(&workspace::target(root)?.join("debug").join("bramah"))
}

impl Suite {
    fn tally(&self, root: &Path, store: &Store, quick: bool) -> Tally {
        let mut tally = Tally::default();
        let ran = workspace::target(root).and_then(|target| {
            let folder = target.join("conformance").join(self.name);
            programs::new_folder(&folder)?;
            let setting = Setting { root: root.to_owned(), store: store.clone(), folder, quick };
            let ran = (self.run)(&setting, &mut tally);
            if !tally.failures.is_empty() {
                println!("{}: the logs are in {}", self.name, setting.folder.display());
            }
            ran
        });
        match ran {
            Err(error) if error.is::<Missing>() => tally.left_out.push(format!("{error:#}")),
            Err(error) => tally.failures.push(format!("{error:#}")),
            Ok(()) if tally.passed == 0 => tally.failures.push("no test passed".to_owned()),
            Ok(()) => {}
        }
        tally
    }
}

fn summary(results: &[(&str, Tally, Duration)]) -> ExitCode {
    let counts = |passed, failed, left_out| format!("{passed} passed, {failed} failed, {left_out} left out");
    let (mut passed, mut failed, mut left_out) = (0, 0, 0);
    println!("\n==> summary");
    for (name, tally, took) in results {
        let line = counts(tally.passed, tally.failures.len(), tally.left_out.len());
        println!("{name:<23} {line:<40} {:>6.1} s", took.as_secs_f64());
        passed += tally.passed;
        failed += tally.failures.len();
        left_out += tally.left_out.len();
    }
    let list = |title: &str, pick: fn(&Tally) -> &Vec<String>| {
        let all = results.iter().flat_map(|(name, tally, _)| pick(tally).iter().map(move |one| (name, one)));
        for (index, (name, one)) in all.enumerate() {
            if index == 0 {
                println!("\n{title}:");
            }
            println!("  {name}: {one}");
        }
    };
    list("Figures", |tally| &tally.notes);
    list("Left out", |tally| &tally.left_out);
    list("Failed", |tally| &tally.failures);
    println!("\n{}", counts(passed, failed, left_out));
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
