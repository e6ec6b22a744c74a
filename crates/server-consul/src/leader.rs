//! What the leader does by itself. Each duty compares the state with what it implies, so none depends on a former leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::internal::{ConsulMarks, check_renewals, next_tick, while_leading};
use bramah_consul::keeper::Keeper;
use bramah_consul::problem::{Kind, Result, unavailable};
use bramah_consul::records::{Check, Node, SERF_HEALTH};
use bramah_machine::internal::consul::{Edit, FileEdit, Operation, Subject, is_abandoned, table};
use bramah_machine::internal::followers;
use bramah_machine::mirror::Scope;
use bramah_machine::{Path, State};
use bramah_server_front::LOOK_EVERY;
use bramah_server_front::expiry::{Due, Expiry};
use bramah_server_front::reports::warnings::room::CONSUL;
use bramah_wire::registry::ROOT;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::bound_sessions::BoundSessions;
use crate::catalog::{Catalog, Host, HostChange, Instance, children};
use crate::draft::Draft;
use crate::files::{self, Derived};
use crate::service::Consul;
use crate::writer::Caller;

/// The node of an agent is removed when it has been dead for this long.
const DEAD_NODE_LIMIT: Duration = Duration::from_secs(72 * 3_600);
/// The pause after the cell has refused a change, because each try is a log entry.
const REFUSAL_PAUSE: Duration = Duration::from_secs(2);
/// How many nodes or sessions are changed at the same time.
const AT_ONCE: usize = 64;

pub(crate) async fn lead(consul: Arc<Consul>) {
    while_leading(consul.front.cell.leadership(), |_| async {
        let leader =
            Leader { consul: &consul, keeper: Keeper::new(consul.reach.clone()), troubles: Mutex::default() };
        tokio::join!(
            biased;
            leader.take_heartbeats(),
            leader.keep_checks(),
            leader.repair_nodes(),
            leader.remove_directories(),
            leader.expire_sessions(),
            leader.invalidate_sessions(),
        );
    })
    .await;
}

struct Leader<'a> {
    consul: &'a Arc<Consul>,
    keeper: Keeper,
    /// Why the cell refuses the changes of some duties.
    troubles: Mutex<BTreeMap<&'static str, String>>,
}

impl Drop for Leader<'_> {
    fn drop(&mut self) {
        self.consul.front.sources.warnings.room.note(CONSUL, None);
    }
}

impl Leader<'_> {
    /// Shows the result of a round in the status, and waits for the next one.
    async fn pause(&self, duty: &'static str, result: Result<()>) {
        let refusal = result.err().filter(|problem| !matches!(problem.kind, Kind::Unavailable { .. }));
        {
            let mut troubles = self.troubles.lock();
            troubles.remove(duty);
            troubles.extend(
                refusal
                    .iter()
                    .map(|it| (duty, format!("the leader cannot {duty} of Consul's API: {}", it.text))),
            );
            self.consul.front.sources.warnings.room.note(CONSUL, troubles.values().next().cloned());
        }
        if refusal.is_some() { sleep(REFUSAL_PAUSE) } else { next_tick(&self.consul.front.cell, LOOK_EVERY) }
            .await;
    }

    async fn take_heartbeats(&self) {
        let mut batches = check_renewals(&self.consul.front.cell);
        let batches = stream::poll_fn(|context| batches.poll_recv(context));
        let taking = batches.for_each_concurrent(AT_ONCE, |(ids, done)| async move {
            self.keeper.renew(&ids).await;
            let _ = done.send(());
        });
        taking.await;
    }

    async fn keep_checks(&self) {
        let name = self.consul.front.cell.name();
        let mut known = Arc::<Host>::default();
        loop {
            let round = async {
                let host = self.consul.catalog().await?.host(name).cloned().unwrap_or_default();
                let before = std::mem::replace(&mut known, Arc::clone(&host));
                for id in (HostChange { name: name.into(), before, after: Arc::clone(&host) }).checks() {
                    self.keeper.keep_one(id, host.check(id).map(|(check, _)| check));
                }
                self.keeper.report(|findings| self.consul.store(name, findings)).await
            };
            self.pause("store the checks", round.await).await;
        }
    }

    async fn repair_nodes(&self) {
        let mut known = Arc::<Catalog>::default();
        let mut surveyed = Instant::now();
        loop {
            // Dead nodes age without a change.
            if surveyed.elapsed() > DEAD_NODE_LIMIT / 1_000 {
                (known, surveyed) = (Arc::default(), Instant::now());
            }
            let round = async {
                let catalog = self.consul.catalog().await?;
                if !Arc::ptr_eq(&catalog, &known) {
                    let consul = Arc::clone(self.consul);
                    let [newer, older] = [&catalog, &known].map(Arc::clone);
                    let finding =
                        self.consul.front.cell.read_long(move |_| wrong_nodes(&consul, &newer, &older));
                    each(finding.await.map_err(unavailable)?, |name| async move {
                        self.consul.repair(&name, &|draft| repair(self.consul, draft)).await
                    })
                    .await?;
                    known = catalog;
                }
                Ok(())
            };
            self.pause("update the nodes", round.await).await;
        }
    }

    /// Removes the directories of the services that have vanished.
    async fn remove_directories(&self) {
        let cell = &self.consul.front.cell;
        let mut known = 0;
        loop {
            let round = async {
                let newest = cell.read(ConsulMarks::of).registry;
                if newest != known {
                    let found =
                        cell.read_long(move |state| abandoned(state, known)).await.map_err(unavailable)?;
                    each(found, |removal| self.propose(Operation::Edit(Edit(vec![removal])))).await?;
                    known = newest;
                }
                Ok(())
            };
            self.pause("remove the directories", round.await).await;
        }
    }

    async fn expire_sessions(&self) {
        let mut expiry = Expiry::new(&self.consul.front.cell);
        // The time must also advance for lock-delays, which an election would otherwise start again.
        let next_end = |state: &State| {
            table(state).and_then(|it| it.sessions.next_end().or(it.keys.has_delays().then_some(u64::MAX)))
        };
        loop {
            let result = match expiry.next_step(next_end).await {
                Some(Due { ends_leases }) => {
                    self.propose(Operation::Upkeep { ends_sessions: ends_leases }).await
                }
                None => Ok(()),
            };
            self.pause("expire the sessions", result).await;
        }
    }

    /// Ends the sessions whose node or check is gone or critical.
    async fn invalidate_sessions(&self) {
        let cell = &self.consul.front.cell;
        let mut known = BoundSessions::default();
        loop {
            let round = async {
                // The sessions come first, so that the catalog has all checks that they were created with.
                let sessions =
                    cell.read(|state| table(state).map(|table| table.sessions.clone())).unwrap_or_default();
                let catalog = self.consul.catalog().await?;
                if sessions.changed != known.sessions.changed || !Arc::ptr_eq(&catalog, &known.catalog) {
                    let consul = Arc::clone(self.consul);
                    let mut bound = known.clone();
                    let finding = cell.read_long(move |_| {
                        let mut suspects = bound.update(sessions, catalog);
                        let objection = |id| consul.objection(&bound.catalog, &bound.sessions.get(id)?.terms);
                        suspects.retain(|id| objection(*id).is_some());
                        (Vec::from_iter(suspects), bound)
                    });
                    let (invalid, bound) = finding.await.map_err(unavailable)?;
                    each(invalid, |id| self.propose(Operation::End(id))).await?;
                    known = bound;
                }
                Ok(())
            };
            self.pause("end the sessions", round.await).await;
        }
    }

    async fn propose(&self, operation: Operation) -> Result<()> {
        self.consul.write(&Caller::replica(), operation).await.map(drop)
    }
}

/// The removals of the directories that were abandoned after a revision. One that another cell mirrors stays.
fn abandoned(state: &State, after: u64) -> Vec<FileEdit> {
    let changed = match table(state).and_then(|table| table.stamps.since(after)) {
        Some(subjects) => Vec::from_iter(subjects.filter_map(|subject| match subject {
            Subject::Service(name) => Some(files::directory(name)),
            _ => None,
        })),
        None => children(state, ROOT).iter().map(|entry| files::directory(&entry.name)).collect(),
    };
    let is_mirrored = |path: &Path| followers(state).any(|it| it.scopes.contains(&Scope::Tree(path.clone())));
    let found = changed.into_iter().filter(|path| is_abandoned(state, path) && !is_mirrored(path));
    found
        .map(|path| FileEdit { known: state.node(&path).map(|it| it.modified_revision), path, new: None })
        .collect()
}

/// The names of the nodes that have changed, and whose files are not what they imply.
fn wrong_nodes(consul: &Consul, catalog: &Catalog, older: &Catalog) -> Vec<String> {
    let wrong = catalog.changes_since(older).filter_map(|change| {
        let node = change.after.node()?;
        let mut present = change
            .instances()
            .filter_map(|it| change.after.instances.get(&(it.service.id.clone(), it.file.path.clone())));
        let is_wrong =
            implied(consul, &change.after).as_ref() != Some(node) || present.any(|it| is_outdated(it, node));
        is_wrong.then(|| node.name.clone())
    });
    wrong.collect()
}

fn repair(consul: &Consul, draft: &mut Draft<'_>) {
    let Some(node) = implied(consul, draft.host) else { return draft.remove_node() };
    for instance in draft.host.registered().filter(|it| is_outdated(it, &node)) {
        draft.service(&instance.service.id);
    }
    draft.node = Some(node);
}

/// The node as it should be, if it should exist.
fn implied(consul: &Consul, host: &Host) -> Option<Node> {
    match host.node()? {
        node if consul.is_cell(&node.name) => {
            Some(Draft::new(&node.name, host).settle(&consul.address()).clone())
        }
        _ => implied_by_agent(host, Instant::now()),
    }
}

/// A node fails with its agent, and is removed some time later.
fn implied_by_agent(host: &Host, now: Instant) -> Option<Node> {
    let (node, file) = host.node.as_deref()?;
    let mut node = node.clone();
    // Only its agent brings a node back, because it knows whether the stored statuses still hold.
    if !node.has_agent || host.agent_runs {
        return Some(node);
    }
    node.checks.insert(SERF_HEALTH.to_owned(), Check::of_agent(false));
    // The end of the agent's file has loaded the node again.
    (now - file.loaded < DEAD_NODE_LIMIT).then_some(node)
}

/// Whether the file of a registered instance does not show the address or the health of its node.
fn is_outdated(instance: &Instance, node: &Node) -> bool {
    instance.file.is_registered && instance.derived != Derived::of(node, &instance.service)
}

/// Goes through all items, even if some fail.
async fn each<T, F: Future<Output = Result<()>>>(items: Vec<T>, work: impl FnMut(T) -> F) -> Result<()> {
    stream::iter(items).map(work).buffer_unordered(AT_ONCE).collect::<Vec<_>>().await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::File;
    use crate::files::node_path;

    #[test]
    fn only_the_node_of_a_dead_agent_is_removed_and_only_after_72_hours() {
        let loaded = Instant::now();
        let stays = |has_agent, agent_runs, hours: u64| {
            let (path, acl, encoded) = (node_path("a"), Arc::default(), Default::default());
            let file = File { path, acl, created: 1, modified: 1, encoded, is_registered: true, loaded };
            let node = Some(Arc::new((Node { has_agent, ..Node::default() }, file)));
            let host = Host { node, agent_runs, ..Host::default() };
            implied_by_agent(&host, loaded + Duration::from_secs(hours * 3_600)).is_some()
        };
        assert!(stays(true, false, 71) && !stays(true, false, 72));
        assert!(stays(true, true, 72) && stays(false, false, 72));
    }
}
