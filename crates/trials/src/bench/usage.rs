//! The CPU time and the memory of a process, as the kernel reports them.

use anyhow::{Context, Result};
use rustix::param::{clock_ticks_per_second, page_size};

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Usage {
    pub(super) cpu_seconds: f64,
    pub(super) resident_bytes: f64,
}

impl Usage {
    pub(super) fn of(pid: u32) -> Result<Self> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        Self::parse(&stat).with_context(|| format!("cannot read what process {pid} uses"))
    }

    fn parse(stat: &str) -> Option<Self> {
        // The numbers are those of proc(5). Field 2 is the name, which may contain anything.
        let (_, from_third) = stat.rsplit_once(") ")?;
        let field = |number: usize| from_third.split(' ').nth(number - 3)?.parse::<f64>().ok();
        Some(Usage {
            cpu_seconds: (field(14)? + field(15)?) / clock_ticks_per_second() as f64,
            resident_bytes: field(24)? * page_size() as f64,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_counted_after_the_name() {
        let usage = Usage::parse("1 (a) b) S 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25");
        let cpu_seconds = 29.0 / clock_ticks_per_second() as f64;
        assert_eq!(usage, Some(Usage { cpu_seconds, resident_bytes: 24.0 * page_size() as f64 }));
        assert_eq!(Usage::parse("1 (a) S 4"), None);
    }
}
