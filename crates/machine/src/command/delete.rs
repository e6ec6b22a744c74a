//! `Delete`: removes a node without children (guarantee N-8).

use serde::{Deserialize, Serialize};

use crate::command::caller::Caller;
use crate::command::definition::{Context, Definition, Facts, Sender, Touches, Use};
use crate::limits::MAX_DELETED;
use crate::names::path::Path;
use crate::results::invalid::Invalid;
use crate::results::outcome::{Answer, Outcome, Refusal};
use crate::sessions::lock::Lock;
use crate::state::State;
use crate::tree::node::Kind;

/// Deletes a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Delete {
    /// The node.
    pub path: Path,
    /// The content generation that the node must have now.
    pub if_generation: Option<u64>,
}

/// Deletes a node and everything below it, in one step (guarantee N-8).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct DeleteTree {
    /// The node.
    pub path: Path,
}

impl Definition for DeleteTree {
    fn facts(&self) -> Facts<'_> {
        // `apply` checks the right to each node that it finds.
        Facts {
            since: 1,
            sender: Sender::Anybody,
            touches: Touches::Node(&self.path, Use::Delete),
            takes_long: false,
            is_remedy: true,
        }
    }

    /// The principal must have the right to delete each of the nodes; otherwise none is deleted.
    fn apply(self, Context { state, caller, events, .. }: Context<'_>) -> Outcome {
        state.check_work(MAX_DELETED)?;
        let nodes_to_delete = self.nodes_to_delete(state, caller)?;
        nodes_to_delete.iter().try_for_each(|path| state.check_guarded_keys(path))?;
        state.check_delays(nodes_to_delete.iter())?;
        let parent = self.path.parent();
        // Children before their directories.
        for path in nodes_to_delete.into_iter().rev() {
            state.remove_node(path, events);
        }
        caller.emptied(parent, state, events);
        Ok(Answer::Deleted { revision: state.tree.revisions.newest })
    }
}

impl DeleteTree {
    /// The node and everything below it, each directory before its contents.
    fn nodes_to_delete(&self, state: &mut State, caller: &Caller) -> Result<Vec<Path>, Refusal> {
        if self.path.is_root() {
            return Err(Refusal::RootImmutable);
        }
        state.permissions_of_command(&caller.principal).permit_tree(self)?;
        state.tree.find(&self.path)?;
        let may_delete = caller.may_delete.get();
        let below = state.tree.below(&self.path, may_delete + 1);
        state.count_work(below.len());
        if below.len() > may_delete {
            return Err(Refusal::Invalid(Invalid::TooManyDeleted(self.path.clone())));
        }
        caller.may_delete.set(may_delete - below.len());
        state.permissions_of_command(&caller.principal).permit_below(&below)?;
        Ok(std::iter::once(self.path.clone()).chain(below).collect())
    }
}

impl Definition for Delete {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 1,
            sender: Sender::Deleter(&self.path),
            touches: Touches::Node(&self.path, Use::Delete),
            takes_long: false,
            is_remedy: true,
        }
    }

    fn apply(self, Context { state, caller, events, .. }: Context<'_>) -> Outcome {
        if self.path.is_root() {
            return Err(Refusal::RootImmutable);
        }
        let node = state.tree.find(&self.path)?;
        if let Some(wanted) = self.if_generation
            && wanted != node.content_generation
        {
            return Err(Refusal::GenerationMismatch { path: self.path, current: node.content_generation });
        }
        if let Kind::Directory { children } = node.kind
            && children > 0
        {
            return Err(Refusal::NotEmpty { path: self.path, children });
        }
        state.check_guarded_keys(&self.path)?;
        state.check_work(state.lock(&self.path).map_or(0, Lock::handle_count))?;
        state.check_delays(std::iter::once(&self.path))?;
        let parent = self.path.parent();
        let revision = state.remove_node(self.path, events);
        caller.emptied(parent, state, events);
        Ok(Answer::Deleted { revision })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::testing::*;
    use crate::tree::event::Change;

    fn delete_if(text: &str, generation: u64) -> Command {
        Command::Delete(Delete { path: path(text), if_generation: Some(generation) })
    }

    /// Guarantee N-8: a directory with children stays.
    #[test]
    fn refuses_a_directory_with_children() {
        let mut cell = Cell::with(&["/a", "/a/b"]);
        cell.run(set("/a/f", "x")).unwrap();
        assert_eq!(cell.refused(delete("/a")), Refusal::NotEmpty { path: path("/a"), children: 2 });
        for (revision, text) in [(4, "/a/b"), (5, "/a/f"), (6, "/a")] {
            assert_eq!(cell.run(delete(text)), Ok(Answer::Deleted { revision }));
            let told = cell.events.last().map(|event| (event.revision, event.path.as_str(), &event.change));
            assert_eq!(told, Some((revision, text, &Change::Deleted)));
        }
        assert_eq!(cell.state.node_count(), 1);
    }

    #[test]
    fn refuses_what_is_missing_and_the_root() {
        let mut cell = Cell::new();
        assert_eq!(cell.refused(delete("/a")), Refusal::NotFound { path: path("/a") });
        assert_eq!(cell.refused(delete("/")), Refusal::RootImmutable);
        assert_eq!(cell.refused(delete_if("/a", 0)), Refusal::NotFound { path: path("/a") });
    }

    #[test]
    fn deletes_only_the_generation_demanded() {
        let mut cell = Cell::new();
        cell.run(set("/a", "one")).unwrap();
        cell.run(set("/a", "two")).unwrap();
        assert_eq!(
            cell.refused(delete_if("/a", 1)),
            Refusal::GenerationMismatch { path: path("/a"), current: 2 }
        );
        cell.run(delete_if("/a", 2)).unwrap();
        assert_eq!(cell.state.stat(&path("/a")), Err(Refusal::NotFound { path: path("/a") }));
    }

    /// Guarantee N-5: a node that is made again under the same name has a greater instance number, and its
    /// content generation starts anew.
    #[test]
    fn tells_a_new_node_from_an_old_one_of_its_name() {
        let mut cell = Cell::new();
        let mut last = 0;
        for _ in 0..3 {
            cell.run(set("/a", "x")).unwrap();
            cell.run(set("/b", "x")).unwrap();
            let stat = cell.state.stat(&path("/a")).unwrap();
            assert!(stat.instance > last);
            assert_eq!(stat.content_generation, 1);
            last = stat.instance;
            cell.run(delete("/a")).unwrap();
        }
    }

    fn delete_tree(text: &str) -> DeleteTree {
        DeleteTree { path: path(text) }
    }

    /// A state, built without commands, with `count` files in each of these directories.
    fn filled(directories: &[&str], count: usize) -> Cell {
        let mut cell = Cell::with(directories);
        for directory in directories {
            for number in 0..count {
                let name = path(&format!("{directory}/{number}"));
                let properties = crate::tree::node::NewNode::default();
                cell.state.tree.create(name, Kind::Counter(0), false, properties, &mut Vec::new()).unwrap();
            }
        }
        cell
    }

    /// A transaction's recursive deletes share one bound, and what is refused for it changes nothing.
    #[test]
    fn one_step_deletes_only_so_much() {
        let mut cell = filled(&["/a", "/b"], MAX_DELETED / 2);
        cell.state
            .tree
            .create(path("/b/more"), Kind::Counter(0), false, Default::default(), &mut Vec::new())
            .unwrap();
        let both = |cell: &Cell| {
            let then =
                ["/a", "/b"].map(|text| crate::command::TxnOperation::DeleteTree(delete_tree(text))).into();
            let command =
                Command::Txn(crate::command::Txn { guards: Vec::new(), then, otherwise: Vec::new() });
            let request =
                crate::command::Request { identity: crate::sessions::session::Identity::Anonymous, command };
            let mut state = cell.state.clone();
            let outcome = state.apply(request, cell.moment, &mut Vec::new());
            (outcome, state.node_count())
        };
        let (outcome, left) = both(&cell);
        assert!(matches!(outcome, Err(Refusal::TxnRefused { part: 1, .. })), "{outcome:?}");
        assert_eq!(left, cell.state.node_count());
        cell.run(delete("/b/more")).unwrap();
        let (outcome, left) = both(&cell);
        assert!(outcome.is_ok(), "{outcome:?}");
        assert_eq!(left, 1);
    }

    /// The walk ends at the bound, and does not begin where the caller may not write.
    #[test]
    fn a_walk_is_bounded() {
        let cell = filled(&["/a", "/a/b"], 10);
        assert_eq!(cell.state.tree.below(&path("/a"), 5).len(), 5);
        assert_eq!(cell.state.tree.below(&path("/a"), 15).len(), 15);
        assert_eq!(cell.state.tree.below(&path("/a"), 99).len(), 21);
    }

    /// Guarantee A-1: each node must be the caller's to delete; the top is looked at before anything below it.
    #[test]
    fn a_guarded_tree_stays() {
        let mut cell = filled(&["/a"], 3);
        let guard = |text| {
            let names = crate::names::principal::AclNames { write: "nobody".into(), ..Default::default() };
            Command::SetAcl(crate::command::SetAcl { path: path(text), names, if_generation: None })
        };
        cell.run(guard("/a/1")).unwrap();
        let refusal = cell.refused(Command::DeleteTree(delete_tree("/a")));
        assert!(
            matches!(&refusal, Refusal::NotPermitted { path: at, .. } if *at == path("/a/1")),
            "{refusal}"
        );
        cell.run(guard("/a")).unwrap();
        let refusal = cell.refused(Command::DeleteTree(delete_tree("/a")));
        assert!(matches!(&refusal, Refusal::NotPermitted { path: at, .. } if *at == path("/a")), "{refusal}");
    }

    /// Steps that go through many nodes are refused when those in the same entry went through too many, and can be sent again.
    #[test]
    fn an_entry_has_an_end() {
        let mut cell = Cell::newest();
        cell.run(create_directory("/a")).unwrap();
        for number in 0..=MAX_DELETED {
            let request = crate::command::Request {
                identity: crate::sessions::session::Identity::Anonymous,
                command: increment(&format!("/a/{number}"), 1),
            };
            cell.state.apply(request, cell.moment, &mut cell.events).unwrap();
        }
        let session = cell.open_session();
        let requests = (1..=3).map(|number| {
            let command = crate::command::Command::DeleteTree(DeleteTree { path: path("/a") });
            crate::command::Request { identity: numbered(session, number, 0), command }
        });
        let batch = crate::encoding::batch::Batch { time_ms: 0, requests: requests.collect() };
        let outcomes = cell.state.apply_decoded(batch.clone(), 1, &mut cell.events);
        let (too_many, full) =
            (Err(Refusal::Invalid(Invalid::TooManyDeleted(path("/a")))), Err(Refusal::EntryFull));
        assert_eq!(outcomes, [too_many.clone(), full.clone(), full]);
        assert_eq!(cell.state.apply_decoded(batch, 1, &mut cell.events)[1], too_many);
    }
}
