//! The records of mirrors, and the pieces of a difference that is too large for one request.
//!
//! They are [internal](Path::is_internal) files, so snapshots, backups and digests contain them like any node.

use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::item::append;
use crate::cells::mirrors::Mirror;
use crate::names::path::Path;
use crate::state::State;

const RECORDS: &str = "/ls/mirrors/";

fn record_path(id: u64) -> Path {
    Path::internal(&format!("{RECORDS}{id}"))
}

fn piece_path(id: u64, index: u32) -> Path {
    Path::internal(&format!("/ls/pieces/{id}/{index}"))
}

fn decode(record: &[u8]) -> Option<Mirror> {
    let (mirror, rest) = postcard::take_from_bytes(record).ok()?;
    let (pause, past, confirmed_ms, own_until) =
        if rest.is_empty() { Default::default() } else { postcard::from_bytes(rest).ok()? };
    Some(Mirror { pause, past, confirmed_ms, own_until, ..mirror })
}

impl State {
    /// Builds the index of a state that was read from a snapshot.
    pub(crate) fn load_mirrors(&mut self) -> Result<(), String> {
        let following = self.tree.nodes.range(Path::internal(RECORDS)..).map(|(path, _)| path);
        for path in following.take_while(|path| path.as_str().starts_with(RECORDS)) {
            let read = self.tree.contents(path).ok().and_then(|file| decode(&file.contents));
            let mirror = read.ok_or_else(|| format!("{path} is not the record of a mirror"))?;
            self.mirrors.0.insert(mirror.id, Arc::new(mirror));
        }
        Ok(())
    }

    /// The decoded files whose names have this prefix.
    pub(crate) fn records_in<T: DeserializeOwned>(&self, prefix: &str) -> impl Iterator<Item = (&Path, T)> {
        let following = self.tree.nodes.range(Path::internal(prefix)..).map(|(path, _)| path);
        let read = |path| postcard::from_bytes(&self.tree.contents(path).ok()?.contents).ok();
        following
            .take_while(move |path| path.as_str().starts_with(prefix))
            .filter_map(move |path| Some((path, read(path)?)))
    }

    /// Records a mirror. Its pieces were meant for the previous record, and are dropped.
    pub(super) fn save_mirror(&mut self, mut mirror: Mirror) {
        let is_confirmed = self.mirror(mirror.id).is_none_or(|before| before.current_ms != mirror.current_ms);
        if is_confirmed && self.rules.switches_mirrors() {
            mirror.confirmed_ms = self.time_ms;
        }
        let mut encoded = Vec::new();
        let rest = (mirror.pause, mirror.past, mirror.confirmed_ms, mirror.own_until);
        append(&mirror, &mut encoded);
        if rest != Default::default() {
            append(&rest, &mut encoded);
        }
        self.drop_pieces(mirror.id);
        self.write_internal(record_path(mirror.id), encoded.into());
        self.mirrors.0.insert(mirror.id, Arc::new(mirror));
    }

    pub(super) fn forget_mirror(&mut self, id: u64) {
        self.drop_pieces(id);
        self.tree.nodes.remove(&record_path(id));
        self.mirrors.0.remove(&id);
    }

    pub(super) fn piece(&self, id: u64, index: u32) -> Option<Bytes> {
        self.tree.contents(&piece_path(id, index)).ok().map(|file| file.contents)
    }

    /// The caller has checked that the piece before it exists.
    pub(super) fn save_piece(&mut self, id: u64, index: u32, bytes: Bytes) {
        self.write_internal(piece_path(id, index), bytes);
    }

    fn drop_pieces(&mut self, id: u64) {
        let mut index = 0;
        while self.tree.nodes.remove(&piece_path(id, index)).is_some() {
            index += 1;
        }
    }
}
