//! Lets the leader remove the oldest of the empty directories that services leave behind. A site that generates the names of its
//! services would otherwise fill the cell with them.

use std::time::Duration;

use bramah_cell::Cell;
use bramah_cell::internal::{DUTY_LIMIT, Reminder, next_tick, propose_tagged, while_leading};
use bramah_machine::internal::{RemoveUnusedService, SHARING_VERSION, followers, is_unused_service};
use bramah_machine::mirror::Scope;
use bramah_machine::{Path, State};
use bramah_wire::registry::ROOT;
use futures_util::future::join_all;
use tokio::time::Instant;

/// So many stay, so that a service whose instances are down is still listed.
const KEPT: usize = 1_000;
const AT_ONCE: usize = 256;
/// Each look lists all services.
const LOOK_EVERY: Duration = Duration::from_secs(5);

pub(super) async fn remove_oldest(cell: Cell) {
    let Ok(registry) = Path::parse(ROOT) else { return };
    while_leading(cell.leadership(), |_| async {
        let mut reminder = Reminder::default();
        loop {
            next_tick(&cell, LOOK_EVERY).await;
            let has_many = |state: &State| state.stat(&registry).is_ok_and(|it| it.children > KEPT as u64);
            if !cell.read(|state| state.version() >= SHARING_VERSION && has_many(state)) {
                continue;
            }
            let registry = registry.clone();
            let Ok(removals) = cell.read_long(move |state| surplus(state, &registry)).await else { return };
            for some in removals.chunks(AT_ONCE) {
                let deadline = Instant::now() + DUTY_LIMIT;
                let outcomes =
                    join_all(some.iter().map(|removal| propose_tagged(&cell, removal, deadline))).await;
                // A fenced cell refuses all of them.
                if !outcomes.iter().any(|outcome| matches!(outcome, Ok(Ok(_)))) {
                    if reminder.is_due() {
                        tracing::warn!(outcome = ?outcomes.first(), "cannot remove the services without instances; trying again");
                    }
                    break;
                }
            }
        }
    })
    .await;
}

fn surplus(state: &State, registry: &Path) -> Vec<RemoveUnusedService> {
    let (mut entries, _) = state.read_directory(registry, None, usize::MAX).unwrap_or_default();
    entries.retain(|entry| entry.stat.children == 0 && !entry.name.starts_with('.'));
    entries.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.stat.created_revision));
    let directories = entries.iter().filter_map(|entry| Path::parse(&format!("{ROOT}/{}", entry.name)).ok());
    let unused = directories.filter(|it| is_unused_service(state, it) && !belongs_to_mirror(state, it));
    unused.skip(KEPT).map(|directory| RemoveUnusedService { directory }).collect()
}

/// Whether the directory is a copy, or another cell has a mirror of just this one.
fn belongs_to_mirror(state: &State, directory: &Path) -> bool {
    let scope = Scope::Tree(directory.clone());
    let is_target = |scope: &Scope| state.mirrors().any(|mirror| mirror.target == *scope);
    is_target(&scope)
        || directory.parent().is_some_and(|registry| is_target(&Scope::Tree(registry)))
        || followers(state).any(|it| it.scopes.contains(&scope))
}
