//! Tells clients who leads: on the streams of sessions, and by a service for those whose own replica is silent.

use std::sync::Arc;

use bramah_cell::{Cell, Leadership, Outage};
use bramah_server_front::calls::Front;
use bramah_server_front::members::leader;
use bramah_wire::leader::leadership_server;
use bramah_wire::leader::{FollowRequest, LeaderReport};
use bramah_wire::v1;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

/// Follows the leader that this replica names to clients. A stalled replica names none, which makes them move.
pub(crate) struct NamedLeader {
    cell: Cell,
    leadership: watch::Receiver<Leadership>,
    outage: watch::Receiver<Option<Outage>>,
    is_stalled: bool,
}

impl NamedLeader {
    pub(crate) fn new(cell: Cell) -> Self {
        Self { leadership: cell.leadership(), outage: cell.outage(), is_stalled: false, cell }
    }

    pub(crate) fn current(&mut self) -> v1::Leader {
        self.leadership.mark_unchanged();
        self.is_stalled = is_stall(&self.outage.borrow_and_update());
        let leader = leader(&self.cell);
        if self.is_stalled { v1::Leader { term: leader.term, ..v1::Leader::default() } } else { leader }
    }

    /// Waits for a change since the last result. It is cancel safe.
    pub(crate) async fn next(&mut self) -> v1::Leader {
        loop {
            tokio::select! {
                biased;
                Ok(()) = self.leadership.changed() => return self.current(),
                Ok(()) = self.outage.changed() => {
                    if is_stall(&self.outage.borrow()) != self.is_stalled {
                        return self.current();
                    }
                }
                else => return std::future::pending().await,
            }
        }
    }
}

fn is_stall(outage: &Option<Outage>) -> bool {
    outage.as_ref().is_some_and(Outage::is_stall)
}

/// Like the status, it needs no permission.
pub(crate) struct LeadershipService(pub(crate) Arc<Front>);

#[tonic::async_trait]
impl leadership_server::Leadership for LeadershipService {
    type FollowStream = BoxStream<'static, Result<LeaderReport, Status>>;

    async fn follow(&self, _: Request<FollowRequest>) -> Result<Response<Self::FollowStream>, Status> {
        let replica = self.0.cell.replica();
        let mut named = NamedLeader::new(self.0.cell.clone());
        let first = named.current();
        let changes = stream::unfold(named, |mut named| async move { Some((named.next().await, named)) });
        let reports = stream::iter([first]).chain(changes).map(move |leader| {
            Ok(LeaderReport {
                replica,
                leader: leader.replica,
                term: leader.term,
                leader_address: leader.address,
            })
        });
        Ok(Response::new(reports.take_until(self.0.stopped()).boxed()))
    }
}
