//! `bramah backup save`: writes a backup from the first replica that sends one.

use std::io::{self, IsTerminal, Write};
use std::path::Path;

use bramah_client::{BackupStream, Code, Error};
use bramah_server::BackupTarget;
use bramah_server::backup::{BackupFile, BackupHeader, utc_text};
use tokio::task::spawn_blocking;

use super::as_json;
use super::source::{Source, is_stream};
use crate::cli::{Shared, StoreArgs};
use crate::command::helpers::connect::builder;
use crate::numbers::{with_noun, with_separators};
use crate::output::{Failure, Printer};

pub(super) async fn run(shared: &Shared, file: &Path, store: &StoreArgs) -> Result<(), Failure> {
    if is_stream(file) {
        let output = io::stdout();
        if output.is_terminal() {
            return Err(Failure::usage("a backup is not text: redirect standard output, or give a file"));
        }
        return copy(open(shared).await?, output).await.map(drop);
    }
    let (header, length) = match Source::of(file, store)?.as_object()? {
        Some((target, name)) => {
            // The upload may have to be repeated, and must not keep the replica waiting.
            let folder = tempfile::tempdir().map_err(|error| refused(&error))?;
            let saved = save(shared, &folder.path().join("backup")).await?;
            let backup =
                BackupTarget::folder(folder.path()).read("backup").await.map_err(|error| refused(&error))?;
            target.write(&name, backup).await.map_err(|error| refused(&error))?;
            saved
        }
        None => save(shared, file).await?,
    };
    let consul = match header.consul_keys {
        0 => String::new(),
        keys => format!(", {}", with_noun(keys, "Consul key")),
    };
    let text = format!(
        "{} has revision {} of the cell {}{consul} and {} etcd keys, made {}; {} bytes",
        file.display(),
        with_separators(header.revision),
        header.cell,
        with_separators(header.keys),
        utc_text(header.time_ms),
        with_separators(length),
    );
    let mut value = as_json(&header);
    (value["file"], value["bytes"]) = (file.display().to_string().into(), length.into());
    Printer { json: shared.is_json() }.answer(text, value)
}

/// Returns the header and the length of the file.
async fn save(shared: &Shared, file: &Path) -> Result<(BackupHeader, u64), Failure> {
    // A file that can't be written is noticed before a replica begins.
    let output = BackupFile::create(file).map_err(|error| refused(&error))?;
    let output = copy(open(shared).await?, output).await?;
    let length = output.length();
    Ok((output.finish().map_err(|error| refused(&error))?, length))
}

/// Asks one replica after the other.
async fn open(shared: &Shared) -> Result<BackupStream, Failure> {
    let client = builder(shared, "");
    let mut last = None;
    for address in &shared.addresses {
        match client.backup_from(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => {
                let may_others =
                    matches!(error.code(), Code::Unavailable | Code::Overloaded | Code::DeadlineExceeded);
                if !may_others {
                    return Err(error.into());
                }
                // A refusal says more than an address without a replica.
                last = Some(last.filter(|_| !is_refusal(&error)).unwrap_or(error));
            }
        }
    }
    Err(last.map_or_else(|| Failure::usage("--addresses contains no replica"), Failure::from))
}

fn is_refusal(error: &Error) -> bool {
    error.code() != Code::Unavailable
}

/// Returns the output after everything was written to it.
async fn copy<W: Write + Send + 'static>(mut stream: BackupStream, mut output: W) -> Result<W, Failure> {
    while let Some(piece) = stream.next().await? {
        output = aside(output, move |output| output.write_all(&piece)).await?;
    }
    aside(output, W::flush).await
}

/// Writes on another thread. The output may stand still for a while, such as a pipe to a program that asks for a
/// password, and a replica drops a connection that does not answer meanwhile.
async fn aside<W: Write + Send + 'static>(
    mut output: W,
    write: impl FnOnce(&mut W) -> io::Result<()> + Send + 'static,
) -> Result<W, Failure> {
    let written = spawn_blocking(move || write(&mut output).map(|()| output)).await;
    written.map_err(io::Error::other).flatten().map_err(|error| refused(&error))
}

fn refused(error: &io::Error) -> Failure {
    Failure::refused(format!("no backup was made: {error}"))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, channel};
    use std::time::Duration;

    use super::*;

    /// Takes nothing until it is told to.
    struct Slow(Receiver<()>);

    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.recv_timeout(Duration::from_secs(60)).map_err(io::Error::other)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// The task stands for the connection to the replica, which has to answer while the output is slow.
    #[tokio::test]
    async fn a_slow_output_stops_nothing_else() {
        let (go_on, waiting) = channel();
        let connection = tokio::spawn(async move { go_on.send(()) });
        aside(Slow(waiting), |output| output.write_all(b"piece")).await.expect("the task runs");
        connection.await.expect("it does not panic").expect("the output waits");
    }
}
