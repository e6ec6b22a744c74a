//! The options of the suite.

use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lexopt::Arg::Long;
use lexopt::{Parser, ValueExt};

use crate::bench::report::PEER;

/// A value begins with a stamp. Both stores accept requests of 1.5 MiB by default.
pub(super) const VALUE_BYTES: RangeInclusive<u64> = 8..=1 << 20;

#[derive(Debug, Clone, Default)]
pub(super) struct Plan {
    pub(super) nodes: u64,
    pub(super) node_bytes: u64,
    pub(super) pods: u64,
    pub(super) pod_bytes: (u64, u64),
    /// How many pods are replaced in a second.
    pub(super) churn: u64,
    pub(super) duration: Duration,
    pub(super) compaction_interval: Duration,
    /// How often each API server reads all objects to check its caches. Zero means never.
    pub(super) check_interval: Duration,
    pub(super) key_lists: bool,
    pub(super) replicas: usize,
    pub(super) range_stream: bool,
    /// The sizes to compare. If there are any, they replace the scenario.
    pub(super) gigabytes: Vec<f64>,
    pub(super) quota: Option<String>,
    pub(super) with_etcd: bool,
    pub(super) quick: bool,
    pub(super) json: bool,
}

impl Plan {
    pub(super) fn read(mut arguments: Parser) -> Result<Self> {
        let quick = arguments.raw_args()?.as_slice().iter().any(|word| word == "--quick");
        let (nodes, pods, churn, mut seconds) =
            if quick { (500, 2_000, 5, 40) } else { (5_000, 150_000, 20, 900) };
        let mut plan = Plan {
            nodes,
            node_bytes: 2_000,
            pods,
            pod_bytes: (10_000, 20_000),
            churn,
            check_interval: Duration::from_secs(375),
            replicas: 3,
            quick,
            ..Plan::default()
        };
        let mut interval = None;
        while let Some(argument) = arguments.next()? {
            let Long(name) = argument else { return Err(argument.unexpected().into()) };
            let name = name.to_owned();
            let mut text = || arguments.value()?.string();
            let number = |text: &str, range: RangeInclusive<u64>| {
                let number = text.parse().ok().filter(|number| range.contains(number));
                number.with_context(|| {
                    format!("--{name} needs a number from {} to {}, not {text:?}", range.start(), range.end())
                })
            };
            match name.as_str() {
                "suite" => drop(text()?),
                "peer" => {
                    ensure!(text()? == PEER, "this suite compares only with --peer {PEER}");
                    plan.with_etcd = true;
                }
                "nodes" => plan.nodes = number(&text()?, 1..=1_000_000)?,
                "node-bytes" => plan.node_bytes = number(&text()?, VALUE_BYTES)?,
                "pods" => plan.pods = number(&text()?, 1..=100_000_000)?,
                "pod-bytes" => {
                    let text = text()?;
                    let (least, most) = text.split_once('-').unwrap_or((&text, &text));
                    let least = number(least, VALUE_BYTES)?;
                    plan.pod_bytes = (least, number(most, least..=*VALUE_BYTES.end())?);
                }
                "churn" => plan.churn = number(&text()?, 0..=10_000)?,
                "seconds" => seconds = number(&text()?, 10..=3_600)?,
                "compact-seconds" => interval = Some(number(&text()?, 1..=3_600)?),
                "replicas" => plan.replicas = number(&text()?, 1..=3)? as usize,
                "gigabytes" => plan.gigabytes = text()?.split(',').map(gigabytes).collect::<Result<_>>()?,
                "quota" => plan.quota = Some(text()?),
                "range-stream" => plan.range_stream = true,
                "check-seconds" => plan.check_interval = Duration::from_secs(number(&text()?, 0..=3_600)?),
                "key-lists" => plan.key_lists = true,
                "json" => plan.json = true,
                "quick" => {}
                _ => return Err(Long(&name).unexpected().into()),
            }
        }
        ensure!(plan.replicas != 2, "--replicas must be 1 or 3");
        let interval = interval.unwrap_or((seconds / 3).min(300));
        ensure!(interval < seconds, "--compact-seconds must be less than --seconds");
        Ok(Plan {
            duration: Duration::from_secs(seconds),
            compaction_interval: Duration::from_secs(interval),
            ..plan
        })
    }
}

fn gigabytes(text: &str) -> Result<f64> {
    let size = text.trim().parse().ok().filter(|size| (0.001..=100.0).contains(size));
    size.with_context(|| format!("--gigabytes needs numbers from 0.001 to 100, such as 1,10, not {text:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(line: &str) -> Result<Plan> {
        Plan::read(Parser::from_args(line.split(' ')))
    }

    #[test]
    fn options_override_quick_and_a_short_run_compacts_sooner() {
        let plan = plan("--nodes 7 --quick --pod-bytes 4000 --seconds 90").unwrap();
        assert_eq!((plan.nodes, plan.pods, plan.pod_bytes), (7, 2_000, (4_000, 4_000)));
        assert_eq!(plan.compaction_interval.as_secs(), 30);
    }

    #[test]
    fn an_error_names_its_option() {
        for line in
            ["--replicas 2", "--pod-bytes 900-800", "--pods 5k", "--gigabytes NaN", "--compact-seconds 900"]
        {
            let error = plan(line).unwrap_err().to_string();
            assert!(error.starts_with(line.split(' ').next().unwrap()), "{error}");
        }
    }
}
