//! The stored certificates that one proxy presents, and their copy in its state folder.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bramah_routes::internal::{Record, name_in};

use super::sealing::StoreKey;
use crate::certificates::{ByName, Issuer, Presented};
use crate::private_file;

pub(crate) type Records = BTreeMap<String, Arc<Record>>;

#[derive(Debug, Default)]
pub(super) struct Shelf {
    kept: BTreeMap<String, (Arc<Record>, Arc<Presented>)>,
    file: Option<PathBuf>,
    /// The directory of the authority that the proxy prefers.
    authority: String,
    /// The file lacks a change.
    is_unsaved: bool,
}

impl Shelf {
    /// A damaged file is only reported, because the cell has everything. Also returns what [`Shelf::take`] does.
    pub(super) fn load(
        file: Option<PathBuf>,
        authority: &str,
        key: &StoreKey,
        now: u64,
    ) -> (Shelf, Vec<String>) {
        let read = |file: &PathBuf| match std::fs::read(file)
            .and_then(|bytes| Ok(serde_json::from_slice(&bytes)?))
        {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(file = %file.display(), %error, "ignoring the saved certificates");
                None
            }
            read => read.ok(),
        };
        let saved: Records = file.as_ref().and_then(read).unwrap_or_default();
        let mut shelf = Shelf { file, authority: authority.to_owned(), ..Shelf::default() };
        let foreign = shelf.take(&saved, key, now);
        (shelf, foreign)
    }

    /// Takes over the cell's records, but keeps the valid certificates that the cell has lost. Returns the names of those that the
    /// key cannot open.
    pub(super) fn take(&mut self, records: &Records, key: &StoreKey, now: u64) -> Vec<String> {
        let count = self.kept.len();
        let mut foreign = Vec::new();
        let is_lost = |name: &String, own: &Record, presented: &Presented| {
            presented.facts.not_after > now && records.get(name).is_none_or(|it| it.stored_at < own.stored_at)
        };
        self.kept.retain(|name, (own, presented)| {
            is_lost(name, own, presented) || records.get(name).is_some_and(|it| it.certificate.is_some())
        });
        self.is_unsaved |= self.kept.len() != count;
        for (name, record) in records {
            let Some(certificate) = &record.certificate else { continue };
            let stays = |(own, presented): &(Arc<Record>, Arc<Presented>)| {
                is_lost(name, own, presented)
                    || own.stored_at == record.stored_at && own.certificate == record.certificate
            };
            if self.kept.get(name).is_some_and(stays) {
                continue;
            }
            let Some(presented) = key.present(certificate, record.renewal.is_some()) else {
                foreign.push(name.clone());
                continue;
            };
            let issuer = match record.authority().filter(|it| *it != self.authority) {
                None => Issuer::Own,
                Some(_) if name_in(name) == name => Issuer::First,
                Some(_) => Issuer::Further,
            };
            let presented = Presented { issuer, ..presented };
            let settled = Record { order: None, setback: None, ..Record::clone(record) };
            self.kept.insert(name.clone(), (Arc::new(settled), Arc::new(presented)));
            self.is_unsaved = true;
        }
        foreign
    }

    pub(super) fn by_name(&self) -> ByName {
        self.kept.values().map(|(_, presented)| Arc::clone(presented)).collect()
    }

    pub(super) fn records(&self) -> Records {
        self.kept.iter().map(|(name, (record, _))| (name.clone(), Arc::clone(record))).collect()
    }

    pub(super) fn save(&mut self) -> io::Result<()> {
        if let Some(file) = self.file.as_ref().filter(|_| self.is_unsaved) {
            private_file::replace(file, &serde_json::to_vec(&self.records())?)?;
        }
        self.is_unsaved = false;
        Ok(())
    }
}
