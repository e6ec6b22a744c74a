//! What all calls share: how they get a current state, and how they change it.

use std::sync::Arc;

use bramah_cell::internal::{ConsulFeed, ConsulMarks};
use bramah_consul::keeper::Findings;
use bramah_consul::names;
use bramah_consul::probe::Reach;
use bramah_consul::problem::{Problem, Result, unavailable};
use bramah_consul::records::{Health, SERF_HEALTH};
use bramah_dns::internal::{ConsulZone, consul_table};
use bramah_machine::internal::consul::{Edit, Error, Operation, Rights, Terms};
use bramah_machine::internal::{SHARING_VERSION, notice_at};
use bramah_machine::{Path, State};
use bramah_server_front::calls::Front;
use bramah_server_front::etcd::CALL_LIMIT;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use crate::catalog::Catalog;
use crate::draft::Draft;
use crate::failures;
use crate::heartbeats::Heartbeats;
use crate::hub::{Freshness, Hub, Topic};
use crate::options::ConsulOptions;
use crate::writer::{self, Applied, Caller, Writer};

/// A larger change, such as the removal of a node with many services, takes several calls.
const FILES_PER_CALL: usize = 64;

pub(crate) struct Consul {
    pub(crate) front: Arc<Front>,
    pub(crate) datacenter: Arc<str>,
    pub(crate) reach: Reach,
    pub(crate) writer: Arc<Writer>,
    pub(crate) hub: Hub,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) catalogs: watch::Sender<Arc<Catalog>>,
    /// For the queries that agents forward.
    pub(crate) dns: bramah_dns::direct::Table,
    /// When this replica last had a leader, and no outage.
    pub(crate) last_contact: Mutex<Instant>,
    registry_changed: Notify,
}

impl Consul {
    pub(crate) fn new(front: Arc<Front>, options: ConsulOptions, zone: ConsulZone, sender: u64) -> Consul {
        // As in Consul, the port of the servers' own service is that for their peers.
        let port = front
            .cell
            .members()
            .first()
            .and_then(|(_, member, _)| member.peer_address.rsplit(':').next()?.parse().ok());
        Consul {
            datacenter: options.datacenter.into(),
            reach: Reach::CallerAnd(options.check_networks.into()),
            writer: Writer::new(Arc::clone(&front), sender),
            hub: Hub::new(Arc::clone(&front)),
            heartbeats: Heartbeats::spawn(&front.cell),
            catalogs: watch::Sender::new(Arc::new(Catalog::of_cell(front.cell.name(), port.unwrap_or(0)))),
            dns: consul_table(zone),
            last_contact: Mutex::new(Instant::now()),
            registry_changed: Notify::new(),
            front,
        }
    }

    /// Passes on what happens in the table.
    pub(crate) async fn follow_table(self: Arc<Self>, feed: Arc<ConsulFeed>) {
        let mut known = ConsulMarks::default();
        loop {
            let next = feed.next().await;
            let before = std::mem::replace(&mut known, next.marks);
            let marks = next.marks;
            if (marks.registry, marks.acls) != (before.registry, before.acls) {
                self.registry_changed.notify_one();
            }
            self.writer.deliver(next.news.replies);
            if next.has_gap || marks.acls != before.acls {
                self.hub.wake_all(Freshness { data: marks.table, acls: marks.acls });
            } else {
                let sessions = (marks.sessions != before.sessions).then_some(Topic::Sessions);
                self.hub.wake(next.news.keys.into_iter().map(Topic::Key).chain(sessions), marks.table);
            }
            tokio::task::consume_budget().await;
        }
    }

    /// Keeps the catalog current.
    pub(crate) async fn follow_registry(self: Arc<Self>) {
        loop {
            let mut catalog = Catalog::clone(&self.catalogs.borrow());
            let now = Instant::now();
            let updating = self.front.cell.read_long(move |state| (catalog.update(state, now), catalog));
            let Ok((touched, catalog)) = updating.await else { return };
            let revision = catalog.stamps.newest();
            self.catalogs.send_replace(Arc::new(catalog));
            let parts = touched.subjects.into_iter().map(Topic::Part);
            let statuses = touched.statuses.into_iter().map(Topic::Status);
            self.hub.wake(parts.chain(statuses).chain([Topic::Catalog]), revision);
            self.registry_changed.notified().await;
        }
    }

    /// The catalog, once it has all that the state of this replica has now.
    pub(crate) async fn catalog(&self) -> Result<Arc<Catalog>> {
        let needed = self.front.cell.read(ConsulMarks::of).registry;
        let mut catalogs = self.catalogs.subscribe();
        match timeout(CALL_LIMIT, catalogs.wait_for(|catalog| catalog.stamps.newest() >= needed)).await {
            Ok(Ok(catalog)) => Ok(Arc::clone(&catalog)),
            _ => Err(unavailable("this replica is still reading the catalog")),
        }
    }

    /// Completes when this replica has been cut off for longer than an election takes.
    pub(crate) async fn cut_off(&self) -> Problem {
        failures::of_outage(self.front.until_outage(|outage| outage.is_lasting).await)
    }

    fn refuse_if_cut_off(&self) -> Result<()> {
        self.front
            .outage()
            .filter(|outage| outage.is_lasting)
            .map_or(Ok(()), |outage| Err(failures::of_outage(outage)))
    }

    /// Waits until this replica has everything that was acknowledged.
    pub(crate) async fn barrier(&self, caller: &Caller) -> Result<()> {
        self.refuse_if_cut_off()?;
        tokio::select! {
            biased;
            passed = self.front.read_barrier_for(&caller.identity, Instant::now() + CALL_LIMIT) => passed.map_err(failures::of_cell),
            problem = self.cut_off() => Err(problem),
        }
    }

    pub(crate) async fn write(&self, caller: &Caller, operation: Operation) -> Result<Applied> {
        // The leader's outcome is enough to answer a renewal.
        let needs_only_leader = matches!(operation, Operation::Renew(_))
            && self.front.cell.read(State::version) >= SHARING_VERSION;
        if !(needs_only_leader && self.front.lasting_stall().is_some()) {
            self.refuse_if_cut_off()?;
        }
        writer::call(&self.writer, caller, operation).await
    }

    /// Changes a node or its services. If somebody else changes the same files meanwhile, it begins again.
    pub(crate) async fn edit(
        &self,
        caller: &Caller,
        node: &str,
        change: &(dyn Fn(&mut Draft<'_>) -> Result<()> + Sync),
    ) -> Result<()> {
        let deadline = Instant::now() + CALL_LIMIT;
        self.barrier(caller).await?;
        'again: loop {
            let files = {
                let catalog = self.catalog().await?;
                let host = catalog.host(node).cloned().unwrap_or_default();
                let mut draft = Draft::new(node, &host);
                if draft.node.is_none() && self.is_cell(node) {
                    draft.settle(&self.address());
                }
                change(&mut draft)?;
                let rights = Rights { state: &self.front.cell.view(), principal: &caller.identity.principal };
                draft.finish(rights, catalog.stamps.newest())?
            };
            for files in files.chunks(FILES_PER_CALL) {
                match self.write(caller, Operation::Edit(Edit(files.to_vec()))).await? {
                    Err(Error::Overtaken) if Instant::now() < deadline => continue 'again,
                    applied => applied.map_err(failures::of_table)?,
                };
            }
            return Ok(());
        }
    }

    /// Writes what the keeper of a node has found.
    pub(crate) async fn store(&self, node: &str, findings: Findings) -> Result<()> {
        self.repair(node, &|draft| draft.apply(&findings)).await
    }

    /// An edit by the replica itself.
    pub(crate) async fn repair(&self, node: &str, change: &(dyn Fn(&mut Draft<'_>) + Sync)) -> Result<()> {
        let change = |draft: &mut Draft<'_>| {
            change(draft);
            Ok(())
        };
        self.edit(&Caller::replica(), node, &change).await
    }

    /// Why and for how long all locks are withheld, if they are (guarantee L-10).
    pub(crate) fn embargo(&self) -> Option<String> {
        let notice = self
            .front
            .cell
            .read(|state| state.delays_all_locks().then(|| notice_at(state, &Path::root()))?)?;
        Some(format!("this lock is {notice}"))
    }

    /// Whether this is the node that all replicas are together.
    pub(crate) fn is_cell(&self, node: &str) -> bool {
        names::of_node(node) == names::of_node(self.front.cell.name())
    }

    /// The address of that node is the host of the first member.
    pub(crate) fn address(&self) -> String {
        let members = self.front.cell.members();
        members.first().map(|(_, member, _)| host_of(&member.client_address)).unwrap_or_default().to_owned()
    }

    /// Why a session with these terms cannot exist, in Consul's words.
    pub(crate) fn objection(&self, catalog: &Catalog, terms: &Terms) -> Option<String> {
        let host = catalog.host(&terms.node).filter(|host| host.node.is_some());
        let is_cell = self.is_cell(&terms.node);
        if host.is_none() && !is_cell {
            return Some("Missing node registration".to_owned());
        }
        terms.checks().filter(|id| !is_cell || *id != SERF_HEALTH).find_map(|id| {
            match host.and_then(|host| host.check(id)) {
                None => Some(format!("Missing check '{id}' registration")),
                Some((check, _)) => {
                    (check.status == Health::Critical).then(|| format!("Check '{id}' is in critical state"))
                }
            }
        })
    }
}

/// The host in `HOST:PORT`, without the brackets of IPv6.
pub(crate) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').unwrap_or_default().0.trim_matches(['[', ']'])
}
