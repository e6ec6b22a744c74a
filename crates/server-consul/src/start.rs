//! Starts the front and its tasks, once the cell uses Consul's API.

use std::sync::Arc;

use bramah_cell::internal::{Backoff, VERSION_LIMIT, follow_consul, next_tick};
use bramah_consul::problem::{Kind, Result, unavailable};
use bramah_dns::internal::ConsulZone;
use bramah_machine::State;
use bramah_machine::internal::consul::{Operation, SINCE_VERSION, table};
use bramah_server_front::LOOK_EVERY;
use bramah_server_front::calls::Front;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout};

use crate::options::ConsulOptions;
use crate::service::Consul;
use crate::writer::Caller;
use crate::{dns_names, leader};

/// The front end for Consul's API.
#[derive(Clone)]
pub struct ConsulFront {
    pub(crate) front: Arc<Front>,
    has_port: bool,
    ready: Arc<SetOnce<Arc<Consul>>>,
}

fn is_open(state: &State) -> bool {
    table(state).is_some()
}

impl ConsulFront {
    /// Starts its tasks on this runtime, with which they end. They keep `zone` current.
    pub fn start(front: Arc<Front>, options: ConsulOptions, zone: ConsulZone) -> ConsulFront {
        let this = ConsulFront { front, has_port: options.listen.is_some(), ready: Arc::default() };
        tokio::spawn(
            this.front.cell.supervise("the start of Consul's API", this.clone().prepare(options, zone)),
        );
        this
    }

    /// A replica answers nothing before it has caught up, because an old or empty list would take services out of use.
    pub(crate) async fn ready(&self) -> Result<Arc<Consul>> {
        if let Some(consul) = self.ready.get() {
            return Ok(Arc::clone(consul));
        }
        let cell = &self.front.cell;
        match Box::pin(timeout(VERSION_LIMIT, self.ready.wait())).await {
            Ok(consul) => Ok(Arc::clone(consul)),
            Err(_) if self.front.outage().is_some() => Err(unavailable("No cluster leader")),
            Err(_) if cell.read(State::version) < SINCE_VERSION => Err(unavailable(format_args!(
                "Consul's API needs cell version {SINCE_VERSION}: upgrade all replicas, and remove `hold_version`"
            ))),
            Err(_) if !self.has_port && !cell.read(is_open) => {
                Err(unavailable("this cell does not serve Consul's API: set `consul.listen` on its replicas"))
            }
            Err(_) => Err(unavailable("this replica is starting, and has not caught up yet")),
        }
    }

    async fn prepare(self, options: ConsulOptions, zone: ConsulZone) {
        let cell = &self.front.cell;
        // A replica without the port takes part too, because it may become the leader.
        while !cell.read(|state| is_open(state) || (self.has_port && state.version() >= SINCE_VERSION)) {
            next_tick(cell, LOOK_EVERY).await;
        }
        // The node of the cell must inherit the first ACLs.
        while self.front.authenticator.refuse_until_closed().is_err() {
            next_tick(cell, LOOK_EVERY).await;
        }
        let feed = follow_consul(cell);
        let port = options.listen.as_ref().and_then(|address| address.rsplit(':').next()?.parse().ok());
        let consul = Arc::new(Consul::new(Arc::clone(&self.front), options, Arc::clone(&zone), feed.sender));
        let spawn = |name, task: BoxFuture<'static, ()>| drop(tokio::spawn(cell.supervise(name, task)));
        spawn("Consul's keys", Arc::clone(&consul).follow_table(feed).boxed());
        spawn("Consul's catalog", Arc::clone(&consul).follow_registry().boxed());
        spawn("calls of Consul", Arc::clone(&consul.writer).submit_calls().boxed());
        spawn("deadlines of Consul", mind_time(Arc::clone(&consul)).boxed());
        let mut backoff = Backoff::up_to(LOOK_EVERY);
        while catch_up(&consul).await.is_err() {
            backoff.wait().await;
        }
        let names = dns_names::follow(
            cell.clone(),
            consul.catalogs.subscribe(),
            Arc::clone(&consul.datacenter),
            zone,
            port,
        );
        spawn("Consul's names in DNS", names.boxed());
        spawn("upkeep of Consul's API", leader::lead(Arc::clone(&consul)).boxed());
        let _ = self.ready.set(consul);
    }
}

async fn catch_up(consul: &Consul) -> Result<()> {
    if !consul.front.cell.read(is_open) {
        consul.write(&Caller::replica(), Operation::Open).await?.map_err(crate::failures::of_table)?;
    }
    consul.barrier(&Caller::replica()).await?;
    consul.catalog().await?;
    // Any edit creates the node of the cell. Keys and lists work without it, as where the whole registry is a mirror.
    match consul.repair(consul.front.cell.name(), &|_| {}).await {
        Err(problem) if problem.kind == Kind::Refused => {
            tracing::warn!("the cell is not in Consul's catalog: {}", problem.text)
        }
        result => result?,
    }
    Ok(())
}

async fn mind_time(consul: Arc<Consul>) {
    let leadership = consul.front.cell.leadership();
    loop {
        next_tick(&consul.front.cell, LOOK_EVERY).await;
        consul.writer.settle_late_calls();
        if leadership.borrow().leader.is_some() && consul.front.outage().is_none() {
            *consul.last_contact.lock() = Instant::now();
        }
    }
}
