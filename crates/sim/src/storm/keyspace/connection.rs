//! The connection of a client of etcd's protocol, which turns to another replica after a failure.

use std::time::Duration;

use bramah_checkers::check::keyspace::{Outcome, Reply, Request};
use bramah_etcd::keyspace::Error;
use bramah_etcd::{Client, Code, Status, methods, pb};
use tokio::time::{sleep, timeout};

use super::messages;
use crate::storm::application::{Application, OWNER};

const CONNECT_LIMIT: Duration = Duration::from_secs(1);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// Longer than a replica takes to give up, so that clients also see that.
const CALL_LIMIT: Duration = Duration::from_secs(8);

pub(in crate::storm) struct Connection {
    pub(super) application: Application,
    /// Counts through the addresses.
    place: usize,
    client: Option<Client>,
    /// Whether it calls an etcd that may be fenced.
    pub(in crate::storm) may_meet_fence: bool,
}

impl Connection {
    /// Connects when it is first used, to the address at this place.
    pub(in crate::storm) fn new(application: &Application, place: usize) -> Self {
        Self { application: application.clone(), place, client: None, may_meet_fence: false }
    }

    pub(super) fn address(&self) -> &str {
        &self.application.addresses[self.place % self.application.addresses.len()]
    }

    pub(in crate::storm) fn move_on(&mut self) {
        (self.place, self.client) = (self.place + 1, None);
    }

    /// Waits until some replica accepts a connection.
    pub(in crate::storm) async fn client(&mut self) -> Client {
        loop {
            if let Some(client) = &self.client {
                return client.clone();
            }
            let connecting = Client::connect(&*self.application.transport, self.address());
            if let Ok(Ok(client)) = timeout(CONNECT_LIMIT, connecting).await {
                let token = self.application.key.token(OWNER);
                self.client = Some(client.with_token(&token).expect("a token is ASCII"));
            } else {
                self.move_on();
                sleep(RECONNECT_PAUSE).await;
            }
        }
    }

    /// Waits for the result of a call on this connection, for a limited time.
    pub(super) async fn finish<T>(
        &mut self,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let result = timeout(CALL_LIMIT, call).await.unwrap_or(Err(Status::TIMED_OUT));
        result.inspect_err(|status| self.note_failure(status))
    }

    /// Reports an error that no fault explains.
    pub(super) fn note_failure(&mut self, status: &Status) {
        match status.code {
            Code::Unavailable => self.move_on(),
            Code::OutOfRange | Code::NotFound | Code::ResourceExhausted | Code::FailedPrecondition => {}
            Code::PermissionDenied if self.may_meet_fence => {}
            _ => {
                self.application.watch.report(format!("{} told a client of etcd: {status:?}", self.address()))
            }
        }
    }

    /// Makes a call once, and records it.
    pub(in crate::storm) async fn call(&mut self, request: Request) -> Result<Reply, Status> {
        let client = self.client().await;
        let place = self.application.journal.begin_call(request.clone());
        let result = self.finish(messages::send(&client, &request)).await;
        self.application.journal.end_call(place, outcome(&result));
        result
    }

    /// Compacts the history, once the journal has it up to there. Another client may have done it already.
    pub(in crate::storm) async fn compact(&mut self, revision: i64) -> Result<(), Status> {
        while self.application.journal.newest_revision() < revision {
            sleep(Duration::from_millis(20)).await;
        }
        let client = self.client().await;
        let place = self.application.journal.begin_compaction(revision);
        let request = pb::CompactionRequest { revision, physical: false };
        match self.finish(client.call(methods::COMPACT, &request)).await {
            Ok(_) => self.application.journal.acknowledge_compaction(place),
            Err(status) if status == Error::Compacted.into() => {}
            Err(status) => return Err(status),
        }
        Ok(())
    }
}

/// Of the errors that a replica sends, only *request timed out* leaves open whether a write was done.
fn outcome(result: &Result<Reply, Status>) -> Outcome {
    let is_broken =
        |status: &Status| status.code == Code::Unavailable && !status.message.starts_with("etcdserver: ");
    match result {
        Ok(reply) => Outcome::Answered(reply.clone()),
        Err(status) if *status == Error::Compacted.into() => Outcome::Compacted,
        Err(status) if *status == Error::FutureRevision.into() => Outcome::FutureRevision,
        Err(status) if *status == Status::TIMED_OUT || is_broken(status) => Outcome::Unknown,
        Err(_) => Outcome::Refused,
    }
}
