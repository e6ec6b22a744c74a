//! What the requests of one client's connection share.

use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderValue;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::access_log::Entry;
use crate::downstream::connection_state::ConnectionState;
use crate::message::head::Host;
use crate::routing::router::Router;
use crate::shared::Permit;
use crate::upstream::endpoint::Endpoint;
use crate::worker::Worker;

/// A client's connection, as its requests see it.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) worker: Arc<Worker>,
    pub(crate) router: Arc<Router>,
    pub(crate) state: Arc<ConnectionState>,
    pub(crate) address: IpAddr,
    /// The address as a header has it, which is the same for each request.
    pub(crate) address_text: HeaderValue,
    pub(crate) tls: bool,
    /// The subject of its certificate.
    pub(crate) subject: Option<HeaderValue>,
    /// The host of the previous request.
    pub(crate) host: Mutex<Option<Host>>,
    /// A tunnel keeps it when HTTP has ended.
    pub(crate) _slot: ConnectionSlot,
}

/// What a connection holds as long as it exists: it counts towards the limit, and a proxy that stops waits for it.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    pub(crate) _permit: Permit,
    pub(crate) _alive: mpsc::Sender<()>,
}

/// A request under way, until its answer has been passed on or the client has given it up.
#[derive(Debug)]
pub(crate) struct InFlight {
    client: Arc<Client>,
    permit: Option<Permit>,
    /// Its answer has begun. Giving it up after that is the normal end of a stream, and no attack.
    answered: bool,
    /// Its line, if there is an access log.
    pub(crate) entry: Option<Box<Entry>>,
}

impl InFlight {
    pub(crate) fn new(client: &Arc<Client>) -> Self {
        let entry = client.worker.shared.access_log.as_ref().map(|_| Entry::begin(client.address));
        InFlight { client: Arc::clone(client), permit: None, answered: false, entry }
    }

    /// Holds this permit until the answer is over.
    pub(crate) fn hold(&mut self, permit: Permit) {
        self.permit = Some(permit);
    }

    pub(crate) fn sent_to(&mut self, endpoint: &Endpoint) {
        if let Some(entry) = &mut self.entry {
            (entry.instance, entry.upstream) = (Some(Arc::clone(&endpoint.id)), Some(endpoint.address));
        }
    }

    pub(crate) fn answer_begins(&mut self, status: http::StatusCode) {
        self.answered = true;
        self.entry.iter_mut().for_each(|entry| entry.status = Some(status.as_u16()));
    }

    pub(crate) fn failed(&mut self, why: impl std::fmt::Display) {
        self.entry.iter_mut().for_each(|entry| entry.error = Some(why.to_string()));
    }

    pub(crate) fn passed_on(&mut self, bytes: usize) {
        self.entry.iter_mut().for_each(|entry| entry.bytes += bytes as u64);
    }

    pub(crate) fn answer_ends(&mut self, is_complete: bool) {
        self.permit = None;
        self.entry.iter_mut().for_each(|entry| entry.complete = is_complete);
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.client.state.end(self.answered);
        if self.entry.as_ref().is_some_and(|it| !it.complete && it.error.is_none() && it.status.is_none()) {
            self.failed("the client went away before the response");
        }
        if let Some((entry, log)) = self.entry.take().zip(self.client.worker.shared.access_log.as_ref()) {
            log.write(entry);
        }
    }
}
