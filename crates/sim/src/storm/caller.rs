//! Callers without a session and without a key that would identify a copy of their call, with or without a
//! token. No component may send such a call twice, whatever fails (guarantee S-6).

use std::sync::atomic::Ordering;
use std::time::Duration;

use bramah_wire::transport::{Timeouts, channel_lazy};
use bramah_wire::v1;
use bramah_wire::v1::bramah_client::BramahClient;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use futures_util::Stream;
use rand::rngs::StdRng;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Streaming};

use super::application::Application;
use super::locks::pause;
use super::observations::KEYLESS;

/// The deadline for the cell.
const CALL_LIMIT: Duration = Duration::from_secs(5);
/// How much longer to wait for the answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);

/// A caller that uses one replica.
#[derive(Clone)]
pub(super) struct Caller {
    client: BramahClient<Channel>,
    authorization: Option<MetadataValue<Ascii>>,
}

impl Caller {
    /// A caller with this principal, or an anonymous one, for the replica at this address.
    pub(super) fn new(application: &Application, principal: Option<&str>, address: &str) -> Self {
        let channel = channel_lazy(application.transport.clone(), address, Timeouts::default());
        let bearer = |principal| format!("Bearer {}", application.key.token(principal));
        let authorization = principal.map(|name| bearer(name).parse().expect("a token is ASCII"));
        Self { client: BramahClient::new(channel.expect("an address of a host")), authorization }
    }

    /// The answer of the cell; `None`: no answer, so the call may have been done.
    pub(super) async fn call(&mut self, operation: Operation) -> Option<Outcome> {
        let request = self.signed(v1::CallRequest {
            deadline_ms: CALL_LIMIT.as_millis() as u32,
            operation: Some(v1::Operation { operation: Some(operation) }),
            ..v1::CallRequest::default()
        });
        let reply = tokio::time::timeout(CALL_LIMIT + ANSWER_LIMIT, self.client.call(request)).await;
        reply.ok()?.ok()?.into_inner().outcome?.outcome
    }

    /// Opens the stream of a session.
    pub(super) async fn session(
        &mut self,
        requests: impl Stream<Item = v1::SessionRequest> + Send + 'static,
    ) -> Option<Streaming<v1::SessionReply>> {
        let request = self.signed(requests);
        Some(self.client.session(request).await.ok()?.into_inner())
    }

    fn signed<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(authorization) = &self.authorization {
            request.metadata_mut().insert("authorization", authorization.clone());
        }
        request
    }
}

/// Increments a counter until the end, always through the same replica.
pub(super) async fn count(application: Application, mut random: StdRng) {
    let place = application.number as usize % application.addresses.len();
    let name = (application.number > 0).then(|| format!("caller-{}", application.number));
    let mut caller = Caller::new(&application, name.as_deref(), &application.addresses[place]);
    while !application.stopping.load(Ordering::Relaxed) {
        pause(&application, &mut random).await;
        let increment =
            v1::Increment { path: KEYLESS.to_owned(), delta: 1, create: true, ..v1::Increment::default() };
        application.observations.record_attempt(KEYLESS);
        match caller.call(Operation::Increment(increment)).await {
            Some(Outcome::Counter(_)) => application.observations.record_outcome(KEYLESS, true),
            Some(Outcome::Failure(failure)) if !failure.may_have_been_done => {
                application.observations.record_outcome(KEYLESS, false);
            }
            _ => {}
        }
    }
}
