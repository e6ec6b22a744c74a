//! Turns operations of the keyspace into calls of the [shared writer](bramah_server_front::writer).

use std::sync::Arc;

use bramah_cell::ProposeError;
use bramah_etcd::Status;
use bramah_machine::internal::{self, Renewal};
use bramah_machine::keyspace::{Applied, Call, Error, MAX_CALL_BYTES, Operation, Reply};
use bramah_machine::{Command, HISTORY_VERSION, Identity, Request, State};
use bramah_server_front::observer::Observer;
use bramah_server_front::writer::{self, Batching, Delivered, Lane, Pending};
use tokio::sync::oneshot;

use crate::audit::Audited;
use crate::caller::Caller;
use crate::messages::failures;

pub(crate) type Writer = writer::Writer<PendingCall>;

pub(crate) struct PendingCall(Option<Box<Audited>>);

/// A call that is under way.
pub(crate) struct Sent {
    pub(crate) reply: oneshot::Receiver<Delivered<PendingCall>>,
    /// For sending it again.
    pub(crate) call: Box<Call>,
}

impl Pending for PendingCall {
    type Applied = Result<Applied, Error>;
    type Failure = Status;

    const MAX_WRITES: usize = 32_768;

    fn overloaded() -> Status {
        Error::TooManyRequests.into()
    }

    fn timed_out() -> Status {
        Status::TIMED_OUT
    }

    fn not_proposed(error: &ProposeError) -> Status {
        failures::of_proposal(error)
    }

    fn renewed(&self, reply: &internal::Reply) -> Option<Self::Applied> {
        let Renewal { ttl, revision, .. } = Renewal::of(reply)?;
        Some(Ok(Applied { revision, reply: Reply::Lease(ttl) }))
    }

    fn report(self, observer: &Observer, applied: &Self::Applied) {
        if let (Some(audited), Ok(applied)) = (self.0, applied) {
            audited.report(observer, applied);
        }
    }
}

/// Has the cell do an operation, whether or not anybody waits for the reply. The cell must have a keyspace.
pub(crate) fn send(writer: &Arc<Writer>, caller: &Caller, operation: Operation) -> Result<Sent, Status> {
    let front = writer.front();
    let lane = match operation {
        Operation::Renew(_) => Lane::Renewal,
        Operation::Upkeep { .. } => Lane::Upkeep,
        _ => Lane::Write,
    };
    let audited = if lane == Lane::Write { Audited::of(&front.observer, caller, &operation) } else { None };
    let conditions = front.conditions_of(&caller.identity);
    let mut sent = None;
    let reply = writer.send(PendingCall(audited), lane, Batching::Shared, |origin| {
        let command = Command::Keyspace(Box::new(Call { origin, token: caller.token.clone(), operation }));
        let request =
            Request { identity: Identity::sessionless(caller.identity.principal.clone(), None), command };
        let encoded = request.encode_with(&conditions).map_err(|_| Error::TooLarge)?;
        if encoded.len() > MAX_CALL_BYTES && front.cell.read(State::version) < HISTORY_VERSION {
            return Err(Error::TooLarge.into());
        }
        sent = Some(request.command);
        Ok(encoded)
    })?;
    let Some(Command::Keyspace(call)) = sent else { unreachable!("it was made above") };
    Ok(Sent { reply, call })
}
