//! The revision of the tree at which each service and node last changed (guarantee U-3). The tree itself forgets deletions.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use serde::{Deserialize, Serialize};

use super::MAX_REMEMBERED;
use crate::names::path::Path;
use crate::tree::event::Event;

/// The directory in the registry with a file for each node.
pub const NODES: &str = ".nodes";
/// The directory in the registry with an ephemeral file for each running agent.
pub const AGENTS: &str = ".agents";

/// How many changed files are remembered.
const MAX_RECENT_FILES: usize = if cfg!(test) { 2 } else { 4_096 };

/// What a stamp is about, by its name in the registry. The order of the variants is part of the durable format. Those from `Host`
/// on are stamped from cell version 8 on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    Service(Arc<str>),
    /// The file of a node, and that of its agent.
    Node(Arc<str>),
    /// The instances that were registered on a node.
    Host(Arc<str>),
    /// All changes of instances and nodes, except those of their health.
    Definitions,
    /// The files of all nodes.
    Nodes,
    /// The instances that were not registered through Consul's API. Only their contents tell their nodes.
    Foreign,
}

impl Subject {
    /// What the change of a file concerns besides its service or node.
    pub(super) fn wider(path: &Path, is_registered: bool, only_changes_health: bool) -> Vec<Subject> {
        let names = path.as_str().strip_prefix("/services/").and_then(|rest| rest.split_once('/'));
        let own = match names {
            None | Some((AGENTS, _)) => return Vec::new(),
            Some((NODES, _)) => Subject::Nodes,
            Some((_, file)) => match file.split_once('@').filter(|_| is_registered) {
                Some((node, _)) => Subject::Host(node.trim_start_matches('.').into()),
                None => Subject::Foreign,
            },
        };
        std::iter::once(own).chain((!only_changes_health).then_some(Subject::Definitions)).collect()
    }

    /// The service or the node to which a path belongs.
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
    /// The latest changes in the registry. They only save a replica work, so no snapshot has them and no rule reads them.
    recent_files: Vector<(u64, Path)>,
    /// `recent_files` has all changes after this revision.
    recent_since: u64,
}

impl Stamps {
    pub(crate) fn at(floor: u64) -> Stamps {
        Stamps { floor, recent_since: floor, ..Stamps::default() }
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

    /// The paths that have changed after a revision, perhaps more than once; `None` if that is no longer known.
    pub fn files_since(&self, known: u64) -> Option<impl Iterator<Item = &Path>> {
        let newer = self.recent_files.iter().rev().take_while(move |(revision, _)| *revision > known);
        (known >= self.recent_since.max(self.floor)).then(|| newer.map(|(_, path)| path))
    }

    /// The change also concerns the `wider` subjects.
    pub(super) fn note(&mut self, event: &Event, wider: Vec<Subject>) {
        if event.changes_acls() {
            self.acls = event.revision;
        }
        let Some(own) = Subject::of(&event.path) else { return };
        for subject in std::iter::once(own).chain(wider) {
            self.stamp(subject, event.revision);
            if self.by_subject.len() > MAX_REMEMBERED
                && let Some((revision, oldest)) = self.by_revision.remove_min()
            {
                self.by_subject.remove(&oldest);
                self.floor = revision;
            }
        }
        self.recent_files.push_back((event.revision, event.path.clone()));
        if self.recent_files.len() > MAX_RECENT_FILES
            && let Some((revision, _)) = self.recent_files.pop_front()
        {
            self.recent_since = revision;
        }
    }

    /// Takes a stamp from a snapshot, which does not tell the file.
    pub(crate) fn set(&mut self, subject: Subject, revision: u64) {
        self.recent_since = self.recent_since.max(revision);
        self.stamp(subject, revision);
    }

    fn stamp(&mut self, subject: Subject, revision: u64) {
        if let Some(before) = self.by_subject.insert(subject.clone(), revision) {
            self.by_revision.remove(&(before, subject.clone()));
        }
        self.by_revision.insert((revision, subject));
    }
}
