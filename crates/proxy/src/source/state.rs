//! The state folder, from which a proxy starts while the cell is down (guarantee F-8).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bramah_client::discovery::{Instance, Registered, Snapshot};
use serde::{Deserialize, Serialize};

use super::known::Known;
use crate::leadership::term::Term;
use crate::private_file;

/// The contents of a state file. Its modification time says when the cell last confirmed them.
#[derive(Serialize, Deserialize)]
pub(super) struct Saved {
    pub(super) cell: String,
    pub(super) table: Option<Arc<str>>,
    services: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Instance>>,
    /// The address and the sequencer, by the path of the election.
    leaders: BTreeMap<String, (String, String)>,
}

impl Saved {
    pub(super) fn of(cell: String, known: &Known) -> Self {
        let services =
            known.snapshot.iter().flat_map(|snapshot| &snapshot.services).map(|(name, instances)| {
                (
                    Arc::clone(name),
                    instances.iter().map(|(id, one)| (Arc::clone(id), one.instance.clone())).collect(),
                )
            });
        let leaders = known.terms.iter().map(|(path, term)| {
            (
                path.clone(),
                (term.address.clone(), String::from_utf8_lossy(term.sequencer.as_bytes()).into_owned()),
            )
        });
        Saved { cell, table: known.text.clone(), services: services.collect(), leaders: leaders.collect() }
    }

    /// Everything but the table. A strict proxy must not take the leaders.
    pub(super) fn into_known(self, with_leaders: bool) -> Known {
        let mut snapshot = Snapshot::default();
        for (name, instances) in self.services {
            let of = |(id, instance): (Arc<str>, _)| {
                (Arc::clone(&id), Arc::new(Registered::new(Arc::clone(&name), id, instance)))
            };
            snapshot.services.insert(Arc::clone(&name), Arc::new(instances.into_iter().map(of).collect()));
        }
        let terms =
            self.leaders.into_iter().filter(|_| with_leaders).filter_map(|(path, (address, sequencer))| {
                Some((path, Arc::new(Term::new(address, sequencer.try_into().ok()?))))
            });
        Known { table: None, text: self.table, snapshot: Some(Arc::new(snapshot)), terms: terms.collect() }
    }

    /// The contents of a file with their age, which a clock that was set back does not make 0. `None` if it does not exist.
    pub(super) fn read(path: &Path) -> io::Result<Option<(Saved, Duration)>> {
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        Ok(Some((
            serde_json::from_slice(&bytes)?,
            fs::metadata(path)?.modified()?.elapsed().unwrap_or_else(|ahead| ahead.duration()),
        )))
    }

    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        private_file::replace(path, &serde_json::to_vec(self)?)
    }
}

/// Records that the contents are still current.
pub(super) fn touch(path: &Path) -> io::Result<()> {
    File::options().write(true).open(path)?.set_modified(SystemTime::now())
}
