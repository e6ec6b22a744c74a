//! The one rule for reads and blocking queries (guarantee U-3).
//!
//! The index of an answer is the greatest revision of the rows that its topic covers, including those that were deleted. So it is
//! the same at all replicas, and never falls.

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::internal::ConsulMarks;
use bramah_consul::problem::{Result, invalid, unavailable};
use bramah_consul::records::Health;
use bramah_machine::internal::consul::{NODES, Rights, Subject, Table, table};
use bramah_machine::{Permissions, Right, State};
use bramah_server_front::admission::{Charge, TURN_LIMIT};
use bytes::Bytes;
use tokio::time::{Instant, sleep};
use twox_hash::XxHash3_64;

use crate::call::Call;
use crate::catalog::Catalog;
use crate::hub::{Freshness, Shared, Topic};
use crate::{failures, files};
use bramah_consul::answer::Answer;

/// A topic with more rows or bytes than this is read on another thread.
const FEW_ROWS: usize = 32;
const FEW_BYTES: usize = 32 << 10;
/// A query that cannot wait for a change still takes this long, so that its client does not ask in a tight loop.
const SHORTEST_WAIT: Duration = Duration::from_millis(500);

/// What a query is answered from.
#[derive(Clone, Copy)]
pub(crate) struct Scene<'a> {
    pub(crate) call: &'a Arc<Call>,
    pub(crate) table: &'a Table,
    pub(crate) catalog: &'a Catalog,
    pub(crate) rights: Rights<'a>,
    pub(crate) permissions: Permissions<'a>,
    is_filtered: &'a Cell<bool>,
}

pub(crate) type Render = fn(Scene<'_>) -> Result<Answer>;

impl Scene<'_> {
    /// Returns its argument, and lets the answer say that it leaves something out.
    pub(crate) fn admits(self, is_permitted: bool) -> bool {
        self.is_filtered.set(self.is_filtered.get() || !is_permitted);
        is_permitted
    }

    /// Whether the caller may read what the query names. If not, the answer counts as filtered even if there is nothing, so
    /// that this reveals no hidden name.
    fn is_readable(self, topic: &Topic) -> bool {
        let path = match topic {
            _ if !self.rights.state.uses_acls() => return true,
            Topic::Prefix(prefix) => return self.rights.may(prefix, Right::Read),
            Topic::Part(Subject::Service(name)) => files::directory(name),
            Topic::Part(Subject::Node(name) | Subject::Host(name)) => files::path(NODES, name),
            Topic::Key(_) | Topic::Sessions | Topic::Part(_) | Topic::Status(_) | Topic::Catalog => {
                return true;
            }
        };
        self.permissions.read(&path).is_ok()
    }

    fn index(self, topic: &Topic) -> u64 {
        let Table { keys, sessions, .. } = self.table;
        let index = match topic {
            Topic::Key(key) => keys.index_of(key),
            Topic::Prefix(prefix) => {
                keys.below(prefix).map(|(_, row)| row.revision()).fold(keys.floor, u64::max)
            }
            Topic::Sessions => sessions.changed,
            Topic::Part(subject) => self.catalog.index(subject),
            Topic::Status(_) | Topic::Catalog => self.catalog.stamps.newest(),
        };
        // Clients take 0 for no index.
        index.max(1)
    }

    fn is_small(self, topic: &Topic) -> bool {
        let Table { keys, sessions, .. } = self.table;
        let Catalog { services, hosts, failing, .. } = self.catalog;
        match topic {
            _ if !self.call.filter.selects_all() => false,
            Topic::Key(key) => keys.get(key).is_none_or(|entry| entry.value.len() <= FEW_BYTES),
            Topic::Prefix(prefix) => keys
                .below(prefix)
                .try_fold(FEW_BYTES as u64, |left, (key, row)| left.checked_sub(row.bytes(key)))
                .is_some(),
            Topic::Sessions => sessions.count() <= FEW_ROWS,
            Topic::Part(Subject::Service(name)) => {
                services.get(name).is_none_or(|it| it.instances.len() <= FEW_ROWS)
            }
            Topic::Part(Subject::Node(name) | Subject::Host(name)) => {
                hosts.get(name).is_none_or(|it| it.instances.len() <= FEW_ROWS)
            }
            Topic::Status(Health::Warning | Health::Critical) => failing
                .iter()
                .try_fold(FEW_ROWS, |left, name| left.checked_sub(1 + hosts.get(name)?.failing.len()))
                .is_some(),
            Topic::Part(_) | Topic::Status(_) | Topic::Catalog => hosts
                .values()
                .try_fold(FEW_ROWS, |left, it| left.checked_sub(1 + it.instances.len()))
                .is_some(),
        }
    }

    fn answer(self, topic: &Topic, render: Render) -> Result<(Freshness, Answer)> {
        let data = if topic.is_of_catalog() { self.catalog.stamps.newest() } else { self.table.revision };
        let answer = self.call.charged(render(self)?)?;
        let is_filtered = self.is_filtered.get() || !self.is_readable(topic);
        let answer = Answer { index: Some(self.index(topic)), is_filtered, ..answer };
        Ok((Freshness { data, acls: self.table.stamps.acls }, answer))
    }
}

/// A body that counts once towards the memory for clients, however many of them get it.
struct Charged {
    body: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Call {
    pub(crate) fn charged(&self, answer: Answer) -> Result<Answer> {
        if answer.body.len() <= FEW_BYTES {
            return Ok(answer);
        }
        let _charge = self.memory.take(answer.body.len()).map_err(failures::of_cell)?;
        Ok(Answer { body: Bytes::from_owner(Charged { body: answer.body, _charge }), ..answer })
    }

    fn staleness(&self) -> Option<Duration> {
        self.consul.front.outage().map(|_| self.consul.last_contact.lock().elapsed())
    }

    /// Passes the barrier, unless the caller accepts the state of this replica. Returns whether it does.
    pub(crate) async fn prepare_read(&self) -> Result<bool> {
        if self.target.allows_stale() && self.target.has("consistent") {
            return Err(invalid("Cannot specify ?stale with ?consistent, conflicting semantics."));
        }
        let is_too_old = self.target.duration("max_stale")?.is_some_and(|most| self.staleness() > Some(most));
        if self.target.allows_stale() && !is_too_old {
            self.consul.front.cell.note_local_read();
            return Ok(true);
        }
        self.consul.barrier(&self.caller).await.map(|()| false)
    }

    pub(crate) async fn query(self: Arc<Self>, topic: Topic, render: Render) -> Result<Answer> {
        let index = if self.target.text("index").is_some() { self.target.number("index")? } else { None };
        let index = index.filter(|index| *index > 0);
        let wait = self.target.wait()?;
        let is_stale = self.prepare_read().await?;
        let answer = if index.is_some() || self.target.text("hash").is_some() {
            Box::pin(self.block(&topic, render, index, wait, is_stale)).await?
        } else {
            self.present(&topic).await?;
            self.render(&topic, render).await?.1
        };
        Ok(Answer { staleness: is_stale.then(|| self.staleness()).flatten(), ..answer })
    }

    /// The freshness of this replica's state. It waits until the catalog has that, if the topic needs it.
    async fn present(&self, topic: &Topic) -> Result<Freshness> {
        let marks = self.consul.front.cell.read(ConsulMarks::of);
        if topic.is_of_catalog() {
            self.consul.catalog().await?;
        }
        Ok(Freshness {
            data: if topic.is_of_catalog() { marks.registry } else { marks.table },
            acls: marks.acls,
        })
    }

    async fn block(
        self: &Arc<Self>,
        topic: &Topic,
        render: Render,
        index: Option<u64>,
        mut wait: Duration,
        is_stale: bool,
    ) -> Result<Answer> {
        let consul = &self.consul;
        let front = &self.consul.front;
        // It joins before it reads, so no change can fall in between.
        let mut waiter = consul.hub.join(topic.clone(), self.likeness().into());
        let mut needed = self.present(topic).await?;
        if is_stale && index > Some(needed.data.max(1)) {
            // The client knows more than this replica, whose answer would take it back in time.
            consul.barrier(&self.caller).await?;
            needed = self.present(topic).await?;
        }
        if index > Some(needed.data.max(1)) {
            // The index comes from another cluster.
            wait = wait.min(SHORTEST_WAIT);
        }
        let mut ended = pin!(async {
            let cut_off = async {
                sleep(SHORTEST_WAIT).await;
                consul.cut_off().await
            };
            tokio::select! {
                biased;
                // The holder of a lock trusts it for as long as its query waits.
                problem = cut_off => if is_stale { Ok(()) } else { Err(problem) },
                failure = front.authenticator.until_ended(&self.caller.identity) => Err(failures::of_cell(failure)),
                () = front.stopped() => Ok(()),
                () = sleep(wait) => Ok(()),
            }
        });
        // The digest of the answer that the client has.
        let mut known = None;
        loop {
            let (answer, digest) = self.share(&waiter.shared, needed, topic, render).await?;
            let is_known = match index {
                Some(_) => answer.index <= index,
                None => answer.hash.as_deref() == self.target.text("hash"),
            };
            if !is_known && known != Some(digest) {
                return Ok(answer);
            }
            // After a change of ACLs, an answer can differ a moment before the catalog has the new index.
            known.get_or_insert(digest);
            drop(answer);
            tokio::select! {
                biased;
                ended = &mut ended => break ended?,
                _ = waiter.changed.changed() => needed = *waiter.changed.borrow_and_update(),
            }
        }
        Ok(self.share(&waiter.shared, self.present(topic).await?, topic, render).await?.0)
    }

    /// Queries of one topic for which this is equal have equal answers.
    fn likeness(&self) -> String {
        let shapes_answer =
            |name: &str| !matches!(name, "index" | "hash" | "wait" | "token" | "stale" | "consistent");
        let parameters =
            Vec::from_iter(self.target.parameters.iter().filter(|(name, _)| shapes_answer(name)));
        format!("{:?}", (self.caller.identity.principal.name(), &self.target.path, parameters))
    }

    async fn share(
        self: &Arc<Self>,
        shared: &Shared,
        needed: Freshness,
        topic: &Topic,
        render: Render,
    ) -> Result<(Answer, u64)> {
        let mut shared = shared.lock().await;
        if let Some((_, answer, digest)) = shared.as_ref().filter(|(at, ..)| at.newest(needed) == *at) {
            return Ok((answer.clone(), *digest));
        }
        let (at, answer) = self.render(topic, render).await?;
        let seed = match topic {
            // Clients take this answer as the sign that an instance has changed, although the list may be the same.
            Topic::Part(Subject::Definitions) if self.consul.catalogs.borrow().has_wider_stamps => {
                answer.index
            }
            _ => None,
        };
        let seed = seed.unwrap_or(answer.status.as_u16().into())
            ^ answer.long_body.as_ref().map_or(0, |it| it.digest);
        let digest = XxHash3_64::oneshot_with_seed(seed, &answer.body);
        *shared = Some((at, answer.clone(), digest));
        Ok((answer, digest))
    }

    async fn render(self: &Arc<Self>, topic: &Topic, render: Render) -> Result<(Freshness, Answer)> {
        let front = &self.consul.front;
        let catalog = Arc::clone(&self.consul.catalogs.borrow());
        let if_small = |state: &State| {
            let is_filtered = Cell::default();
            let scene = self.scene(state, &catalog, &is_filtered)?;
            scene.is_small(topic).then(|| scene.answer(topic, render)).transpose()
        };
        if let Some(answer) = front.cell.read(if_small)? {
            return Ok(answer);
        }
        let topic = topic.clone();
        Box::pin(
            self.long(move |call, state| {
                call.scene(state, &catalog, &Cell::default())?.answer(&topic, render)
            }),
        )
        .await
    }

    /// Does long work on another thread.
    pub(crate) async fn long<R: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Arc<Call>, &State) -> Result<R> + Send + 'static,
    ) -> Result<R> {
        let front = &self.consul.front;
        let call = Arc::clone(self);
        let working =
            front
                .admission
                .long_reads
                .run(&front.cell, Instant::now() + TURN_LIMIT, move |state| work(&call, state));
        working.await.map_err(failures::of_cell)?
    }

    /// Refuses an answer with this many bytes of keys and values, before it takes memory that the connection cannot have.
    pub(crate) fn check_room(&self, bytes: u64) -> Result<()> {
        if bytes <= FEW_BYTES as u64 {
            Ok(())
        } else {
            self.memory.take(bytes as usize).map(drop).map_err(failures::of_cell)
        }
    }

    pub(crate) fn scene<'a>(
        self: &'a Arc<Self>,
        state: &'a State,
        catalog: &'a Catalog,
        is_filtered: &'a Cell<bool>,
    ) -> Result<Scene<'a>> {
        let table = table(state).ok_or_else(|| unavailable("this replica is starting"))?;
        let principal = &self.caller.identity.principal;
        Ok(Scene {
            call: self,
            table,
            catalog,
            rights: Rights { state, principal },
            permissions: state.permissions(principal),
            is_filtered,
        })
    }
}
