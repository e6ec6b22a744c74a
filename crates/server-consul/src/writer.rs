//! Sends numbered calls to the cell (guarantee U-1). This replica computes the reply itself when it applies a call, so even a stale
//! read here finds what its client has written.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::internal::submit;
use bramah_consul::problem::{Kind, Problem, Result};
use bramah_machine::internal::consul::{Call, Error, FileEdit, Operation, Reply};
use bramah_machine::internal::encode_tagged;
use bramah_machine::{Principal, State};
use bramah_server_front::audit::{Change, Sender};
use bramah_server_front::calls::Front;
use bramah_server_front::etcd::CALL_LIMIT;
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::numbered_calls::{NumberedCalls, Unsent};
use bramah_server_front::translate::propose_failure;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::failures;

/// What the state machine has made of a call.
pub(crate) type Applied = std::result::Result<Reply, Error>;

pub(crate) struct Caller {
    pub(crate) identity: Identity,
    /// `None` for the replica itself, whose changes are not audited.
    pub(crate) address: Option<SocketAddr>,
}

impl Caller {
    pub(crate) fn replica() -> Caller {
        let mut identity = Identity::anonymous();
        identity.principal = Principal::superuser();
        Caller { identity, address: None }
    }
}

pub(crate) struct Writer {
    front: Arc<Front>,
    sender: u64,
    calls: Mutex<NumberedCalls<Waiting>>,
    unsent: Notify,
}

struct Waiting {
    reply: oneshot::Sender<Result<Applied>>,
    sent: Instant,
    /// It is reported even if its caller has gone away.
    audited: Option<Box<(Sender, Change)>>,
}

fn timed_out() -> Problem {
    Kind::Unavailable { may_have_been_done: true }.because("the write has timed out, and may have been done")
}

impl Writer {
    pub(crate) fn new(front: Arc<Front>, sender: u64) -> Arc<Writer> {
        Arc::new(Writer { front, sender, calls: Mutex::default(), unsent: Notify::new() })
    }

    pub(crate) async fn call(self: &Arc<Self>, caller: &Caller, operation: Operation) -> Result<Applied> {
        self.send(caller, operation)?.await.map_err(|_| timed_out())?
    }

    fn send(
        self: &Arc<Self>,
        caller: &Caller,
        operation: Operation,
    ) -> Result<oneshot::Receiver<Result<Applied>>> {
        let (Caller { identity, address }, front) = (caller, &self.front);
        let is_audited = address.is_some() && front.observer.wants_changes();
        let sender = || Sender {
            principal: identity.principal.clone(),
            address: *address,
            session: None,
            over_http: true,
        };
        let audited =
            is_audited.then(|| describe(&operation)).flatten().map(|change| Box::new((sender(), change)));
        // The leader holds a submission back as a whole while it waits for caches.
        let goes_alone =
            matches!(operation, Operation::Edit(_)) && front.cell.read(State::has_cached_subtrees);
        let (from, conditions) = (
            bramah_machine::Identity::sessionless(identity.principal.clone(), None),
            front.conditions_of(identity),
        );

        let mut calls = self.calls.lock();
        let origin = calls.origin(self.sender);
        let encoded = encode_tagged(&from, &Call { origin, operation }, &conditions)
            .map_err(|it| Kind::TooLarge.because(it))?;
        let (earlier, (reply, awaited)) = (goes_alone.then(|| calls.take_unsent()), oneshot::channel());
        let (full, is_first) = calls.push(&encoded, Waiting { reply, sent: Instant::now(), audited });
        let own = goes_alone.then(|| calls.take_unsent());
        drop(calls);
        if is_first {
            self.unsent.notify_one();
        }
        [earlier, full, own].into_iter().flatten().for_each(|unsent| self.submit(unsent));
        Ok(awaited)
    }

    /// Submits the calls that arrive together, once the connections that are ready on this thread have had their turn.
    pub(crate) async fn submit_calls(self: Arc<Self>) {
        loop {
            self.unsent.notified().await;
            tokio::task::yield_now().await;
            let unsent = self.calls.lock().take_unsent();
            self.submit(unsent);
        }
    }

    /// The queue of the cell limits how many calls are under way.
    fn submit(self: &Arc<Self>, (requests, numbers): Unsent) {
        if requests.is_empty() {
            return;
        }
        // Shortly before the calls time out, so that the cell can still say that it has done nothing.
        let (writer, deadline) = (Arc::clone(self), Instant::now() + CALL_LIMIT - Duration::from_millis(250));
        let done = move |responses| {
            if let Err(error) = responses {
                writer.fail(numbers, &failures::of_cell(propose_failure(&error)));
            }
        };
        submit(&self.front.cell, requests, deadline, Box::new(done));
    }

    fn fail(&self, numbers: Range<u64>, problem: &Problem) {
        let mut calls = self.calls.lock();
        numbers
            .filter_map(|number| calls.take(number))
            .for_each(|it| drop(it.reply.send(Err(problem.clone()))));
    }

    /// Fails the calls that are overdue. The entry of one may never arrive here, or only within a snapshot.
    pub(crate) fn expire(&self) {
        let overdue = self.calls.lock().overdue(|call| call.sent.elapsed() >= CALL_LIMIT);
        self.fail(overdue, &timed_out());
    }

    pub(crate) fn deliver(&self, replies: Vec<(u64, Applied)>) {
        let mut calls = self.calls.lock();
        let answered =
            Vec::from_iter(replies.into_iter().filter_map(|(number, it)| Some((calls.take(number)?, it))));
        drop(calls);
        if let Some((oldest, _)) = answered.first() {
            self.front.admission.congestion.note_answer(oldest.sent.elapsed());
        }
        for (Waiting { reply, audited, .. }, applied) in answered {
            if let Some((sender, change)) = audited.filter(|_| applied.is_ok()).map(|it| *it) {
                self.front.observer.done(&Arc::new(sender), change);
            }
            let _ = reply.send(Ok(applied));
        }
    }
}

/// The record for the audit log.
fn describe(operation: &Operation) -> Option<Change> {
    let (operation, consul) = match operation {
        Operation::Open | Operation::Renew(_) | Operation::Upkeep { .. } => return None,
        Operation::Txn(steps) => {
            let writes = steps.iter().filter(|step| step.verb.writes());
            ("consul_kv", writes.map(|step| (step.verb.name(), Arc::clone(&step.key))).collect())
        }
        Operation::Create(id, _) => ("consul_session", vec![("create", id.to_string().into())]),
        Operation::End(id) => ("consul_session", vec![("destroy", id.to_string().into())]),
        Operation::Edit(edit) => {
            let part = |file: &FileEdit| {
                (if file.new.is_some() { "set" } else { "delete" }, file.path.as_str().into())
            };
            ("consul_catalog", edit.0.iter().map(part).collect())
        }
    };
    Some(Change { operation, consul, ..Change::default() })
}
