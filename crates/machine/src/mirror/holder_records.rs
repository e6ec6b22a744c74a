//! The records of the cells that hold data of this one, and what a restore and an operator do to them (guarantee M-3).

use super::holdings::{Holder, Standing};
use super::item::append;
use crate::names::path::Path;
use crate::state::State;

/// Each record is an [internal](Path::is_internal) file here, with the name of its cell.
const RECORDS: &str = "/ls/holders/";

#[doc(hidden)]
impl State {
    pub(crate) fn holders(&self) -> impl Iterator<Item = (String, Holder)> {
        self.records_in(RECORDS).map(|(path, holder)| (path.as_str()[RECORDS.len()..].to_owned(), holder))
    }

    pub(super) fn record_holder(&mut self, cell: &str, holder: Option<&Holder>) {
        let path = Path::internal(&format!("{RECORDS}{cell}"));
        let mut encoded = Vec::new();
        if let Some(holder) = holder {
            append(holder, &mut encoded);
            self.write_internal(path, encoded.into());
        } else {
            self.tree.nodes.remove(&path);
        }
        self.update_embargoes(cell, holder);
    }

    /// The cells that have taken over data which is still writable here.
    pub fn rivals(&self) -> Vec<String> {
        self.holders().filter(|(_, holder)| holder.is_rival).map(|(cell, _)| cell).collect()
    }

    /// The cells that keep the fence up, because they have taken over data.
    pub fn holders_in_doubt(&self) -> Vec<String> {
        let is_in_doubt = |(cell, holder): &(String, Holder)| match &holder.standing {
            // Only a restore by an earlier release doubts a cell that it cannot ask.
            Standing::Unheard => self.cell_map.cell(cell).is_none(),
            Standing::Waived => false,
            Standing::Heard(forgotten) => holder.is_rival || !forgotten.is_empty(),
        };
        self.holders().filter(is_in_doubt).map(|(cell, _)| cell).collect()
    }

    /// Makes a restored cell with this name wait for a new declaration of each holder, which may have taken over data after the
    /// restored moment.
    pub(crate) fn doubt_holders(&mut self, name: &str) {
        for (cell, holder) in self.holders().collect::<Vec<_>>() {
            // A copy under another name gets no declarations. Nor will a holder send one that an operator has given up on, and
            // that has been silent since. The fence would wait for either of them for ever.
            let stays = holder.source == name && holder.standing != Standing::Waived;
            let kept = stays.then_some(holder.settled(Standing::Unheard));
            self.record_holder(&cell, kept.as_ref());
        }
        self.forget_unlisted_doubts();
    }

    /// A restored cell waits only for the cells that it lists.
    pub(crate) fn forget_unlisted_doubts(&mut self) {
        for (cell, holder) in self.holders().collect::<Vec<_>>() {
            if holder.standing == Standing::Unheard && self.cell_map.cell(&cell).is_none() {
                self.record_holder(&cell, None);
            }
        }
    }

    /// Stops waiting for the holders that have declared nothing, when the fence is lifted. An operator who `overrules` also
    /// ends the disputes with rivals, and the wait after a restart.
    pub(crate) fn waive_holders(&mut self, overrules: bool) {
        for (cell, holder) in self.holders().collect::<Vec<_>>() {
            if holder.standing == Standing::Unheard || (overrules && holder.is_rival) {
                self.record_holder(&cell, Some(&holder.settled(Standing::Waived)));
            } else if overrules && holder.is_awaited {
                self.record_holder(
                    &cell,
                    Some(&Holder { shared: Vec::new(), mounted: Vec::new(), ..holder }),
                );
            }
        }
    }

    /// Takes over the holders of a later state, if the rules of this one have any.
    pub(crate) fn keep_later_holders(&mut self, later: &[(String, Holder)]) {
        if self.rules.records_holders() {
            later.iter().for_each(|(cell, holder)| self.record_holder(cell, Some(holder)));
        }
    }
}
