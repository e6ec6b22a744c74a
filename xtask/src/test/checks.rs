//! The steps of the quick and the slow tier, and the order in which they run.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock};
use std::thread;

use anyhow::{Context, Result};

use super::rust_tests::{self, REAL_FAULTS};
use super::step::{Outcome, Step, stream};
use super::tiers::{Tier, Tiers};
use super::{basic, one_crate};
use crate::package::training::Training;
use crate::processes::lock;
use crate::shared_build::{self, Build, TestProgram, has_component};
use crate::suite::condition::Condition;
use crate::suite::setting::Setting;
use crate::suite::stores::Store;
use crate::{
    book, clients, dashboard, dependent, features, helm, monitoring, openapi, storm, tidy, trials, workspace,
};

/// Tests on real time come first, but on a busy machine the other steps still get a sixth as much as such a test.
const BACKGROUND_NICENESS: i32 = 8;

/// How many steps on real time run at once. With more, their replicas would starve each other.
const REAL_TIME_STEPS: usize = 2;

/// The test programs that only compute, or the module in them that does. They do not depend on real time.
const COMPUTING: [(&str, &str); 8] = [
    ("cell/model", ""),
    ("cell/it", "storage::crashes::"),
    ("checkers/it", ""),
    ("checkers/lib", ""),
    ("machine/it", ""),
    ("machine/lib", ""),
    ("balance/it", ""),
    ("balance/lib", ""),
];

/// The folders and packages of the crates that only the slow tier builds and tests.
const SLOW_CRATES: [(&str, &str); 2] = [("sim", "bramah-sim"), ("trials", "bramah-trials")];

/// A step that has not started yet.
type Pending<'a> = Box<dyn FnOnce() -> Step + Send + 'a>;

/// The steps that have not started, in the order in which they will.
#[derive(Default)]
struct Queues<'a> {
    /// These use real replicas, and so spend much of their time waiting.
    real_time: Vec<Pending<'a>>,
    /// These use the processor time that the others leave.
    computing: Vec<Pending<'a>>,
}

/// What the steps after the build share.
struct Built<'a> {
    root: &'a Path,
    is_full: bool,
    /// The folder with the programs.
    binaries: PathBuf,
    /// Each test program of the quick build, with the names of its tests.
    tests: Vec<(TestProgram, Vec<String>)>,
    /// The build of everything else, which runs beside the first slow steps.
    rest: OnceLock<Option<Build>>,
}

/// Which checks to run.
pub(super) struct Scope<'a> {
    pub(super) tiers: &'a [Tier],
    /// With wider searches.
    pub(super) is_full: bool,
    /// Without those quick tests that the basic tier runs as well.
    pub(super) skips_basic: bool,
}

pub(super) fn run(root: &Path, scope: Scope<'_>) -> Result<Vec<Step>> {
    let Scope { tiers, is_full, skips_basic } = scope;
    let slow_tests = Tiers::read(root)?;
    let is_quick = tiers.contains(&Tier::Quick);
    let mut build = None;
    let mut steps = thread::scope(|scope| {
        let beside = scope.spawn(|| if is_quick { without_build(root) } else { Vec::new() });
        let building = Step::run("build", || {
            build = Some(first_build(root, tiers)?);
            Ok(Outcome { passed: u64::from(is_quick), ..Outcome::default() })
        });
        Vec::from_iter(beside.join().expect("no panic").into_iter().chain([building]))
    });
    let Some(build) = build else { return Ok(steps) };
    let listed = build.programs.iter().map(|program| Ok((program.clone(), rust_tests::list(program, &[])?)));
    let binaries = workspace::target(root)?.join("debug");
    let tests = listed.collect::<Result<_>>()?;
    let built = Built { root, is_full, binaries, tests, rest: OnceLock::new() };
    if is_quick {
        steps.push(Step::run("clippy", || Ok(rust_tests::lints(root, &build))));
        let all = built
            .tests
            .iter()
            .flat_map(|(program, names)| names.iter().map(|name| (&*program.name, &**name)));
        steps.push(problems("list of slow tests", || Ok(slow_tests.unused(all))));
    }

    let mut queues = Queues::default();
    if tiers.contains(&Tier::Slow) {
        built.add_first_slow(&mut queues);
    }
    if is_quick {
        // These come early, because they also compile and install what the clients' tests need.
        queues
            .computing
            .extend(clients::LINTS.iter().map(|suite| built.client_step(suite, Condition::USUAL)));
    }
    let is_wanted = |program: &str, test: &str| {
        tiers.contains(&slow_tests.of(program, test))
            && !(skips_basic && basic::has(&slow_tests, program, test))
    };
    built.add_rust_tests(is_wanted, &mut queues);
    if is_quick {
        built.add_quick(&mut queues);
    }
    if tiers.contains(&Tier::Slow) {
        built.add_slow(&mut queues);
    }
    if is_full {
        built.add_full(&mut queues);
    }
    steps.extend(queues.work_off());
    Ok(steps)
}

/// Builds what the first steps of these tiers need.
fn first_build(root: &Path, tiers: &[Tier]) -> Result<Build> {
    // Some slow tests run examples.
    let driver = format!("--example={}", clients::RUST_DRIVER);
    let examples = if tiers.contains(&Tier::Slow) { "--examples" } else { &driver };
    let mut arguments = vec!["build", "--keep-going", "--workspace", "--tests", examples];
    arguments.extend(SLOW_CRATES.iter().flat_map(|(_, package)| ["--exclude", package]));
    shared_build::build(root, &arguments)
}

fn without_build(root: &Path) -> Vec<Step> {
    let optional = |name, check: fn(&Path) -> _, not_installed| {
        Step::run(name, || Ok(Outcome::of_optional(name, check(root), not_installed)))
    };
    vec![
        Step::run("format", || {
            cargo_tool(root, &["fmt", "--all", "--check"], "rustup component add rustfmt")
        }),
        problems("tidy", || tidy::problems(root)),
        optional("monitoring", monitoring::problems, monitoring::NOT_INSTALLED),
        optional("helm", helm::problems, helm::NOT_INSTALLED),
        optional("book", book::problems, book::NOT_INSTALLED),
        problems("list of features", || shared_build::missing_features(root)),
        problems("features of the demo", || basic::unshared(root)),
    ]
}

impl Built<'_> {
    fn bramah(&self) -> PathBuf {
        self.binaries.join("bramah")
    }

    /// Waits for the build of everything.
    fn rest(&self) -> Result<&Build> {
        let arguments = ["build", "--keep-going", "--workspace", "--all-targets"];
        let build = self.rest.get_or_init(|| {
            shared_build::build(self.root, &arguments).inspect_err(|error| eprintln!("xtask: {error:#}")).ok()
        });
        build.as_ref().context("the rest does not build (see above)")
    }

    fn add_rust_tests<'a>(&'a self, is_wanted: impl Fn(&str, &str) -> bool, queues: &mut Queues<'a>) {
        for (program, names) in &self.tests {
            let mut names = names.clone();
            names.retain(|name| is_wanted(&program.name, name));
            let mut take = |title: &str, beginning: &str| {
                let taken = Vec::from_iter(names.extract_if(.., |name| name.starts_with(beginning)));
                let has_tests = !taken.is_empty();
                has_tests
                    .then(|| pending(title, move || Ok(rust_tests::run(program, &taken, self.is_full, &[]))))
            };
            queues.real_time.splice(..0, take("faults", REAL_FAULTS));
            if let Some((_, module)) = COMPUTING.iter().find(|(name, _)| *name == program.name) {
                let title = format!("{} {}", program.name, module.trim_end_matches(':'));
                queues.computing.extend(take(title.trim_end(), module));
            }
            queues.real_time.extend(take(&program.name, ""));
        }
    }

    fn add_quick<'a>(&'a self, queues: &mut Queues<'a>) {
        queues.computing.push(self.dashboard_step("dashboard", dashboard::WITHOUT_BROWSER));
        queues.real_time.extend(self.in_usual_condition(&clients::SCENARIOS));
    }

    /// Other steps need this build, so it begins first.
    fn add_first_slow<'a>(&'a self, queues: &mut Queues<'a>) {
        queues
            .computing
            .push(pending("build of the rest", || Ok(rust_tests::lints(self.root, self.rest()?))));
        queues.computing.push(self.client_step(&clients::ANALYSIS, Condition::USUAL));
    }

    fn add_slow<'a>(&'a self, queues: &mut Queues<'a>) {
        let root = self.root;
        queues.computing.extend(SLOW_CRATES.map(|(folder, _)| {
            pending(folder, move || {
                let mut outcome = Outcome::default();
                for program in
                    self.rest()?.programs.iter().filter(|it| it.name.split('/').next() == Some(folder))
                {
                    outcome.add(rust_tests::run(
                        program,
                        &rust_tests::list(program, &[])?,
                        self.is_full,
                        &[],
                    ));
                }
                Ok(outcome)
            })
        }));
        queues.computing.extend([
            pending("doc tests", move || {
                self.rest().and_then(|_| rust_tests::doc_tests(root, &["--workspace"], &[]))
            }),
            pending("shared build", move || {
                self.rest()?;
                Ok(Outcome::of_problems("shared build", one_crate::unshared(root)))
            }),
            pending("docs of the client", move || {
                // The shared build has all of the client's features.
                let arguments = ["doc", "--no-deps", "--lib", "--package=bramah-client"];
                Ok(rust_tests::findings(&shared_build::build(root, &arguments)?))
            }),
            pending("licences", move || {
                let arguments =
                    ["deny", "--locked", "--log-level=error", "check", "licenses", "bans", "sources"];
                cargo_tool(root, &arguments, "cargo install --locked cargo-deny")
            }),
        ]);
        // It uses all cores, so none is idle at the end.
        queues.computing.push(pending("storm", move || {
            self.rest()?;
            let (passed, failures) =
                storm::fixed_share(root, &self.binaries.join("bramah-storm"), self.is_full)?;
            Ok(Outcome { passed, failures, ..Outcome::default() })
        }));
        queues.real_time.extend(clients::OWN_TESTS.iter().filter_map(|suite| self.in_usual_condition(suite)));
        queues.real_time.extend(self.in_usual_condition(&clients::JAVA_SCENARIOS));
        queues.real_time.push(self.client_step(&clients::JAVA_TESTS, Condition::USUAL));
        queues.real_time.extend([
            match dashboard::has_browser() {
                true => self.dashboard_step("browser", dashboard::IN_BROWSER),
                false => {
                    pending("browser", || Ok(Outcome::left_out("browser", "`chromium` is not on the PATH")))
                }
            },
            pending("openapi", move || {
                Ok(Outcome::of_tally("openapi", openapi::tally(root, &self.bramah())))
            }),
            pending("etcd3gw", move || {
                self.rest()?;
                Ok(Outcome::of_tally("etcd3gw", trials::conformance(root, "etcd3gw", &self.bramah())?))
            }),
        ]);
    }

    fn add_full<'a>(&'a self, queues: &mut Queues<'a>) {
        for condition in Condition::ALL {
            queues
                .real_time
                .extend(clients::with_conditions().map(|suite| self.client_step(suite, condition)));
        }
        queues
            .real_time
            .extend(clients::INSTALLS.iter().map(|suite| self.client_step(suite, Condition::USUAL)));
        queues.real_time.push(Box::new(|| {
            problems("training of the packages", || {
                let folder = self.binaries.join("training");
                Training { program: &self.bramah(), folder: &folder }.run().map(|()| Vec::new())
            })
        }));
        queues.computing.extend::<[Pending<'a>; 2]>([
            Box::new(|| problems("features", || features::problems(self.root))),
            Box::new(|| problems("dependent", || dependent::check(self.root).map(|()| Vec::new()))),
        ]);
    }

    fn dashboard_step<'a>(&'a self, name: &'a str, scripts: &'a [&str]) -> Pending<'a> {
        pending(name, move || {
            let found = dashboard::problems(self.root, &self.bramah(), scripts);
            Ok(Outcome::of_optional(name, found, dashboard::NOT_INSTALLED))
        })
    }

    /// `None` with `--full`, which runs the suite in every condition.
    fn in_usual_condition<'a>(&self, suite: &'a clients::Suite) -> Option<Pending<'a>> {
        (!self.is_full).then(|| self.client_step(suite, Condition::USUAL))
    }

    fn client_step<'a>(&self, suite: &'a clients::Suite, condition: Condition) -> Pending<'a> {
        let setting = Setting { condition, ..Setting::new(self.root, &Store::Bramah(self.bramah())) };
        pending(&suite.title(condition), move || {
            Ok(Outcome::of_tally(&suite.title(condition), suite.tally(&setting)))
        })
    }
}

impl Queues<'_> {
    fn work_off(self) -> Vec<Step> {
        let [real_time, computing] =
            [self.real_time, self.computing].map(|steps| Mutex::new(steps.into_iter()));
        let work_off = |queue| {
            let next = || Iterator::next(&mut *lock(queue));
            std::iter::from_fn(next).map(|pending: Pending<'_>| pending()).collect::<Vec<_>>()
        };
        thread::scope(|scope| {
            let mut workers =
                Vec::from_iter((0..REAL_TIME_STEPS).map(|_| scope.spawn(|| work_off(&real_time))));
            // Each step is parallel in itself. The second worker fills the cores while the first waits for its last test.
            for _ in 0..2 {
                workers.push(scope.spawn(|| {
                    // On Linux this applies to this thread, and to what it starts.
                    let _ = rustix::process::nice(BACKGROUND_NICENESS);
                    work_off(&computing)
                }));
            }
            workers.into_iter().flat_map(|worker| worker.join().expect("no panic")).collect()
        })
    }
}

fn pending<'a>(name: &str, check: impl FnOnce() -> Result<Outcome> + Send + 'a) -> Pending<'a> {
    let name = name.to_owned();
    Box::new(move || Step::run(&name, check))
}

/// Runs a check of this program, which counts as one test.
fn problems(name: &str, check: impl FnOnce() -> Result<Vec<String>>) -> Step {
    Step::run(name, || Ok(Outcome::of_problems(name, check())))
}

/// Runs a cargo command that may not be installed.
fn cargo_tool(root: &Path, arguments: &[&str], installer: &str) -> Result<Outcome> {
    let name = format!("cargo {}", arguments[0]);
    if !has_component(root, arguments[0]) {
        return Ok(Outcome::left_out(&name, &format!("not installed; `{installer}` installs it")));
    }
    let succeeded = stream(workspace::cargo(root, arguments), |_| true)?;
    Ok(Outcome::of_problems(&name, Ok(Vec::from_iter((!succeeded).then(|| "see above".to_owned())))))
}
