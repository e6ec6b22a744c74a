//! `CreateDirectory`: creates a directory (guarantee N-2).

use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Touches, Use};
use crate::names::path::Path;
use crate::results::outcome::{Answer, Outcome, Refusal};
use crate::results::stat::NodeKind;
use crate::tree::node::{Kind, NewNode};

/// Creates a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct CreateDirectory {
    /// The directory.
    pub path: Path,
    /// Create missing ancestors, and succeed if the directory exists.
    pub parents: bool,
}

impl Definition for CreateDirectory {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 1,
            sender: Sender::Writer(&self.path),
            touches: Touches::Node(&self.path, Use::CreateDirectory),
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, events, .. }: Context<'_>) -> Outcome {
        let tree = &mut state.tree;
        let Some(node) = tree.nodes.get(&self.path) else {
            let revision = tree.create(
                self.path,
                Kind::Directory { children: 0 },
                self.parents,
                NewNode::default(),
                events,
            )?;
            return Ok(Answer::Written { generation: tree.first_generation, revision, created: true });
        };
        if !self.parents {
            return Err(Refusal::AlreadyExists { path: self.path });
        }
        if node.kind.tag() != NodeKind::Directory {
            return Err(node.wrong_kind(&self.path, NodeKind::Directory));
        }
        Ok(Answer::Written {
            generation: node.content_generation,
            revision: node.modified_revision,
            created: false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::outcome::Refusal;
    use crate::testing::*;
    use crate::tree::event::Change;

    /// Guarantee N-2: a directory needs its parent, and the ancestors are made in the same step when asked for.
    #[test]
    fn makes_directories() {
        let mut cell = Cell::new();
        assert_eq!(
            cell.refused(create_directory("/a/b")),
            Refusal::ParentNotFound { path: path("/a/b"), parent: path("/a") }
        );
        assert_eq!(cell.run(create_directory("/a")), written(1, 1, true));
        assert_eq!(cell.run(create_directories("/a/b/c/d")), written(1, 2, true));
        let told: Vec<_> = cell.events.iter().map(|event| (event.revision, event.path.as_str())).collect();
        assert_eq!(told, [(1, "/a"), (2, "/a/b"), (2, "/a/b/c"), (2, "/a/b/c/d")]);
        assert!(
            cell.events.iter().all(|event| event.change == Change::Created { kind: NodeKind::Directory })
        );
    }

    #[test]
    fn refuses_what_is_there_unless_any_directory_will_do() {
        let mut cell = Cell::with(&["/a"]);
        cell.run(set("/f", "x")).unwrap();
        for text in ["/a", "/f", "/"] {
            assert_eq!(cell.refused(create_directory(text)), Refusal::AlreadyExists { path: path(text) });
        }
        let before = cell.state.digest();
        assert_eq!(cell.run(create_directories("/a")), written(1, 1, false));
        assert_eq!(cell.run(create_directories("/")), written(1, 0, false));
        assert_eq!(cell.state.digest(), before);
        let wrong =
            |text| Refusal::WrongKind { path: path(text), is: NodeKind::File, wanted: NodeKind::Directory };
        assert_eq!(cell.refused(create_directories("/f")), wrong("/f"));
        assert_eq!(cell.refused(create_directories("/f/a/b")), wrong("/f"));
    }

    /// Guarantee N-2: directories have no modification time of their own: what happens inside leaves it alone.
    #[test]
    fn is_not_modified_by_its_children() {
        let mut cell = Cell::with(&["/a"]);
        let before = cell.state.stat(&path("/a")).unwrap();
        cell.run(set("/a/f", "x")).unwrap();
        let after = cell.state.stat(&path("/a")).unwrap();
        assert_eq!((before.children, after.children), (0, 1));
        assert_eq!(before.modified_revision, after.modified_revision);
        assert_eq!(before.content_generation, after.content_generation);
    }
    /// What is made on the way counts for the entry, and much of it is not made where too much was done already.
    #[test]
    fn ancestors_count_for_the_entry() {
        let mut cell = Cell::newest();
        cell.run(create_directories("/a/b/c/d/e/f")).unwrap();
        assert_eq!(cell.state.work_left, crate::state::WORK_PER_ENTRY - 6);
        let mut full = |command: crate::command::Command| {
            cell.state.work_left = 0;
            crate::testing::execute(&mut cell.state, None, command)
        };
        for command in [create_directories("/1/2/3/4/5/6"), increment("/1/2/3/4/5/6", 1)] {
            assert_eq!(full(command), Err(Refusal::EntryFull.into()));
        }
        assert!(full(create_directories("/a/b/c/d/e/f/g")).is_ok() && full(increment("/1/n", 1)).is_ok());
    }
}
