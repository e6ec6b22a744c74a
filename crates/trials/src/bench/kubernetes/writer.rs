//! The thread that makes all writes. Each millisecond it reads the responses, and sends what is due to one replica.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use bramah_etcd::Status;
use bramah_etcd::methods::TXN;
use bramah_etcd::pb::TxnResponse;
use tokio::task::{self, JoinSet};
use xtask::processes::lock;

use super::client::Client;
use super::latency::Sample;
use super::model::{Object, Schedule, Write};
use super::objects::Objects;
use super::run::{PATIENCE, RETRY_PAUSE, Run};

const TICK_NANOS: u32 = 1_000_000;

/// Calls under way on one connection. Further writes wait, and their latency includes that.
const MOST_CALLS: usize = 2_048;

/// Beyond this backlog, writes stay in the schedule.
const MOST_UNFINISHED: usize = 4_000_000;

/// Calls under way in [`Writer::put_all`].
const BULK_CALLS: usize = 256;

/// How long after the end of the load the backlog is still sent.
const GRACE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
struct Call {
    write: Write,
    first_failure: Option<Duration>,
    /// When a write was due that failed and held this one up. etcd fails writes seconds after a fail-over.
    behind: Option<Duration>,
}

struct Link {
    client: Client,
    responses: JoinSet<Result<TxnResponse, Status>>,
    calls: HashMap<task::Id, Call>,
    /// The last call that has ended has failed, so the connection may be broken.
    has_failed: bool,
}

pub(super) struct Writer<'a> {
    run: &'a Run,
    objects: Objects<'a>,
    links: Vec<Option<Link>>,
    turn: usize,
    ready: VecDeque<Call>,
    /// Writes that wait for an earlier write of their object.
    blocked: HashMap<Object, VecDeque<Write>>,
    /// Calls that were refused, and when to repeat them.
    paused: VecDeque<(Duration, Call)>,
    unfinished: usize,
    last_finish: Duration,
    latencies: Vec<Sample>,
    /// Each Raft term, and when a response first had it.
    pub(super) terms: Vec<(u64, Duration)>,
    /// Writes that were never sent, because the store had fallen behind.
    pub(super) abandoned: u64,
}

impl<'a> Writer<'a> {
    pub(super) fn new(run: &'a Run) -> Self {
        Writer {
            run,
            objects: Objects::new(&run.plan),
            links: run.endpoints.iter().map(|_| None).collect(),
            turn: 0,
            ready: VecDeque::new(),
            blocked: HashMap::new(),
            paused: VecDeque::new(),
            unfinished: 0,
            last_finish: run.now(),
            latencies: Vec::new(),
            terms: Vec::new(),
            abandoned: 0,
        }
    }

    /// Writes the objects as fast as the store takes them.
    pub(super) fn put_all(&mut self, mut objects: impl Iterator<Item = Object>) -> Result<()> {
        loop {
            let due = self.tick()?;
            for object in objects.by_ref().take(BULK_CALLS - self.unfinished) {
                self.add(Write { object, deletes: false, due });
            }
            if self.unfinished == 0 {
                // Nobody would answer their pings.
                self.links.fill_with(|| None);
                return Ok(());
            }
            self.send();
        }
    }

    /// Follows the schedule until the load ends, and waits for the outcome of every write that it has sent.
    pub(super) fn follow(&mut self, mut schedule: Schedule) -> Result<()> {
        while !self.run.load_ends.load(Relaxed) {
            let now = self.tick()?;
            let mut record = lock(&self.run.record);
            while self.unfinished < MOST_UNFINISHED
                && let Some(write) = schedule.take(now)
            {
                record.lateness.push(Sample::new(write.due, now));
                self.add(write);
            }
            drop(record);
            self.send();
        }
        let gives_up = self.run.now() + GRACE;
        loop {
            let now = self.tick()?;
            if self.unfinished == 0 {
                return Ok(());
            }
            while now > gives_up
                && let Some(call) = self.ready.pop_back_if(|call| call.first_failure.is_none())
            {
                self.abandoned += 1;
                self.finish(call, now);
            }
            self.send();
        }
    }

    fn add(&mut self, write: Write) {
        self.unfinished += 1;
        if std::mem::replace(&mut self.objects.state(write.object).is_busy, true) {
            self.blocked.entry(write.object).or_default().push_back(write);
        } else {
            self.ready.push_back(Call { write, first_failure: None, behind: None });
        }
    }

    fn finish(&mut self, Call { write, first_failure, behind }: Call, now: Duration) {
        self.unfinished -= 1;
        self.last_finish = now;
        self.latencies.push(Sample::new(write.due, now).behind(behind));
        let behind = behind.or(first_failure.map(|_| write.due));
        match self.blocked.get_mut(&write.object).and_then(VecDeque::pop_front) {
            Some(write) => self.ready.push_back(Call { write, first_failure: None, behind }),
            None => {
                self.blocked.remove(&write.object);
                self.objects.state(write.object).is_busy = false;
            }
        }
    }

    /// Waits for the next millisecond, reads the responses, and returns the time.
    fn tick(&mut self) -> Result<Duration> {
        thread::sleep(Duration::new(0, TICK_NANOS - self.run.now().subsec_nanos() % TICK_NANOS));
        for replica in 0..self.links.len() {
            if let Some(link) = self.links[replica].take_if(|link| !link.calls.is_empty()) {
                self.links[replica] = self.receive(replica, link)?;
            }
        }
        let mut record = lock(&self.run.record);
        record.latencies.append(&mut self.latencies);
        (record.ledger, record.unfinished) = (self.objects.ledger, self.unfinished);
        let now = self.run.now();
        if self.unfinished == 0 {
            self.last_finish = now;
        }
        ensure!(now < self.last_finish + PATIENCE, "no write has succeeded for {PATIENCE:?}");
        while let Some((_, call)) = self.paused.pop_front_if(|(until, _)| *until <= now) {
            self.ready.push_front(call);
        }
        self.run.check().map(|()| now)
    }

    fn answered(&mut self, mut call: Call, reply: Result<TxnResponse, Status>, now: Duration) -> Result<()> {
        let error = match reply {
            Ok(response) => {
                let term = response.header.map_or(0, |header| header.raft_term);
                if self.terms.last().is_none_or(|(known, _)| term > *known) {
                    self.run.say(&format!("Raft term {term}"));
                    self.terms.push((term, now));
                }
                self.objects.acknowledge(call.write, call.first_failure.is_some(), &response)?;
                self.finish(call, now);
                return Ok(());
            }
            Err(status) => status.message,
        };
        ensure!(!error.contains("space exceeded"), "{error}: use less data, or a larger --quota");
        ensure!(now < *call.first_failure.get_or_insert(now) + PATIENCE, "a write keeps failing: {error}");
        self.run.count_error(format!("write: {error}"));
        self.paused.push_back((now + RETRY_PAUSE, call));
        Ok(())
    }

    /// Sends the waiting calls to the replica whose turn it is, and to the others if that one has no room.
    fn send(&mut self) {
        for _ in 0..self.links.len() {
            if self.ready.is_empty() {
                break;
            }
            self.turn = (self.turn + 1) % self.links.len();
            if !self.run.endpoints[self.turn].is_ready.load(Relaxed) {
                self.links[self.turn].take_if(|link| link.calls.is_empty());
                continue;
            }
            let Some(mut link) = self.links[self.turn].take().or_else(|| self.connect()) else { continue };
            while link.calls.len() < MOST_CALLS
                && let Some(&call) = self.ready.front()
            {
                let request = self.objects.request(call.write, self.run.event_lease.load(Relaxed));
                let etcd = link.client.etcd.clone();
                let calling = async move { etcd.call(TXN, &request).await };
                link.calls.insert(link.responses.spawn_on(calling, link.client.runtime.handle()).id(), call);
                self.ready.pop_front();
            }
            link.client.exchange();
            self.links[self.turn] = Some(link);
        }
    }

    fn connect(&self) -> Option<Link> {
        let client = Client::open(&self.run.endpoints[self.turn].address);
        let client = client.inspect_err(|error| self.run.count_error(format!("write: {error:#}"))).ok()?;
        Some(Link { client, responses: JoinSet::new(), calls: HashMap::new(), has_failed: false })
    }

    /// Reads the responses that have arrived, and returns the link if it is still of use.
    fn receive(&mut self, replica: usize, mut link: Link) -> Result<Option<Link>> {
        // The sockets of a killed process stay open until the kernel has freed its memory.
        if !self.run.endpoints[replica].is_ready.load(Relaxed) {
            for mut call in link.calls.into_values() {
                call.first_failure.get_or_insert(self.run.now());
                self.ready.push_front(call);
            }
            return Ok(None);
        }
        link.client.exchange();
        let now = self.run.now();
        while let Some((id, reply)) = link.responses.try_join_next_with_id().transpose()? {
            link.has_failed = reply.is_err();
            if let Some(call) = link.calls.remove(&id) {
                self.answered(call, reply, now)?;
            }
        }
        Ok(Some(link).filter(|link| !link.has_failed || !link.calls.is_empty()))
    }
}
