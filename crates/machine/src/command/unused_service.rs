//! `RemoveUnusedService`: deletes the directory that the instances of a service have left behind (guarantee R-2).

use serde::{Deserialize, Serialize};

use crate::command::Delete;
use crate::command::definition::{Context, Definition, Facts, Sender, Tagged, Touches, Use};
use crate::names::path::Path;
use crate::results::outcome::Refusal;
use crate::state::State;
use crate::tree::node::{Kind, Node};

/// The leader proposes it. Unlike a deletion, it spares a directory that has got ACLs or a quota in the meantime.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct RemoveUnusedService {
    /// A child of `/services`.
    pub directory: Path,
}

/// Whether this is the empty directory of a service, which the next registration would create again just as it is.
pub fn is_unused_service(state: &State, directory: &Path) -> bool {
    let parent = directory.parent().filter(|parent| parent.as_str() == "/services");
    let is_plain = |(node, parent): (&Node, &Node)| {
        node.kind == Kind::Directory { children: 0 } && node.acl == parent.acl
    };
    state.node(directory).zip(parent.and_then(|parent| state.node(&parent))).is_some_and(is_plain)
        && !state.tree.quotas.table.contains_key(directory)
        && state.lock(directory).is_none()
}

impl Tagged for RemoveUnusedService {
    const TAG: u32 = 12;
    const MAY_BE_LARGE: bool = false;

    fn without_secret(self) -> Option<Self> {
        None
    }
}

impl Definition for RemoveUnusedService {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 8,
            sender: Sender::Replica,
            touches: Touches::Node(&self.directory, Use::Delete),
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, context: Context<'_>) -> Result<(), Refusal> {
        if is_unused_service(context.state, &self.directory) {
            Delete { path: self.directory, if_generation: None }.apply(context)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::command::SetQuota;
    use crate::encoding::batch::{BatchBuilder, decode_touching, encode_tagged};
    use crate::encoding::conditions::Conditions;
    use crate::sessions::session::Identity;
    use crate::testing::*;
    use crate::{AclNames, Quota};

    fn encoded(text: &str) -> Vec<u8> {
        encode_tagged(&Identity::Anonymous, &RemoveUnusedService { directory: path(text) }, &Conditions::NONE)
            .unwrap()
    }

    #[test]
    fn only_an_empty_service_without_settings_is_removed() {
        let mut cell = Cell::newest();
        let all =
            ["/services/gone", "/services/used", "/services/closed", "/services/limited", "/other/empty"];
        for directory in all {
            cell.run(create_directories(directory)).unwrap();
        }
        cell.run(set("/services/used/one", "")).unwrap();
        let acl = AclNames { read: "team".into(), ..AclNames::default() };
        cell.state.tree.set_acl(&path("/services/closed"), acl).unwrap();
        let quota = Quota { nodes: Some(5), ..Quota::default() };
        cell.run(Command::SetQuota(SetQuota { path: path("/services/limited"), quota })).unwrap();

        let mut batch = BatchBuilder::new();
        all.iter().for_each(|directory| batch.push_encoded(&encoded(directory)).unwrap());
        cell.state.apply_batch(&batch.finish(1), 1, &mut Vec::new()).unwrap();
        assert_eq!(
            all.map(|directory| cell.state.node(&path(directory)).is_some()),
            [false, true, true, true, true]
        );
    }

    #[test]
    fn caches_drop_the_directory() {
        let mut run = Vec::new();
        crate::encoding::batch::append_to_run(&mut run, &encoded("/services/gone")).unwrap();
        assert_eq!(decode_touching(1, &run).unwrap()[0].command, delete("/services/gone"));
    }
}
