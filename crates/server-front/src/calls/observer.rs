//! Everything that operators learn about requests begins here: counts and durations, the audit log, the log of the
//! replica at the level `debug`, and the spans of traced calls.
//!
//! All requests are counted. Changes are described only if somebody wants to know of them.

use std::net::SocketAddr;
use std::sync::Arc;

use bramah_cell::internal::{Respond, Responses};
use bramah_cell::spans::{OpenSpan, SpanRecorder, SpanValue};
use bramah_cell::{Cell, ProposeError, Requests, WallClock};
use bramah_machine::internal::{Opened, Reply, revealed};
use bramah_machine::{Answer, Command, HandleId, Path, SessionId, TxnOperation, Verb};
use bramah_wire::v1;
use bramah_wire::v1::change_members_request::Change as Members;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::Level;

use crate::admission::recent_clients::RecentClients;
use crate::audit::{AuditLog, Change, Record, Sender};
use crate::reports::metrics::{Arrival, RequestCounts};
use crate::translate;

/// The part of the log that has a message for each change.
const CHANGES: &str = "bramah_server::changes";

/// Observes the requests of all clients. Clones count together.
#[derive(Clone)]
pub struct Observer {
    requests: Arc<RequestCounts>,
    audit: Option<AuditLog>,
    spans: SpanRecorder,
    clock: WallClock,
    activity: Arc<Mutex<Activity>>,
}

#[derive(Default)]
struct Activity {
    last_grpc_call: Option<Instant>,
    /// All clients of Bramah's own protocol count as one, without an address.
    connections: RecentClients<Option<SocketAddr>>,
}

/// A change that is under way.
pub struct Observed {
    /// Its place among the requests that are submitted together.
    place: usize,
    sender: Arc<Sender>,
    call: Option<u64>,
    change: Change,
    /// The operations of a transaction whose guards do not hold.
    otherwise: Vec<(&'static str, Path)>,
    /// Ends when the outcome is known.
    span: Option<OpenSpan>,
}

impl Observed {
    /// Adds the change to those of a submission, in which it has this place.
    pub fn submit(mut self, place: usize, requests: &mut Requests, all: &mut Vec<Observed>) {
        self.place = place;
        if let Some(span) = &self.span {
            requests.trace(span.context());
        }
        all.push(self);
    }

    fn fail(self, failure: impl FnOnce() -> v1::Failure) {
        if self.span.is_none() && !Observer::logs() {
            return;
        }
        let code = failure().code().as_str_name();
        log(&self.sender, &self.change, None, code);
        if let Some(mut span) = self.span {
            span.fail(code);
        }
    }
}

impl Observer {
    pub fn new(audit: Option<AuditLog>, spans: SpanRecorder, clock: WallClock) -> Self {
        Self { requests: Arc::default(), audit, spans, clock, activity: Arc::default() }
    }

    /// What was counted.
    pub fn requests(&self) -> &Arc<RequestCounts> {
        &self.requests
    }

    /// The audit log, if there is one.
    pub fn audit_log(&self) -> Option<AuditLog> {
        self.audit.clone()
    }

    /// Begins to measure the requests of a message that has arrived.
    pub fn arrival(&self) -> Arrival {
        Arrival::now(&self.requests)
    }

    pub fn note_grpc_call(&self, connection: Option<SocketAddr>) {
        let now = Instant::now();
        // No call waits for this lock. Pacing looks at seconds of activity, so one call hardly matters.
        let Some(mut activity) = self.activity.try_lock() else { return };
        activity.last_grpc_call = Some(now);
        activity.connections.note(connection, now);
    }

    /// Notes a request in any protocol. Returns whether another connection uses the replica, too.
    pub fn note_request(&self, connection: Option<SocketAddr>) -> bool {
        self.activity.lock().connections.note(connection, Instant::now())
    }

    /// When a gRPC client last read or wrote something.
    pub fn last_grpc_call(&self) -> Option<Instant> {
        self.activity.lock().last_grpc_call
    }

    fn logs() -> bool {
        tracing::enabled!(target: CHANGES, Level::DEBUG)
    }

    /// Whether anybody wants to be told of changes.
    pub fn wants_changes(&self) -> bool {
        self.audit.is_some() || Self::logs()
    }

    /// The span of a read, which ends when it is dropped. `None` if the call is not traced.
    pub fn begin_read(&self, sender: &Sender, traceparent: &str) -> Option<OpenSpan> {
        self.spans.begin_call(traceparent, "read").map(|span| described(span, "read", sender, None))
    }

    /// Describes a command before it is submitted, if somebody wants to know of it.
    pub fn observe(
        &self,
        cell: &Cell,
        sender: &Sender,
        call: Option<u64>,
        traceparent: &str,
        command: &Command,
    ) -> Option<Observed> {
        let span = self.spans.begin_call(traceparent, "write");
        if span.is_none() && !self.wants_changes() {
            return None;
        }
        let path_of = |handle: HandleId| {
            let session = SessionId(sender.session?);
            cell.read(|state| state.handle(session, handle).map(|handle| handle.path.clone()))
        };
        let change = describe(command, path_of);
        let otherwise = match command {
            Command::Txn(txn) => txn.otherwise.iter().map(part).collect(),
            _ => Vec::new(),
        };
        let span = span.map(|mut span| {
            span.rename(change.operation);
            described(span, change.operation, sender, change.path.as_ref())
        });
        Some(Observed { place: 0, sender: Arc::new(sender.clone()), call, change, otherwise, span })
    }

    /// Reports the observed changes before `done` is told their outcomes.
    pub fn report(&self, observed: Vec<Observed>, done: Respond) -> Respond {
        if observed.is_empty() {
            return done;
        }
        let observer = self.clone();
        Box::new(move |outcomes| {
            observer.ended(observed, &outcomes);
            done(outcomes);
        })
    }

    /// Reports a change that has no command, and was done.
    pub fn done(&self, sender: &Arc<Sender>, change: Change) {
        if self.wants_changes() {
            log(sender, &change, None, "OK");
            let unix_ms = self.clock.now_ms();
            let sender = Arc::clone(sender);
            self.audit([Record { unix_ms, sender, call: None, change, revision: None }]);
        }
    }

    /// Runs on the thread of consensus.
    fn ended(&self, all: Vec<Observed>, outcomes: &Result<Responses, ProposeError>) {
        let mut records = Vec::new();
        for observed in all {
            match outcomes.as_ref().map(|outcomes| outcomes.list.get(observed.place).cloned().map(revealed)) {
                Ok(Some(Ok(answer))) => self.succeeded(observed, answer, &mut records),
                Ok(Some(Err(refusal))) => observed.fail(|| translate::refused_for(refusal)),
                Ok(None) => {}
                Err(error) => observed.fail(|| translate::propose_failure(error)),
            }
        }
        self.audit(records);
    }

    /// Logs a change, and adds its record if there is an audit log. An opening that has acquired the lock counts as two changes.
    fn succeeded(&self, observed: Observed, reply: Reply, records: &mut Vec<Record>) {
        let Observed { sender, call, mut change, otherwise, .. } = observed;
        let acquires = matches!(reply, Reply::Opened(Opened { acquired: Some(_), .. }));
        match reply {
            Reply::Plain(Answer::Txn { held: false, .. }) => change.parts = otherwise,
            Reply::Plain(Answer::NodeOpened { handle, .. }) | Reply::Opened(Opened { handle, .. }) => {
                change.handle = Some(handle.0)
            }
            _ => {}
        }
        let acquired = acquires.then(|| Change {
            operation: "acquire",
            path: change.path.clone(),
            handle: change.handle,
            ..Change::default()
        });
        let revision = revision(&reply.into());
        for change in [change].into_iter().chain(acquired) {
            log(&sender, &change, revision, "OK");
            if self.audit.is_some() {
                let unix_ms = self.clock.now_ms();
                let sender = Arc::clone(&sender);
                records.push(Record { unix_ms, sender, call, change, revision });
            }
        }
    }

    fn audit(&self, records: impl IntoIterator<Item = Record>) {
        if let Some(audit) = &self.audit {
            audit.write(records);
        }
    }
}

/// Adds the attributes of a call. Those that begin with `db` and `rpc` are conventions of OpenTelemetry.
fn described(mut span: OpenSpan, operation: &'static str, sender: &Sender, path: Option<&Path>) -> OpenSpan {
    let text = |text: &str| SpanValue::Text(text.to_owned());
    let method = if sender.session.is_some() { "Session" } else { "Call" };
    span.set("db.system.name", text("bramah"));
    span.set("db.operation.name", text(operation));
    if sender.over_http {
        span.set("network.protocol.name", text("http"));
    } else {
        span.set("rpc.system.name", text("grpc"));
        span.set("rpc.method", SpanValue::Text(format!("bramah.v1.Bramah/{method}")));
    }
    if let Some(session) = sender.session {
        span.set("bramah.session", SpanValue::Number(session));
    }
    if let Some(path) = path {
        span.set("bramah.path", text(path.as_str()));
    }
    span
}

/// The names of these fields are public (docs/logging.md).
fn log(sender: &Sender, change: &Change, revision: Option<u64>, code: &'static str) {
    tracing::debug!(
        target: CHANGES,
        session = sender.session,
        principal = %sender.principal,
        address = sender.address.map(display),
        operation = change.operation,
        path = change.path.as_ref().map(display),
        revision,
        code,
        "answered a change"
    );
}

/// The revision of a change; `None` if it has none.
fn revision(answer: &Answer) -> Option<u64> {
    match answer {
        Answer::Written { revision, .. }
        | Answer::Deleted { revision }
        | Answer::Counter { revision, .. }
        | Answer::AclSet { revision, .. } => Some(*revision),
        Answer::Txn { answers, .. } => answers.iter().filter_map(self::revision).max(),
        _ => None,
    }
}

/// What a command does, in the names of the protocol. Contents, values and secrets are left out.
fn describe(command: &Command, path_of: impl Fn(HandleId) -> Option<Path>) -> Change {
    let on = |operation, path: &Path| Change { operation, path: Some(path.clone()), ..Change::default() };
    let through = |operation, handle: HandleId| Change {
        operation,
        path: path_of(handle),
        handle: Some(handle.0),
        ..Change::default()
    };
    let alone = |operation| Change { operation, ..Change::default() };
    match command {
        Command::SetContents(set) => on("set_contents", &set.path),
        Command::CreateDirectory(create) => on("create_directory", &create.path),
        Command::Delete(delete) => on("delete", &delete.path),
        Command::DeleteTree(delete) => on("delete_tree", &delete.path),
        Command::Increment(increment) => on("increment", &increment.path),
        Command::ResetCounter(reset) => on("reset_counter", &reset.path),
        Command::SetAcl(set) => on("set_acl", &set.path),
        Command::SetQuota(set) => on("set_quota", &set.path),
        Command::DeclareCache(declare) => on("declare_cache", &declare.path),
        Command::OpenNode(open) => on("open_node", &open.path),
        Command::CloseHandles(close) => match &close.handles[..] {
            [handle] => through("close_handles", *handle),
            handles => {
                let closed = handles.iter().filter_map(|handle| Some(("close_handles", path_of(*handle)?)));
                Change { operation: "close_handles", parts: closed.collect(), ..Change::default() }
            }
        },
        Command::Acquire(acquire) => through("acquire", acquire.handle),
        Command::CancelAcquire(cancel) => through("cancel_acquire", cancel.handle),
        Command::Release(release) => through("release", release.handle),
        Command::SetSequencer(set) => through("set_sequencer", set.handle),
        Command::OnHandle(on_handle) => {
            let operation = match on_handle.verb {
                Verb::SetContents { .. } => "set_contents",
                Verb::Increment { .. } => "increment",
                Verb::ResetCounter { .. } => "reset_counter",
                Verb::SetAcl { .. } => "set_acl",
                Verb::Delete { .. } => "delete",
            };
            through(operation, on_handle.handle)
        }
        Command::Txn(txn) => {
            Change { operation: "txn", parts: txn.then.iter().map(part).collect(), ..Change::default() }
        }
        Command::OpenSession(_) => alone("open_session"),
        Command::EndSession(_) => alone("end_session"),
        // No client can send these.
        Command::ExpireSession(_) => alone("expire_session"),
        Command::RevokeHandle(_) => alone("revoke_handle"),
        Command::PassTime => alone("pass_time"),
        Command::RaiseVersion(_) => alone("raise_version"),
        Command::ConfirmAnswers(_) => alone("confirm_answers"),
        Command::Keyspace(_) => alone("keyspace"),
    }
}

/// What a change of the members does.
pub(crate) fn describe_members(request: &bramah_wire::v1::ChangeMembersRequest) -> Option<Change> {
    if request.suspend_spares_ms.is_some() {
        return Some(Change { operation: "suspend_spares", ..Change::default() });
    }
    let (operation, members) = match request.change.as_ref()? {
        Members::Add(new) => ("add_member", vec![new.replica]),
        Members::Promote(them) => ("promote_members", them.replicas.clone()),
        Members::Demote(them) => ("demote_members", them.replicas.clone()),
        Members::Remove(them) => ("remove_members", them.replicas.clone()),
        Members::Voters(them) => ("set_voters", them.replicas.clone()),
        Members::SetAddress(moved) => ("set_member_address", vec![moved.replica]),
        Members::Replace(replace) => {
            let new = replace.new.as_ref().map(|new| new.replica);
            ("replace_member", [replace.old].into_iter().chain(new).collect())
        }
    };
    Some(Change { operation, members, ..Change::default() })
}

fn part(operation: &TxnOperation) -> (&'static str, Path) {
    match operation {
        TxnOperation::SetContents(set) => ("set_contents", set.path.clone()),
        TxnOperation::CreateDirectory(create) => ("create_directory", create.path.clone()),
        TxnOperation::Delete(delete) => ("delete", delete.path.clone()),
        TxnOperation::DeleteTree(delete) => ("delete_tree", delete.path.clone()),
        TxnOperation::Increment(increment) => ("increment", increment.path.clone()),
        TxnOperation::ResetCounter(reset) => ("reset_counter", reset.path.clone()),
        TxnOperation::SetAcl(set) => ("set_acl", set.path.clone()),
    }
}
