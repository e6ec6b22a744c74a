//! The service Lease.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::Outage;
use bramah_cell::internal::Backoff;
use bramah_etcd::framing;
use bramah_etcd::methods::{LEASE_LEASES, LEASE_TIME_TO_LIVE};
use bramah_etcd::{Status, pb};
use bramah_machine::keyspace::{Applied, Error, Operation, Reply};
use bramah_server_front::etcd::CALL_LIMIT;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep_until, timeout};

use crate::keep_alives::Turn;
use crate::messages::exchange::{Answer, Requests};
use crate::messages::failures;
use crate::service::{Handler, Needs};
use crate::writes::lease_pacing::LeasePacing;

/// How long a stalled replica waits for the leader's outcome of a renewal. A leader of an older version sends none.
const STALLED_RENEWAL_LIMIT: Duration = Duration::from_millis(1_500);

impl Handler {
    pub(crate) async fn grant(&self, request: pb::LeaseGrantRequest) -> Result<pb::LeaseResponse, Status> {
        let id = if request.id == 0 { rand::random_range(1..=i64::MAX) } else { request.id };
        let applied = self.change_lease(Operation::Grant { id, ttl: request.ttl }).await?;
        Ok(self.lease_response(id, &applied))
    }

    pub(crate) async fn revoke(&self, request: pb::LeaseId) -> Result<pb::Done, Status> {
        let applied = self.change_lease(Operation::Revoke(request.id)).await?;
        Ok(pb::Done { header: Some(self.etcd.header(applied.revision)) })
    }

    async fn change_lease(&self, operation: Operation) -> Result<Applied, Status> {
        let in_turn = async {
            self.pace(&self.etcd.change_pacing, 1, Instant::now()).await;
            let _turn = self.etcd.lease_changes.acquire().await;
            self.write(operation).await
        };
        timeout(CALL_LIMIT, in_turn).await.unwrap_or(Err(Status::TIMED_OUT))
    }

    /// Delays the calls of a caller that takes more than its share.
    async fn pace(&self, pacing: &LeasePacing, calls: usize, arrived: Instant) {
        let Some(connection) = self.caller.address else { return };
        let is_shared = self.etcd.front.observer.note_request(Some(connection));
        if is_shared && let Some(until) = pacing.admit(connection, calls, arrived) {
            sleep_until(until).await;
        }
    }

    fn lease_response(&self, id: i64, applied: &Applied) -> pb::LeaseResponse {
        let ttl = if let Reply::Lease(ttl) = applied.reply { ttl } else { 0 };
        pb::LeaseResponse { header: Some(self.etcd.header(applied.revision)), id, ttl }
    }

    pub(crate) fn keep_alive(&self, requests: Requests) -> Answer {
        let handler = Arc::new(self.clone());
        let ids = requests.decoded().map_ok(|request: pb::LeaseId| request.id);
        let responses = Arc::clone(&self.etcd.keep_alives).in_turns(self.caller.address, ids, move |turn| {
            let handler = Arc::clone(&handler);
            async move { handler.renew_all(turn).await }
        });
        // As in etcd, each response has a frame of its own. RabbitMQ's client relies on that.
        let framed = |turn: Vec<_>| stream::iter(turn).map(|response| Ok(framing::frame(&response)));
        // Renewals go on at a stalled replica.
        self.streaming(Needs::Leader, responses.map_ok(framed).try_flatten())
    }

    pub(crate) async fn renew_all(
        &self,
        Turn { ids, arrived }: Turn,
    ) -> Result<Vec<pb::LeaseResponse>, Status> {
        self.pace(&self.etcd.renewal_pacing, ids.len(), arrived).await;
        tokio::select! {
            biased;
            responses = try_join_all(ids.into_iter().map(|id| self.renew(id))) => responses,
            outage = self.until_renewals_fail() => Err(failures::of_outage(outage)),
        }
    }

    /// Completes when a renewal that begins now should be tried at another replica. This does not wait for a lasting
    /// outage, because a lease of a few seconds would be over by then.
    async fn until_renewals_fail(&self) -> Outage {
        let began = Instant::now();
        let outage = self.etcd.front.until_outage(|_| true).await;
        if !outage.is_stall() {
            return outage;
        }
        sleep_until(began + STALLED_RENEWAL_LIMIT).await;
        self.etcd.front.until_outage(|_| true).await
    }

    /// A lease that does not exist is no error: it has no time to live.
    async fn renew(&self, id: i64) -> Result<pb::LeaseResponse, Status> {
        let deadline = Instant::now() + CALL_LIMIT;
        let mut backoff = Backoff::default();
        loop {
            match self.write(Operation::Renew(id)).await {
                Ok(applied) => return Ok(self.lease_response(id, &applied)),
                Err(status) if status == Error::LeaseNotFound.into() => {
                    return Ok(pb::LeaseResponse { header: Some(self.etcd.current_header()), id, ttl: 0 });
                }
                // An error would end the stream, with the keep-alives of all other leases of this client.
                Err(status) if status == Error::TooManyRequests.into() && Instant::now() < deadline => {
                    backoff.wait().await;
                }
                Err(status) => return Err(status),
            }
        }
    }

    pub(crate) async fn time_to_live(
        &self,
        pb::LeaseTimeToLiveRequest { id, keys: with_keys }: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, Status> {
        self.etcd.prepare_read(false).await?;
        let look = || {
            self.look(|keyspace, access| {
                if with_keys {
                    access.permit_reading_lease(id)?;
                }
                Ok((keyspace.leases().get(id), keyspace.store().clone()))
            })
        };
        look()?;
        let of_etcd =
            self.ask_etcd(LEASE_TIME_TO_LIVE, &pb::LeaseTimeToLiveRequest { id, keys: with_keys }).await?;
        // A switch may have held the call.
        let (lease, store) = look()?;
        let header = Some(self.etcd.header(store.revision()));
        if let Some(response) = of_etcd {
            return Ok(pb::LeaseTimeToLiveResponse { header, ..response });
        }
        let Some(lease) = lease else {
            return Ok(pb::LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() });
        };
        // Rounded down, and less than the whole time even in the first millisecond.
        let ttl = (lease.ends_ms.saturating_sub(self.cell().estimated_time_ms() + 1) / 1_000) as i64;
        let keys = match with_keys {
            true => self.etcd.long(move || store.keys_of_lease(id).cloned().collect()).await?,
            false => Vec::new(),
        };
        Ok(pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl: lease.ttl, keys })
    }

    pub(crate) async fn leases(&self) -> Result<pb::LeaseLeasesResponse, Status> {
        self.etcd.prepare_read(false).await?;
        let of_etcd = self.ask_etcd(LEASE_LEASES, &pb::Empty {}).await?;
        let state = self.cell().view();
        let caller = self.caller.clone();
        let header = self.etcd.header(0);
        let list = move || {
            let keyspace = state.keyspace();
            let access = caller.access(&state)?;
            let mut leases: Vec<_> = match of_etcd {
                Some(response) => (0..).zip(response.leases.into_iter().map(|lease| lease.id)).collect(),
                None => keyspace.leases().iter().map(|(id, lease)| (lease.ends_ms, id)).collect(),
            };
            leases.iter().try_for_each(|(_, id)| access.permit_reading_lease(*id))?;
            leases.sort_unstable();
            let header = Some(pb::Header { revision: keyspace.store().revision(), ..header });
            Ok(pb::LeaseLeasesResponse {
                header,
                leases: leases.into_iter().map(|(_, id)| pb::LeaseId { id }).collect(),
            })
        };
        self.etcd.long(list).await?
    }
}
