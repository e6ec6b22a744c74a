//! Starts the driver of a client, and talks to it as `clients/README.md` describes.

use std::fs::File;
use std::io::{PipeWriter, Write, pipe};
use std::path::PathBuf;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::cell::{Cell, PATIENCE};
use super::checks::last_lines;
use crate::processes::{Process, lines_of};
use crate::suite::programs::{isolated, read};
use crate::test_cell::certificates::{CA, USER};

/// A client library, possibly with a planted bug, and how to start its driver.
#[derive(Clone, Default)]
pub(super) struct Client {
    pub(super) language: &'static str,
    /// The scenarios of features that it does not have.
    pub(super) lacks: &'static [&'static str],
    pub(super) bug: Option<Bug>,
    pub(super) command: Vec<PathBuf>,
    pub(super) variables: Vec<(&'static str, PathBuf)>,
}

#[derive(Clone, Copy)]
pub(super) struct Bug {
    pub(super) name: &'static str,
    /// The scenario that must catch it.
    pub(super) scenario: &'static str,
}

impl Client {
    pub(super) fn with_bug(&self, name: &'static str, scenario: &'static str) -> Self {
        Client { bug: Some(Bug { name, scenario }), ..self.clone() }
    }

    pub(super) fn name(&self) -> String {
        self.bug.map_or(self.language.to_owned(), |bug| format!("{}-{}", self.language, bug.name))
    }
}

pub(super) struct Driver {
    pub(super) process: Process,
    requests: PipeWriter,
    replies: Receiver<String>,
    log: PathBuf,
    sequencer_prefix: String,
}

impl Driver {
    /// Gives the client only the leader's address, so it has to learn the others from the cell.
    pub(super) fn connect(client: &Client, cell: &Cell<'_>, lease: Duration) -> Result<Self> {
        Self::connect_at(&cell.leader_address()?, client, cell, lease)
    }

    pub(super) fn connect_at(
        address: &str,
        client: &Client,
        cell: &Cell<'_>,
        lease: Duration,
    ) -> Result<Self> {
        let log = cell.file(&format!("{}.log", client.name()));
        let (input, requests) = pipe()?;
        let (replies, output) = pipe()?;
        let mut command = isolated(&client.command[0], &cell.file(""));
        command.args(&client.command[1..]).envs(client.variables.clone());
        command.stdin(input).stdout(output).stderr(File::options().create(true).append(true).open(&log)?);
        let driver = Driver {
            process: Process::spawn(command)?,
            requests,
            replies: lines_of(replies),
            log,
            sequencer_prefix: cell.sequencer_prefix(),
        };
        driver.call(json!({
            "op": "connect",
            "addresses": [address],
            "ca_file": cell.file(CA),
            "cert_file": cell.file(USER),
            "lease_ms": lease.as_millis(),
            "bug": client.bug.map_or("", |bug| bug.name),
        }))?;
        Ok(driver)
    }

    /// Performs an operation that must succeed.
    pub(super) fn call(&self, request: Value) -> Result<Value> {
        let op = request["op"].to_string();
        self.send(request).and_then(|()| self.success()).context(op)
    }

    pub(super) fn send(&self, request: Value) -> Result<()> {
        (&self.requests).write_all(format!("{request}\n").as_bytes()).context("the driver has ended")
    }

    /// The next reply, which must not be an error. A sequencer must name the right cell, which is then left out.
    pub(super) fn success(&self) -> Result<Value> {
        let mut reply = self.reply(Duration::from_secs(PATIENCE))?;
        ensure!(reply["error"].is_null(), "{reply}");
        if let Some(sequencer) = reply["sequencer"].as_str() {
            let rest = sequencer.strip_prefix(&self.sequencer_prefix);
            reply["sequencer"] = rest.with_context(|| format!("{sequencer} does not name its cell"))?.into();
        }
        Ok(reply)
    }

    pub(super) fn reply(&self, limit: Duration) -> Result<Value> {
        let line = self.replies.recv_timeout(limit);
        let line =
            line.with_context(|| format!("no reply from the driver:\n{}", last_lines(&read(&self.log))))?;
        serde_json::from_str(&line).with_context(|| format!("the driver printed {line:?}"))
    }

    /// The exit code also shows whether Go's race detector found something.
    pub(super) fn close(self) -> Result<()> {
        drop(self.requests);
        let succeeded = self.process.wait(Duration::from_secs(PATIENCE))?;
        ensure!(succeeded, "the driver failed:\n{}", last_lines(&read(&self.log)));
        Ok(())
    }
}
