//! Which ACL files include which others (guarantee A-13).

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdSet;

/// How many `#include` lines in a row are followed.
pub const MAX_INCLUDE_DEPTH: usize = 4;
/// How many other files count for one ACL, however they are included.
pub const MAX_INCLUDED: usize = 64;

/// The `#include` lines of all files, in both directions.
#[derive(Clone, Debug, Default)]
pub(super) struct Includes {
    /// Each file with one that it includes.
    down: Edges,
    /// Each included file with one that includes it.
    up: Edges,
}

type Edges = OrdSet<(Arc<str>, Arc<str>)>;

/// The files that some steps lead to.
pub(super) struct Reach {
    /// Each once, and without the start. The nearest come first, and among those the order is that of the names.
    pub(super) names: Vec<Arc<str>>,
    /// Whether a limit has left out any.
    pub(super) is_cut: bool,
}

impl Includes {
    /// Replaces what a file includes.
    pub(super) fn set(&mut self, file: &Arc<str>, included: impl Iterator<Item = Arc<str>>) {
        for former in Vec::from_iter(neighbours(&self.down, file).cloned()) {
            self.down.remove(&(Arc::clone(file), Arc::clone(&former)));
            self.up.remove(&(former, Arc::clone(file)));
        }
        for name in included {
            self.down.insert((Arc::clone(file), Arc::clone(&name)));
            self.up.insert((name, Arc::clone(file)));
        }
    }

    /// The files whose principals count for this one.
    pub(super) fn included_by(&self, file: &Arc<str>) -> Reach {
        reach(&self.down, file, MAX_INCLUDED)
    }

    /// The files for which a change of this one may matter.
    pub(super) fn dependents_of(&self, file: &Arc<str>) -> Vec<Arc<str>> {
        reach(&self.up, file, usize::MAX).names
    }

    /// The first file that has an `#include` line.
    pub(super) fn first_includer(&self) -> Option<&str> {
        self.down.get_min().map(|(file, _)| &**file)
    }
}

fn neighbours<'a>(edges: &'a Edges, file: &'a Arc<str>) -> impl Iterator<Item = &'a Arc<str>> {
    let following = edges.range((Arc::clone(file), Arc::<str>::default())..);
    following.take_while(move |(from, _)| from == file).map(|(_, to)| to)
}

/// A breadth-first search, in which a circle ends where it meets a known file.
fn reach(edges: &Edges, start: &Arc<str>, most: usize) -> Reach {
    let mut known = BTreeSet::from([start]);
    let mut names = Vec::new();
    let mut level = vec![start];
    for depth in 1.. {
        let mut next_level = Vec::new();
        for name in level.iter().flat_map(|file| neighbours(edges, file)).filter(|name| known.insert(name)) {
            if depth > MAX_INCLUDE_DEPTH || names.len() == most {
                return Reach { names, is_cut: true };
            }
            names.push(Arc::clone(name));
            next_level.push(name);
        }
        if next_level.is_empty() {
            break;
        }
        level = next_level;
    }
    Reach { names, is_cut: false }
}
