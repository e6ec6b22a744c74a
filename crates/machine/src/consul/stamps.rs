//! The revision of the tree at which each service and node last changed (guarantee U-3). The tree itself forgets deletions.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::MAX_REMEMBERED;
use crate::names::path::Path;
use crate::tree::event::Event;

/// The directory in the registry with a file for each node.
pub const NODES: &str = ".nodes";
/// The directory in the registry with an ephemeral file for each running agent.
pub const AGENTS: &str = ".agents";

/// What a stamp is about, by its name in the registry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    Service(Arc<str>),
    Node(Arc<str>),
}

impl Subject {
    pub fn of(path: &Path) -> Option<Subject> {
        let mut names = path.as_str().strip_prefix("/services/")?.split('/');
        match names.next()? {
            NODES | AGENTS => Some(Subject::Node(names.next()?.into())),
            name => (!name.starts_with('.')).then(|| Subject::Service(name.into())),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Stamps {
    pub(crate) by_subject: OrdMap<Subject, u64>,
    by_revision: OrdSet<(u64, Subject)>,
    /// Whatever has no stamp has not changed after this revision.
    pub(crate) floor: u64,
    /// The revision at which an ACL last changed.
    pub acls: u64,
}

impl Stamps {
    pub(crate) fn at(floor: u64) -> Stamps {
        Stamps { floor, ..Stamps::default() }
    }

    pub fn of(&self, subject: &Subject) -> u64 {
        self.by_subject.get(subject).copied().unwrap_or(self.floor)
    }

    pub fn newest(&self) -> u64 {
        self.by_revision.get_max().map_or(self.floor, |(revision, _)| *revision)
    }

    /// What has changed after a revision; `None` if that is no longer known.
    pub fn since(&self, known: u64) -> Option<impl Iterator<Item = &Subject>> {
        let newer = self.by_revision.iter().rev().take_while(move |(revision, _)| *revision > known);
        (known >= self.floor).then(|| newer.map(|(_, subject)| subject))
    }

    pub(super) fn note(&mut self, event: &Event) {
        if event.changes_acls() {
            self.acls = event.revision;
        }
        let Some(subject) = Subject::of(&event.path) else { return };
        self.set(subject, event.revision);
        if self.by_subject.len() > MAX_REMEMBERED
            && let Some((revision, oldest)) = self.by_revision.remove_min()
        {
            self.by_subject.remove(&oldest);
            self.floor = revision;
        }
    }

    pub(crate) fn set(&mut self, subject: Subject, revision: u64) {
        if let Some(before) = self.by_subject.insert(subject.clone(), revision) {
            self.by_revision.remove(&(before, subject.clone()));
        }
        self.by_revision.insert((revision, subject));
    }
}
