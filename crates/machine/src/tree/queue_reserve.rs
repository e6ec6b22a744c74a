//! The room that the workers of a full work queue need to empty it (guarantee L-16).
//!
//! No quota refuses the claim, the counter, the delay or the copy of an item that exists. These nodes still count, so no new
//! item fits meanwhile. That bounds the excess: four nodes for each item, and its size once more.

use crate::names::path::Path;
use crate::tree::node::{Kind, Node};
use crate::tree::quota::{Claim, Usage};

type Nodes = imbl::OrdMap<Path, std::sync::Arc<Node>>;

/// The claim of a new node, if it is one that a worker keeps for an item. "Work queues" in `docs/protocol.md` has the layout.
pub(super) fn claim_of(nodes: &Nodes, path: &Path, kind: &Kind) -> Option<Claim> {
    let directory = path.parent()?;
    let queue = directory.parent()?;
    let bytes = Usage::of(kind).bytes;
    let size_of_item = |name: &str| {
        nodes.get(&queue.child_bound("last")).filter(|last| matches!(last.kind, Kind::Counter(_)))?;
        nodes.get(&queue.child_bound("items").child_bound(name)).map(|item| Usage::of(&item.kind).bytes)
    };
    match (directory.name(), kind) {
        ("attempts", Kind::Counter(_)) => size_of_item(path.name()).map(|_| Claim::FirstAttempt),
        ("claims", Kind::File(_)) if bytes == 0 => size_of_item(path.name()).map(|_| Claim::ItemInProgress),
        ("failed", Kind::File(_)) => (bytes <= size_of_item(path.name())?).then_some(Claim::ItemInProgress),
        ("delays", Kind::File(_)) if bytes == 0 => {
            let (name, _time) = path.name().split_once('-')?;
            let prefix = directory.child_bound(&format!("{name}-"));
            let next = nodes.get_next(&prefix);
            let has_one = next.is_some_and(|(other, _)| other.as_str().starts_with(prefix.as_str()));
            size_of_item(name).filter(|_| !has_one).map(|_| Claim::ItemInProgress)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::command::{Command, ResetCounter, SetContents};
    use crate::testing::{Cell, path};
    use crate::tree::quota::Quota;

    fn file(name: &str, bytes: usize) -> Command {
        let contents = vec![0; bytes].into();
        Command::SetContents(SetContents { path: path(name), contents, if_generation: None, parents: true })
    }

    fn counter(name: &str) -> Command {
        Command::ResetCounter(ResetCounter { path: path(name), value: 1, expect: None, create: true })
    }

    fn queue_at_its_quota() -> Cell {
        let mut cell = Cell::newest();
        cell.run(counter("/q/last")).unwrap();
        cell.run(file("/q/items/1", 10)).unwrap();
        cell.state.tree.set_quota(path("/q"), Quota { nodes: Some(1), bytes: Some(1) }).unwrap();
        cell
    }

    /// Guarantee L-16.
    #[test]
    fn a_quota_has_room_for_the_work_on_an_item_and_for_nothing_else() {
        let mut cell = queue_at_its_quota();
        for other in [
            file("/q/claims/2", 0),
            file("/q/claims/1", 1),
            file("/q/failed/1", 11),
            counter("/q/attempts/2"),
        ] {
            cell.refused(other);
        }
        for needed in [
            file("/q/claims/1", 0),
            counter("/q/attempts/1"),
            file("/q/delays/1-7", 0),
            file("/q/failed/1", 10),
        ] {
            cell.run(needed).unwrap();
        }
        for other in [file("/q/items/2", 0), file("/q/delays/1-8", 0), file("/q/failed/1", 11)] {
            cell.refused(other);
        }
    }

    #[test]
    fn version_7_has_no_reserve() {
        let mut cell = queue_at_its_quota();
        cell.state.rules = crate::rules::Rules::of(7);
        cell.state.follow_root_generation();
        cell.refused(file("/q/claims/1", 0));
    }

    #[test]
    fn at_the_capacity_first_attempts_leave_room_to_finish_them() {
        let mut cell = Cell::newest();
        cell.run(counter("/q/last")).unwrap();
        for number in 0..100 {
            cell.run(file(&format!("/q/items/{number}"), 10_000)).unwrap();
        }
        cell.state.set_capacity(Some(cell.state.memory_bytes()));
        let begun =
            (0..100).take_while(|number| cell.run(counter(&format!("/q/attempts/{number}"))).is_ok()).count();
        assert!((1..100).contains(&begun), "{begun}");
        for number in 0..begun {
            cell.run(file(&format!("/q/delays/{number}-7"), 0)).unwrap();
        }
        cell.run(file("/q/claims/0", 0)).unwrap();
    }
}
