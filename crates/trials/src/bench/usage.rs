//! The CPU time and the memory of a process, and the disk space of a folder, as the kernel reports them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result};
use rustix::param::{clock_ticks_per_second, page_size};

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Usage {
    pub(super) cpu_seconds: f64,
    pub(super) resident_bytes: f64,
}

impl Usage {
    pub(super) fn of(pid: u32) -> Result<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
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

/// The disk space of all files in a folder. Some files may be created or removed meanwhile.
pub(super) fn disk_bytes(folder: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))?.flatten()
    {
        let Ok(metadata) = entry.metadata() else { continue };
        bytes += if metadata.is_dir() { disk_bytes(&entry.path())? } else { metadata.blocks() * 512 };
    }
    Ok(bytes)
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

    #[test]
    fn the_space_of_files_in_folders_is_counted() {
        let folder = std::env::temp_dir().join(format!("xtask-soak-{}", std::process::id()));
        fs::create_dir_all(folder.join("inner")).unwrap();
        fs::write(folder.join("inner").join("file"), vec![1_u8; 100_000]).unwrap();
        let bytes = disk_bytes(&folder).unwrap();
        fs::remove_dir_all(&folder).unwrap();
        assert!((100_000..1_000_000).contains(&bytes), "{bytes}");
    }
}
