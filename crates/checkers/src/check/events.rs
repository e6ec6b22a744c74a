//! Checks events: each watch gets the changes in order, without a gap between the first and the last one,
//! each once, and none before a read can show it (guarantees E-1 to E-3).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::Report;
use crate::history::{Answer, History, Outcome};

/// A change of a node, in the cell or as a watch reports it. If a command changes several nodes, there are
/// several of these with the same revision.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Change {
    /// The revision of the change.
    pub revision: u64,
    /// The node.
    pub path: Arc<str>,
    /// What happened to the node: any text that is the same for each source of the change.
    pub what: String,
}

/// An event that a watch delivered.
#[derive(Clone, Debug)]
pub struct Seen {
    /// The change.
    pub change: Change,
    /// The revision of the state that was then read from the same replica, if any.
    pub state_revision: Option<u64>,
}

/// The events of one watch without an interruption. If a watch reports a gap, or starts again at another
/// replica without resuming, it counts as a new one.
#[derive(Clone, Debug)]
pub struct Watcher {
    /// A name for messages.
    pub name: String,
    /// The watch covers this node and everything below it; `/`: everything.
    pub under: Arc<str>,
    /// The revision of the state when the watch started: it must report every later change. `None`: unknown,
    /// so it is checked from its first event.
    pub after: Option<u64>,
    /// The revision of the state when the watch was last known to be complete: it must report every change up
    /// to then. `None`: it is checked up to its last event.
    pub until: Option<u64>,
    /// The events in the order in which they arrived.
    pub seen: Vec<Seen>,
}

/// All changes that any watch reported, by revision, and all others that must have happened: changes that
/// clients know to be done, and missing revisions, because each revision is a change.
pub fn all_changes(
    told: &BTreeMap<u64, Vec<Change>>,
    history: &History,
    watchers: &[Watcher],
) -> Vec<Change> {
    let mut changes = told.clone();
    for operation in &history.operations {
        let Outcome::Answered(Answer::Written { revision, .. } | Answer::Deleted { revision }) =
            operation.outcome
        else {
            continue;
        };
        let known = changes.entry(revision).or_default();
        if !known.iter().any(|change| change.path == operation.key) {
            let what = "changed, as a client was told".to_owned();
            known.push(Change { revision, path: Arc::clone(&operation.key), what });
        }
    }
    let newest = watchers.iter().filter_map(|watcher| watcher.until.max(watcher.after)).max();
    let newest = newest.max(changes.keys().next_back().copied()).unwrap_or(0);
    for revision in 1..=newest {
        let unknown =
            || vec![Change { revision, path: "/".into(), what: "or something below changed".to_owned() }];
        changes.entry(revision).or_insert_with(unknown);
    }
    changes.into_values().flatten().collect()
}

/// Checks watches against all changes of the cell, in the order in which they were applied.
///
/// An inconsistent list is an anomaly itself: decreasing revisions, or the same change twice.
pub fn check(changes: &[Change], watchers: &[Watcher]) -> Report {
    let mut report = Report::new("events in order, each once, none early");
    check_list(changes, &mut report);
    for watcher in watchers {
        report.checked += watcher.seen.len() as u64;
        check_watcher(changes, watcher, &mut report);
    }
    report
}

fn check_list(changes: &[Change], report: &mut Report) {
    for pair in changes.windows(2).filter(|pair| pair[0].revision > pair[1].revision) {
        report.anomaly(|| {
            format!("the list of changes goes back from {} to {}", told(&pair[0]), told(&pair[1]))
        });
    }
    let mut known = BTreeSet::new();
    for change in changes {
        if !known.insert((change.revision, &change.path, &change.what)) {
            report.anomaly(|| format!("the list of changes has {} twice", told(change)));
        }
    }
}

fn check_watcher(changes: &[Change], watcher: &Watcher, report: &mut Report) {
    let watched: Vec<&Change> =
        changes.iter().filter(|change| is_under(&change.path, &watcher.under)).collect();
    let places: HashMap<&Change, usize> =
        watched.iter().enumerate().map(|(place, change)| (*change, place)).collect();
    let mut told_before = vec![false; watched.len()];
    let mut first = usize::MAX;
    let mut furthest = 0;
    let name = &watcher.name;
    for seen in &watcher.seen {
        let event = told(&seen.change);
        if let Some(state) = seen.state_revision.filter(|state| *state < seen.change.revision) {
            report.anomaly(|| {
                format!("{name} got {event} too early: the state that was then read had revision {state}")
            });
        }
        let Some(place) = places.get(&seen.change).copied() else {
            report.anomaly(|| format!("{name} got {event}, which never happened under {}", watcher.under));
            continue;
        };
        if told_before[place] {
            report.anomaly(|| format!("{name} got {event} twice"));
        } else if first != usize::MAX && place < furthest {
            report.anomaly(|| {
                format!("{name} got {event} after {}, which happened later", told(watched[furthest]))
            });
        }
        told_before[place] = true;
        (first, furthest) = (first.min(place), furthest.max(place));
    }
    let end = if first == usize::MAX { 0 } else { furthest + 1 };
    let place_after = |revision| watched.partition_point(|change| change.revision <= revision);
    let begin = watcher.after.map_or(first, |after| first.min(place_after(after)));
    let end = watcher.until.map_or(end, |until| end.max(place_after(until)));
    if begin < end {
        check_gaps(&watched[begin..end], &told_before[begin..end], name, report);
    }
}

/// Reports one anomaly for each sequence of missing changes.
fn check_gaps(watched: &[&Change], told_before: &[bool], name: &str, report: &mut Report) {
    let mut place = 0;
    for stretch in told_before.chunk_by(|one, other| one == other) {
        if !stretch[0] {
            let from = told(watched[place]);
            let to = told(watched[place + stretch.len() - 1]);
            report.anomaly(|| match stretch.len() {
                1 if place == 0 || place + 1 == watched.len() => {
                    format!("{name} never got {from}, although it was watching then")
                }
                1 => format!("{name} never got {from}, although it got the changes before and after it"),
                missing => format!("{name} never got {missing} changes, from {from} to {to}"),
            });
        }
        place += stretch.len();
    }
}

fn is_under(path: &str, under: &str) -> bool {
    let under = under.trim_end_matches('/');
    path.strip_prefix(under).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn told(change: &Change) -> String {
    let Change { revision, path, what } = change;
    format!("\"{path} {what}\" of revision {revision}")
}
