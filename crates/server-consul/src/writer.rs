//! Turns operations of the table into calls of the [shared writer](bramah_server_front::writer).

use std::net::SocketAddr;
use std::sync::Arc;

use bramah_cell::ProposeError;
use bramah_consul::problem::{Kind, Problem, Result};
use bramah_machine::internal::consul::{Call, Error, FileEdit, Operation, Reply, Session, Uuid, table};
use bramah_machine::internal::{self, encode_tagged};
use bramah_machine::{Principal, State};
use bramah_server_front::audit::{Change, Sender};
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::observer::Observer;
use bramah_server_front::translate::propose_failure;
use bramah_server_front::writer::{self, Batching, Lane, Pending};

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

pub(crate) type Writer = writer::Writer<PendingCall>;

pub(crate) struct PendingCall {
    audited: Option<Box<(Sender, Change)>>,
    /// The session of a renewal, as this replica has it. What a client sees of a session never changes.
    renewing: Option<Box<(Uuid, Session)>>,
}

impl Pending for PendingCall {
    type Applied = Applied;
    type Failure = Problem;

    const MAX_WRITES: usize = 8_192;

    fn overloaded() -> Problem {
        Kind::Overloaded.because("too many calls are under way at this replica; try again")
    }

    fn timed_out() -> Problem {
        Kind::Unavailable { may_have_been_done: true }
            .because("the write has timed out, and may have been done")
    }

    fn not_proposed(error: &ProposeError) -> Problem {
        failures::of_cell(propose_failure(error))
    }

    fn renewed(&self, reply: &internal::Reply) -> Option<Applied> {
        let internal::Reply::ConsulRenewal { is_alive } = *reply else { return None };
        let (id, session) = self.renewing.as_deref()?;
        Some(if is_alive { Ok(Reply::Session(session.clone())) } else { Err(Error::NoSession(*id)) })
    }

    fn report(self, observer: &Observer, applied: &Applied) {
        if let Some((sender, change)) = self.audited.filter(|_| applied.is_ok()).map(|it| *it) {
            observer.done(&Arc::new(sender), change);
        }
    }
}

pub(crate) async fn call(writer: &Arc<Writer>, caller: &Caller, operation: Operation) -> Result<Applied> {
    let front = writer.front();
    let principal = &caller.identity.principal;
    let is_audited = caller.address.is_some() && front.observer.wants_changes();
    let sender =
        || Sender { principal: principal.clone(), address: caller.address, session: None, over_http: true };
    let audited =
        is_audited.then(|| describe(&operation)).flatten().map(|change| Box::new((sender(), change)));
    let (lane, renewing) = match operation {
        Operation::Renew(id) => (
            Lane::Renewal,
            front.cell.read(|state| Some(Box::new((id, table(state)?.sessions.get(id)?.clone())))),
        ),
        _ if caller.address.is_none() => (Lane::Upkeep, None),
        _ => (Lane::Write, None),
    };
    let batching = match operation {
        // The leader holds a submission back as a whole while it waits for caches.
        Operation::Edit(_) if front.cell.read(State::has_cached_subtrees) => Batching::Alone,
        _ => Batching::Shared,
    };
    let reply = {
        let from = bramah_machine::Identity::sessionless(principal.clone(), None);
        let conditions = front.conditions_of(&caller.identity);
        writer.send(PendingCall { audited, renewing }, lane, batching, |origin| {
            encode_tagged(&from, &Call { origin, operation }, &conditions)
                .map_err(|it| Kind::TooLarge.because(it))
        })?
    };
    reply.await.map_err(|_| PendingCall::timed_out())?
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
