//! Ends sessions whose lease is over, while this replica leads (guarantees S-2, S-5, S-10).

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::internal::RecordLapses;
use bramah_machine::planted::{self, Bug};
use bramah_machine::{Command, ExpireSession, Identity, MAX_LEASE_MS, OpenSession, Principal, Request};
use openraft::vote::leader_id_adv::LeaderId;
use tokio::time::{Instant, sleep, timeout_at};

use super::duty::while_leading;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::requests::leases::{ANNOUNCER, CHECK_INTERVAL, LONGEST_LEASE, Leases, PROPOSAL_LIMIT, Tenure};

/// Runs for as long as it is polled.
pub(crate) async fn expire_sessions(replica: Arc<Replica>, leases: Arc<Leases>) {
    while planted::is(Bug::ExpiryByDeposedLeader) {
        sleep(CHECK_INTERVAL).await;
        let term = replica.leadership.borrow().term;
        end_overdue(&replica, &leases, term, Duration::ZERO);
    }
    while_leading(replica.leadership.clone(), |term| watch_leases(&replica, &leases, term)).await;
}

async fn watch_leases(replica: &Replica, leases: &Leases, term: u64) {
    leases.begin();
    let mut long_entries = replica.machine.long_entries();
    // The first leases depend on everything that earlier leaders committed.
    while replica.read_barrier(Instant::now() + PROPOSAL_LIMIT).await.is_err() {
        sleep(CHECK_INTERVAL).await;
    }
    let mut stood_still = Duration::ZERO;
    loop {
        let due = Instant::now() + CHECK_INTERVAL;
        end_overdue(replica, leases, term, stood_still);
        while let Ok(heard) = timeout_at(due, leases.next_heard()).await {
            record(replica, &heard);
        }
        long_entries.wait().await;
        stood_still = due.elapsed();
    }
}

fn end_overdue(replica: &Replica, leases: &Leases, term: u64, stood_still: Duration) {
    let view = replica.machine.view();
    let leader = LeaderId { term, node_id: replica.id() };
    let tenure = Tenure {
        leader,
        predecessor: view.predecessor_of(leader),
        follows_recent_election: view.previous_term < LONGEST_LEASE,
        asked_at: Instant::now(),
        time_ms: replica.time_ms(term),
    };
    let overdue = leases.overdue(tenure, &view.state, stood_still);
    let expire = |session| Command::ExpireSession(ExpireSession { session, term });
    let deadline = Instant::now() + PROPOSAL_LIMIT;
    overdue.into_iter().for_each(|session| propose(replica, Identity::Anonymous, expire(session), deadline));
    leases.next_lapses(tenure, &view.state).inspect(|lapses| record(replica, lapses));
    if let Some(client) = leases.next_announcement(tenure, &view.state, deadline)
        && let Ok(announcer) = Principal::named(ANNOUNCER)
    {
        // Each announcement has a key of its own. With a common key, opening one after another has ended
        // would be taken for a retry, and would only return the session that ended.
        let key = Some(rand::random::<[u8; 16]>().to_vec());
        let open = OpenSession { lease_ms: MAX_LEASE_MS, client, secret: rand::random() };
        let identity = Identity::Known { principal: announcer, key };
        propose(replica, identity, Command::OpenSession(open), deadline);
    }
}

fn record(replica: &Replica, lapses: &RecordLapses) {
    match Requests::of_tagged(lapses) {
        Ok(requests) => replica.submit_detached(requests, Instant::now() + PROPOSAL_LIMIT),
        Err(error) => tracing::error!(%error, "cannot encode the lapses of leases"),
    }
}

fn propose(replica: &Replica, identity: Identity, command: Command, deadline: Instant) {
    let request = Request { identity, command };
    if let Err(error) = replica.propose_detached(&request, deadline) {
        tracing::error!(%error, "cannot encode a session expiry");
    }
}
