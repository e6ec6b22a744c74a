//! A file that is renamed when it is full, so that a limited number of files is kept.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::writer::Sink;

/// The file to which lines are added.
pub(super) struct RotatingFile {
    path: PathBuf,
    max_bytes: u64,
    /// Number of full files to keep.
    keep: u32,
    file: File,
    length: u64,
}

impl RotatingFile {
    pub(super) fn open(path: PathBuf, max_bytes: u64, keep: u32) -> io::Result<Self> {
        let (file, length) = open(&path)?;
        Ok(Self { path, max_bytes, keep: keep.max(1), file, length })
    }

    fn numbered(&self, number: u32) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(format!(".{number}"));
        name.into()
    }

    /// Whether `path` is still the file that is open, and not moved away by another program.
    fn is_in_place(&self) -> io::Result<bool> {
        let open = self.file.metadata()?;
        match fs::metadata(&self.path) {
            Ok(there) => Ok((there.dev(), there.ino()) == (open.dev(), open.ino())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Moves files only up to the first free number. A rotation that failed midway can then be repeated, and
    /// removes no further file.
    fn rotate(&mut self) -> io::Result<()> {
        let free = (1..self.keep).find(|number| !self.numbered(*number).exists()).unwrap_or(self.keep);
        for number in (1..free).rev() {
            fs::rename(self.numbered(number), self.numbered(number + 1))?;
        }
        fs::rename(&self.path, self.numbered(1))
    }

    fn make_room(&mut self, length: usize) -> io::Result<()> {
        let is_full = self.length > 0 && self.length + length as u64 > self.max_bytes;
        let mut in_place = self.is_in_place()?;
        if in_place && is_full && self.file.metadata()?.is_file() {
            self.rotate()?;
            in_place = false;
        }
        if !in_place {
            (self.file, self.length) = open(&self.path)?;
        }
        Ok(())
    }
}

impl Sink for RotatingFile {
    fn begin(&mut self, length: usize) -> io::Result<()> {
        self.make_room(length).map_err(|error| {
            let path = self.path.display();
            let why = format!(
                "{path} cannot be renamed or opened ({error}); give the replica's user write access to \
                 the folder"
            );
            io::Error::new(error.kind(), why)
        })
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.length += written as u64;
        Ok(written)
    }
}

/// Opens the file to add lines. If its last line was cut off by a crash, the next one begins on a new line.
fn open(path: &Path) -> io::Result<(File, u64)> {
    let mut file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(path)?;
    let mut length = file.metadata()?.len();
    if length > 0 {
        let mut last = [0];
        file.read_exact_at(&mut last, length - 1)?;
        if last != *b"\n" {
            file.write_all(b"\n")?;
            length += 1;
        }
    }
    Ok((file, length))
}
