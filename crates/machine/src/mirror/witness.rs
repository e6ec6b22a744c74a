//! Keeps the progress of other cells, where their rollback does not reach (guarantee M-5).

use serde::{Deserialize, Serialize};

use super::item::append;
use crate::timeline::Progress;
use crate::{Path, State};

const RECORDS: &str = "/ls/seen/";

/// Records the answer of a listed cell to a declaration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct NoteProgress {
    /// The name of the cell.
    pub cell: String,
    /// How far it has come.
    pub progress: Progress,
}

impl NoteProgress {
    /// Also forgets the cells that are no longer listed.
    pub(crate) fn apply(self, state: &mut State) {
        let mut encoded = Vec::new();
        append(&self.progress, &mut encoded);
        state.write_internal(Path::internal(&format!("{RECORDS}{}", self.cell)), encoded.into());
        let names = state.records_in::<Progress>(RECORDS).map(|(path, _)| path.clone());
        for path in
            Vec::from_iter(names.filter(|it| state.cell_map.cell(&it.as_str()[RECORDS.len()..]).is_none()))
        {
            state.tree.nodes.remove(&path);
        }
    }
}

impl State {
    /// How far this cell has seen another one come.
    #[doc(hidden)]
    pub fn progress_of(&self, cell: &str) -> Option<Progress> {
        postcard::from_bytes(&self.tree.contents(&Path::internal(&format!("{RECORDS}{cell}"))).ok()?.contents)
            .ok()
    }
}
