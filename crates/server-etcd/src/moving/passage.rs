//! The tries of one call that is passed on to etcd.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bramah_cell::internal::Backoff;
use bramah_etcd::{Code, Status};
use bramah_machine::internal::moving::{Link, Phase};
use bramah_machine::keyspace::Error;
use bramah_server_front::LOOK_EVERY;
use bramah_server_front::etcd::CALL_LIMIT;
use tokio::time::{Instant, timeout};

use super::record::explained;
use crate::service::Etcd;

/// How long a read or a keep-alive first waits for one member of etcd, so that one that hangs costs no lease of a few seconds.
const MEMBER_LIMIT: Duration = Duration::from_secs(1);

pub(super) struct Passage {
    pub(super) deadline: Instant,
    /// etcd may have done it for a lease already.
    pub(super) is_repeated: bool,
    /// The time to live of the lease that it grants.
    pub(super) grants: Option<i64>,
    member_limit: Duration,
    backoff: Backoff,
}

impl Passage {
    pub(super) fn new() -> Passage {
        let deadline = Instant::now() + CALL_LIMIT;
        let backoff = Backoff::up_to(LOOK_EVERY);
        Passage { deadline, is_repeated: false, grants: None, member_limit: MEMBER_LIMIT, backoff }
    }

    /// Whether the call must wait for the end of this phase.
    pub(super) fn is_held(&self, link: &Link) -> bool {
        let is_too_short = |ttl| ttl < link.shortest_ttl;
        link.phase.is_switching() || (link.phase == Phase::Preparing && self.grants.is_some_and(is_too_short))
    }

    pub(super) fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// After this time, a call that can be repeated is tried at the next member.
    pub(super) fn limit_for_member(&self) -> Duration {
        self.member_limit.min(self.time_left())
    }

    /// The next member gets twice as long, in case all are slow.
    pub(super) fn note_wait(&mut self, began: Instant) {
        self.member_limit = self.member_limit.max(2 * began.elapsed());
    }
}

impl Etcd {
    /// Whether etcd has refused the credentials of this replica, although no fence is in the way.
    async fn lacks_credentials(&self, link: &Link, why: &Status) -> bool {
        (*why == Status::AUTH_FAILED || *why == Error::UserEmpty.into())
            && link.phase == Phase::Following
            && self.confirm_turn(link.turn).await.is_ok()
    }

    /// Waits before the next try, and fails if no time is left for one, or if it would fail too.
    pub(super) async fn pause(&self, link: &Link, passage: &mut Passage, why: Status) -> Result<(), Status> {
        let is_cut_off = link.phase == Phase::Following && self.linked.is_cut_off.load(Relaxed);
        if !is_cut_off && !self.lacks_credentials(link, &why).await {
            if timeout(passage.backoff.fail(), self.until_turn_ends(link.turn)).await.is_ok() {
                passage.backoff.reset();
            }
            if Instant::now() < passage.deadline {
                return Ok(());
            }
        }
        Err(match passage.is_repeated {
            true => Status::TIMED_OUT,
            false => Status::new(
                Code::Unavailable,
                format_args!("etcdserver: the cell cannot pass the call on to etcd: {}", explained(&why)),
            ),
        })
    }
}
