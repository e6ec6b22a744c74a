//! What a restore to an earlier moment must not take back, because others rely on it.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::cells::map::CellMap;
use crate::cells::mirrors::Mirror;
use crate::command::{MAX_CONTENTS_BYTES, SetContents};
use crate::mirror::Holder;
use crate::names::path::Path;
use crate::names::principal::ACL_DIRECTORY;
use crate::state::State;
use crate::tree::acl_files::REVOKED_TOKENS;
use crate::tree::acl_text::text_lines;
use crate::tree::quota::Quota;

/// What a cell has left to other cells, as mounts or mirrors, which cells hold its data, and the tokens that it has revoked.
#[derive(Debug)]
pub struct Commitments {
    map: Arc<CellMap>,
    mirrors: Vec<Mirror>,
    holders: Vec<(String, Holder)>,
    revoked_tokens: Option<Bytes>,
}

fn revoked_tokens() -> Path {
    Path::internal(&format!("{ACL_DIRECTORY}/{REVOKED_TOKENS}"))
}

#[doc(hidden)]
impl State {
    /// The commitments of this state. They do not keep it in memory.
    pub fn commitments(&self) -> Commitments {
        let revoked_tokens = self.tree.contents(&revoked_tokens()).ok().map(|file| file.contents);
        Commitments {
            map: Arc::clone(&self.cell_map),
            mirrors: self.mirrors().cloned().collect(),
            holders: self.holders().collect(),
            revoked_tokens,
        }
    }

    /// Takes over the commitments of a later state of the same history.
    pub fn keep_commitments(&mut self, later: &Commitments) {
        self.close_later_mounts(&later.map);
        self.pause_later_mirrors(&later.mirrors);
        self.keep_later_holders(&later.holders);
        later.revoked_tokens.iter().for_each(|list| self.revoke_again(list));
    }

    /// Adds to the list, because emptying it may be the accident that the restore undoes.
    fn revoke_again(&mut self, later: &Bytes) {
        let own = self.tree.contents(&revoked_tokens()).map(|file| text_lines(&file.contents));
        let own = own.unwrap_or_default();
        let mut added = text_lines(later);
        let known = BTreeSet::from_iter(&own);
        added.retain(|line| !known.contains(line));
        if added.is_empty() {
            return;
        }
        let both = Bytes::from(own.iter().chain(&added).map(|line| format!("{line}\n")).collect::<String>());
        // A full list has dropped its expired tokens.
        let contents = if both.len() <= MAX_CONTENTS_BYTES { both } else { later.clone() };
        let write = SetContents { path: revoked_tokens(), contents, if_generation: None, parents: true };
        // The later state had room for it.
        let capacity = self.tree.quotas.capacity.take();
        let acl = Path::internal(ACL_DIRECTORY);
        let quota = self.quota(&acl).ok().filter(|quota| *quota != Quota::default());
        if quota.is_some() {
            let _ = self.tree.set_quota(acl.clone(), Quota::default());
        }
        let _ = write.write(self, &mut Vec::new());
        if let Some(quota) = quota {
            let _ = self.tree.set_quota(acl, quota);
        }
        self.tree.quotas.capacity = capacity;
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::*;

    #[test]
    fn tokens_that_were_revoked_before_or_after_the_moment_stay_revoked() {
        let mut cell = Cell::with(&["/acl"]);
        let mut without_list = cell.state.clone();
        cell.run(set("/acl/revoked-tokens", "11111111111111111111111111111111")).unwrap();
        let mut restored = cell.state.clone();
        restored.keep_commitments(&cell.state.commitments());
        assert_eq!(restored.digest(), cell.state.digest());

        let full = crate::tree::quota::Quota { nodes: None, bytes: Some(32) };
        restored.tree.set_quota(path("/acl"), full).unwrap();
        cell.run(set("/acl/revoked-tokens", "22222222222222222222222222222222")).unwrap();
        restored.keep_commitments(&cell.state.commitments());
        without_list.keep_commitments(&cell.state.commitments());
        restored.check_invariants().unwrap();
        assert!(restored.is_revoked(&[0x11; 16]) && restored.is_revoked(&[0x22; 16]));
        assert_eq!(restored.quota(&path("/acl")), Ok(full));
        assert!(without_list.is_revoked(&[0x22; 16]));
    }
}
