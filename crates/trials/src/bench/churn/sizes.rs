//! What each process takes over time, and whether that has stopped growing.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use xtask::http;

use crate::bench::usage::{Usage, disk_bytes};

const MIB: f64 = 1_048_576.0;
/// By how much a peak may grow.
const SHARE: f64 = 0.05;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Measure {
    Memory,
    Folder,
    Descriptors,
    Series,
}

impl Measure {
    pub(super) const ALL: [Measure; 4] =
        [Measure::Memory, Measure::Folder, Measure::Descriptors, Measure::Series];

    pub(super) fn title(self) -> &'static str {
        match self {
            Measure::Memory => "resident memory, MiB",
            Measure::Folder => "data folder, MiB",
            Measure::Descriptors => "open descriptors",
            Measure::Series => "metric series",
        }
    }

    fn allowed_growth(self, peak: f64) -> f64 {
        match self {
            Measure::Memory | Measure::Folder => (peak * SHARE).max(32.0),
            Measure::Descriptors | Measure::Series => peak * SHARE,
        }
    }
}

/// A process that is measured.
pub(super) struct Subject {
    pub(super) name: String,
    pub(super) pid: u32,
    pub(super) folder: Option<PathBuf>,
    /// The address that serves `/metrics`.
    pub(super) metrics: Option<String>,
}

/// For each measure and process, its values with their times in seconds.
#[derive(Default)]
pub(super) struct Sizes(pub(super) BTreeMap<(Measure, String), Vec<(f64, f64)>>);

/// The greatest values in the second and in the last third of a run. In the first third, the caches fill up.
pub(super) struct Peaks<'a> {
    pub(super) measure: Measure,
    pub(super) process: &'a str,
    pub(super) earlier: f64,
    pub(super) later: f64,
}

impl Peaks<'_> {
    pub(super) fn grows(&self) -> bool {
        self.later - self.earlier > self.measure.allowed_growth(self.earlier)
    }
}

impl Sizes {
    pub(super) fn sample(&mut self, subject: &Subject, seconds: f64) -> Result<()> {
        let mut note = |measure, value| {
            self.0.entry((measure, subject.name.clone())).or_default().push((seconds, value))
        };
        note(Measure::Memory, Usage::of(subject.pid)?.resident_bytes / MIB);
        note(Measure::Descriptors, fs::read_dir(format!("/proc/{}/fd", subject.pid))?.count() as f64);
        if let Some(folder) = &subject.folder {
            note(Measure::Folder, disk_bytes(folder)? as f64 / MIB);
        }
        if let Some(address) = &subject.metrics {
            let text = http::get_text(address, "/metrics")?;
            note(Measure::Series, text.lines().filter(|line| !line.starts_with('#')).count() as f64);
        }
        Ok(())
    }

    /// The latest values of one measure.
    pub(super) fn latest(&self, measure: Measure) -> String {
        let lines = self.0.iter().filter(|((of, _), _)| *of == measure);
        Vec::from_iter(lines.filter_map(|(_, line)| Some(format!("{:.0}", line.last()?.1)))).join(" ")
    }

    /// The replicas count as one, because the leader takes more than the others, and each may lead.
    pub(super) fn peaks(&self) -> impl Iterator<Item = Peaks<'_>> {
        let mut all = BTreeMap::new();
        for ((measure, name), line) in &self.0 {
            let process = name.trim_end_matches(char::is_numeric).trim_end();
            let none = Peaks { measure: *measure, process, earlier: 0.0, later: 0.0 };
            let peaks = all.entry((*measure, process)).or_insert(none);
            let end = line.last().map_or(0.0, |(seconds, _)| *seconds);
            for &(seconds, value) in line.iter().filter(|(seconds, _)| 3.0 * seconds > end) {
                let peak = if 3.0 * seconds > 2.0 * end { &mut peaks.later } else { &mut peaks.earlier };
                *peak = peak.max(value);
            }
        }
        all.into_values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_growth_after_the_first_third_counts() {
        let grows = |measure, values: [f64; 6]| {
            let line = (1..).map(f64::from).zip(values).collect();
            Sizes([((measure, "replica".to_owned()), line)].into()).peaks().any(|peaks| peaks.grows())
        };
        assert!(!grows(Measure::Descriptors, [1.0, 2.0, 100.0, 50.0, 105.0, 50.0]));
        assert!(grows(Measure::Descriptors, [200.0, 200.0, 100.0, 50.0, 50.0, 106.0]));
        assert!(!grows(Measure::Memory, [1.0, 2.0, 100.0, 100.0, 132.0, 100.0]));
        assert!(grows(Measure::Memory, [1.0, 2.0, 100.0, 100.0, 133.0, 100.0]));
        assert!(!grows(Measure::Folder, [1.0, 2.0, 1_000.0, 1_000.0, 1_050.0, 1_000.0]));
    }
}
