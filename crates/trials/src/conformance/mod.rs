//! `cargo xtask conformance`: lets programs that were written for etcd or Consul, and their tests, use Bramah.

mod side_by_side;
mod control;
mod etcdctl;
mod secured;
mod coredns;
mod moving;
mod history;
mod pair;
mod busy_standby;
mod live_move;
mod python_clients;
mod rust_client;
mod java_client;
mod movable_address;
mod patroni;
mod regions;
mod pebble;
mod acme;
mod go_tests;
mod vitess;
mod kubernetes_tests;
mod control_plane;
mod kubernetes;
mod kubernetes_idle;
mod kubelet;
mod chart;
mod floods;
mod consul_side_by_side;
mod consul;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use lexopt::Arg::Long;
use lexopt::ValueExt;
use xtask::suite::setting::Setting;
use xtask::suite::stores::Store;
use xtask::suite::tally::Tally;
use xtask::{go_programs, processes, suite, workspace};

struct Suite {
    name: &'static str,
    run: suite::Checks,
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

const SUITES: &[Suite] = &[
    Suite { name: "side-by-side", run: side_by_side::run, cost: Cost::Small },
    Suite { name: "etcdctl", run: etcdctl::run, cost: Cost::Small },
    Suite { name: "secured", run: secured::run, cost: Cost::Small },
    Suite { name: "coredns", run: coredns::run, cost: Cost::Small },
    Suite { name: "moving", run: moving::run, cost: Cost::Small },
    Suite { name: "live-move", run: live_move::run, cost: Cost::Small },
    Suite { name: "regions", run: regions::run, cost: Cost::Small },
    Suite { name: "etcd3gw", run: python_clients::etcd3gw, cost: Cost::Small },
    Suite { name: "tooz", run: python_clients::tooz, cost: Cost::Small },
    Suite { name: "python-etcd3", run: python_clients::etcd3, cost: Cost::Small },
    Suite { name: "rust-client", run: rust_client::run, cost: Cost::Small },
    Suite { name: "java-client", run: java_client::run, cost: Cost::Small },
    Suite { name: "consul-side-by-side", run: consul_side_by_side::run, cost: Cost::Small },
    Suite { name: "consul-cli", run: consul::command_line::at_follower, cost: Cost::Small },
    Suite { name: "consul-cli-agent", run: consul::command_line::at_agent, cost: Cost::Small },
    Suite { name: "consul-template", run: consul::template::run, cost: Cost::Small },
    Suite { name: "consul-opentofu", run: consul::opentofu::run, cost: Cost::Small },
    Suite { name: "consul-traefik", run: consul::traefik::run, cost: Cost::Small },
    Suite { name: "consul-prometheus", run: consul::prometheus::run, cost: Cost::Small },
    Suite { name: "consul-spring", run: consul::spring::run, cost: Cost::Small },
    Suite { name: "consul-nomad", run: consul::nomad::run, cost: Cost::Small },
    Suite { name: "consul-go-api", run: consul::go_api::run, cost: Cost::Large },
    Suite { name: "consul-patroni", run: patroni::through_an_agent, cost: Cost::Large },
    Suite { name: "consul-vault", run: consul::vault::run, cost: Cost::Large },
    Suite { name: "acme", run: acme::run, cost: Cost::Large },
    Suite { name: "patroni-pool", run: patroni::behind_the_proxy, cost: Cost::Large },
    Suite { name: "vitess", run: vitess::run, cost: Cost::Large },
    Suite { name: "patroni-move", run: patroni::moved, cost: Cost::Large },
    Suite { name: "patroni", run: patroni::run, cost: Cost::Large },
    Suite { name: "kubernetes-storage", run: kubernetes_tests::storage, cost: Cost::Large },
    Suite { name: "kubernetes-integration", run: kubernetes_tests::integration, cost: Cost::Large },
    Suite { name: "kubernetes", run: kubernetes::run, cost: Cost::Large },
    Suite { name: "kubernetes-move", run: kubernetes::moved, cost: Cost::Large },
    Suite { name: "helm", run: chart::run, cost: Cost::Large },
    Suite { name: "kubernetes-idle", run: kubernetes_idle::run, cost: Cost::Measurement },
    Suite { name: "floods", run: floods::run, cost: Cost::Measurement },
];

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let mut program = None;
    let mut only = Vec::new();
    let mut quick = false;
    let mut on_etcd = false;
    let mut on_consul = false;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("program") => program = Some(PathBuf::from(arguments.value()?)),
            Long("only") => only.extend(named(&arguments.value()?.string()?)?),
            Long("quick") => quick = true,
            Long("on-etcd") => on_etcd = true,
            Long("on-consul") => on_consul = true,
            other => return Err(other.unexpected().into()),
        }
    }
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let store = match (program, on_etcd, on_consul) {
        (None, true, false) => Store::Etcd(go_programs::etcd(&root)?.join("etcd")),
        (None, false, true) => Store::Consul(suite::consul::program(&root)?),
        (program, false, false) => suite::bramah(&root, program)?,
        _ => bail!("--program, --on-etcd and --on-consul exclude each other"),
    };

    let mut results = Vec::new();
    for suite in SUITES.iter().filter(|suite| only.is_empty() || only.contains(&suite.name)) {
        let began = Instant::now();
        let left_out = |why: &str| Tally { left_out: vec![why.to_owned()], ..Tally::default() };
        let tally = match suite.cost {
            _ if on_etcd && suite.is_for_consul() => left_out("--on-etcd"),
            _ if on_consul && !suite.is_for_consul() => left_out("--on-consul"),
            Cost::Measurement if only.is_empty() => left_out("a measurement, which only --only starts"),
            Cost::Large if only.is_empty() && quick => left_out("--quick"),
            _ => {
                println!("==> {}", suite.name);
                suite.tally(&root, &store, quick)
            }
        };
        results.push((suite.name, tally, began.elapsed()));
    }
    Ok(suite::summary(&results))
}

/// The suite with this name. `consul` stands for all suites of Consul's API.
fn named(name: &str) -> Result<Vec<&'static str>> {
    let found =
        SUITES.iter().filter(|suite| suite.name == name || (name == "consul" && suite.is_for_consul()));
    let found = Vec::from_iter(found.map(|suite| suite.name));
    let names = Vec::from_iter(SUITES.iter().map(|suite| suite.name)).join(", ");
    ensure!(!found.is_empty(), "{name:?} is not one of the suites: {names}");
    Ok(found)
}

impl Suite {
    fn is_for_consul(&self) -> bool {
        self.name.starts_with("consul-")
    }

    fn tally(&self, root: &Path, store: &Store, quick: bool) -> Tally {
        let setting = Setting { quick, ..Setting::new(root, store) };
        suite::run(&setting, &format!("conformance/{}", self.name), self.run)
    }
}
