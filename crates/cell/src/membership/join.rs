//! How a replica with an empty data folder comes to take part in its cell: it establishes a new cell with
//! others, joins an existing one, or is repaired from it (guarantees G-4, G-7).
//!
//! Such a replica may have forgotten for whom it voted and which entries it acknowledged, because the folder
//! of a new replica and a lost one look the same. So it follows nobody and votes for nobody until it is clear
//! that no other replica counts on what it may have forgotten. A marker in its folder remembers this across
//! restarts ([`Entrance`]).
//!
//! Its data comes from the leader even if there is a backup. The leader keeps little log from before its last
//! snapshot, so it would have to send a snapshot anyway unless the backup were very recent.
//!
//! **Replacing.** The replica asks the leader to take away its vote, and later to give it back. It follows
//! nobody before the first is done, and votes for nobody before the second is done. This is safe for these
//! reasons:
//! - Taking away its vote needs a majority of the old members without it. It may have promised its vote in a
//!   later term, or have helped to commit an entry that this leader lacks. Then some member of that majority
//!   knows of it, and refuses the leader.
//! - The leader forgets how much of the log the replica had, so nobody notices that its log is shorter now.
//!   From then on the replica accepts only that leader and later ones. An earlier leader that was cut off
//!   could still count its old answers together with new ones.
//! - Until it has its vote back, no majority counts it. Then it is a new member like any other.
//!
//! **Joining.** The number of the replica must be that of a learner. The leader forgets how much of the log
//! an earlier learner of that number had, and the replica accepts only this leader and later ones. Either
//! nobody ever voted under that number, or a majority made it a learner and does not count on its votes.
//! The replica neither stands nor votes until it has stored the entry that admitted it, because earlier
//! entries may still name it as a voter.
//!
//! **Establishing.** All members of a new cell begin with the same log entry, and the first majority elects a
//! leader. A replica may take part in this if the cell did not exist before this start of the replica,
//! because only then it has forgotten nothing.
//! - If any other member says that it has voted or has entries, the cell exists. The replica came late, or
//!   has lost its folder. It cannot know which, so it is replaced, which is right in both cases.
//! - If all other members have said, since this replica started, that they are new, then the cell did not
//!   exist before. It would have needed a majority, and each majority has another member than this one (or
//!   this one is the whole cell). Their answers stay true when they vote a moment later, because the question
//!   is what was before this start.
//! - If some members don't answer, the new ones must be a majority together with this one. It then waits for
//!   the silent ones for [`Tuning::founding_wait`](crate::Tuning). One risk remains. This replica may have
//!   lost its folder while *every* member with which the cell ever existed is silent for so long, *and* other
//!   members that never took part in anything make up a majority with it. Then a second cell begins. The
//!   setting `bootstrap_unanimous` rules this out, because the wait then has no end. So does leaving out
//!   `--bootstrap` after the first start.
//! - If a member belongs to a cell with another number, which was made from another list of members, no cell
//!   is established.
//! - A replica that is to be the whole cell has nobody to ask. It listens for a while: if its cell has grown
//!   since, and its folder was lost, then a leader or candidate sends it something.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bramah_machine::planted::{self, Bug};
use bramah_wire::v1::introduce_reply::Standing as WireStanding;
use bramah_wire::v1::readmit_request::Phase;
use bramah_wire::v1::{IntroduceReply, IntroduceRequest, ReadmitReply, ReadmitRequest};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use super::folders::begin_life;
use super::participation::{Part, Participation};
use super::reconfigure::{CATCH_UP_LIMIT, CHANGE_LIMIT};
use super::versions::supported;
use crate::clock::retries::{Backoff, REMIND_EVERY, Reminder};
use crate::consensus::ReplicaId;
use crate::peers::{PeerNetwork, is_wrong_port, who_is_at};
use crate::replica::Replica;
use crate::storage::data_folder::Entrance;
use crate::storage::disk;

/// How many election timeouts a replica that is to be the whole cell listens for other members.
const ELECTIONS_OF_SILENCE: u32 = 3;

/// How many times as long a new cell waits for its member with the lowest number. A backup is restored into that one,
/// and it needs longer to start then.
const FIRST_MEMBER_WAITS: u32 = 6;

/// Why no member lets this replica in.
enum Refused {
    /// The cell has removed it for good.
    Removed(String),
    /// It is no member, not even a learner, so it can't get a vote.
    Unknown,
}

/// Runs until this replica takes part in everything, or was removed from the cell.
pub(crate) async fn enter_cell(replica: Arc<Replica>, participation: Arc<Participation>, entrance: Entrance) {
    let entered = match entrance {
        Entrance::Founding if establish(&replica, &participation).await => Ok(()),
        Entrance::Joining => join(&replica, &participation).await,
        Entrance::Founding | Entrance::Replacing => be_replaced(&replica, &participation).await,
    };
    match entered {
        Ok(()) => {}
        Err(Refused::Removed(why)) => return replica.end_as_removed(why),
        // `be_replaced` starts again in this case, so it never gets here.
        Err(Refused::Unknown) => return,
    }
    while let Err(error) = remove_marker(&replica).await {
        tracing::error!(%error, "this replica has joined its cell but cannot record that on its disk; it continues without voting");
        sleep(REMIND_EVERY).await;
    }
    *replica.network.links.local.folder.lock() = Some(replica.folder.id());
    participation.set(Part::Full);
    replica.elections.vitals.allow_standing(true);
    tracing::info!(?entrance, "this replica now takes part in its cell");
}

async fn remove_marker(replica: &Arc<Replica>) -> std::io::Result<()> {
    let owner = Arc::clone(replica);
    disk::run(&replica.world.disk, move || owner.folder.entered()).await
}

/// Returns whether the cell is new and this replica may help to establish it. Otherwise the cell exists
/// already.
async fn establish(replica: &Replica, participation: &Participation) -> bool {
    let others: Vec<_> =
        replica.config.members.iter().filter(|(id, _)| *id != replica.id()).cloned().collect();
    let members = others.len() + 1;
    let majority = members / 2 + 1;
    let mut since = None;
    let mut silence = Reminder::later();
    if others.is_empty() {
        return is_alone(replica, participation).await;
    }
    let mut backoff = Backoff::default();
    let mut reminder = Reminder::default();
    loop {
        // A leader let it in before it was started again.
        if participation.has_taken_part(&replica.raft) {
            return false;
        }
        let asked = others.iter().map(|(id, member)| async move {
            (*id, introduce(replica, participation, &member.peer_address).await)
        });
        let answers = join_all(asked).await;
        for (id, _) in answers.iter().filter(|(_, answer)| answer.as_ref().is_ok_and(|reply| reply.new)) {
            participation.new.lock().insert(*id);
        }
        let new = participation.new.lock().clone();
        let exists = |(id, answer): &(ReplicaId, Result<IntroduceReply, Status>)| {
            !new.contains(id) && answer.as_ref().is_ok_and(|reply| !reply.new && !reply.knows_nothing)
        };
        if let Some((id, _)) = answers.iter().find(|answer| exists(answer)) {
            tracing::warn!(
                member = id,
                "the cell already exists: this replica joins it as a replica that lost its data"
            );
            return false;
        }
        if let Some((waits_for, what_to_do)) = answers.iter().find_map(obstacle) {
            if reminder.is_due() {
                tracing::error!("the cell cannot be started: {waits_for}. {what_to_do}");
            }
            participation.set_waits_for(format!(" ({waits_for})"));
            since = None;
            backoff.wait().await;
            continue;
        }
        if new.len() == others.len() {
            return true;
        }
        let silent: Vec<_> = others.iter().filter(|(id, _)| !new.contains(id)).map(|(id, _)| *id).collect();
        participation.set_waits_for(format!(" (no answer yet from {silent:?})"));
        if silence.is_due() {
            tracing::warn!(?silent, "waiting for these members to say whether the cell is new");
        }
        if new.len() + 1 >= majority {
            let waited = since.get_or_insert_with(Instant::now).elapsed();
            let misses_first = silent.contains(&replica.config.first_member());
            if waited
                >= replica.config.tuning.founding_wait.saturating_mul(if misses_first {
                    FIRST_MEMBER_WAITS
                } else {
                    1
                })
            {
                tracing::warn!(
                    ?silent,
                    ?waited,
                    "starting the cell with a majority, because the other members do not answer"
                );
                return true;
            }
        }
        let _ = timeout(backoff.fail(), participation.new_member_asked.notified()).await;
    }
}

/// Whether this replica still is the whole cell. If the cell had grown since, and this replica had lost its
/// folder, another member would send it something.
async fn is_alone(replica: &Replica, participation: &Participation) -> bool {
    sleep(replica.config.tuning.election_max * ELECTIONS_OF_SILENCE).await;
    let called = participation.called.load(Ordering::Relaxed);
    if called {
        tracing::error!(
            "other members of this cell are contacting this replica, so the cell exists and this replica \
             lost its data folder. It does not take part in the cell; move the folder away, and start the \
             replica with --replace and --join"
        );
    }
    !called
}

/// Why the cell can't be established as long as a member answers like this, and what to do about it.
fn obstacle((id, answer): &(ReplicaId, Result<IntroduceReply, Status>)) -> Option<(String, &'static str)> {
    let status = answer.as_ref().err()?;
    if is_wrong_port(status) {
        return Some((
            format!("replica {id} cannot be queried: {}", status.message()),
            "Correct the member list on each replica; if this replica does not start with the new list, move \
             its folder away first",
        ));
    }
    // It belongs to another cell, or to this one under another number.
    (status.code() == Code::FailedPrecondition).then(|| {
        (
            format!("replica {id} says: {}", status.message()),
            "If the cell was restored, or existed before with another member list, move the data folder of \
             this replica away and start it with --replace; otherwise correct the list",
        )
    })
}

/// Checks that the replica at `address` has the number `id` and waits for this very request. The request may
/// be a copy of one that was done long ago, and would then take away a vote that nobody gives back. Returns
/// the newest version of the cell that the program of the replica supports.
pub(crate) async fn waits_to_enter(
    network: &PeerNetwork,
    cell: &str,
    id: ReplicaId,
    address: &str,
    attempt: u64,
) -> Result<u32, Status> {
    let reply = who_is_at(network, cell, address).await.map_err(|status| match status.code() {
        Code::DeadlineExceeded => Status::unavailable(format!("replica {id} does not answer at {address}")),
        _ => status,
    })?;
    match reply.replica == id && reply.entering {
        true if reply.attempt == attempt => Ok(supported(reply.newest_version)),
        true => Err(Status::aborted(format!("replica {id} is no longer waiting for this request"))),
        false => Err(Status::failed_precondition(format!(
            "the replica at {address} is {} and already takes part, so it is not removed",
            reply.replica
        ))),
    }
}

/// Introduces this replica to the one at `address`, and asks who that is.
async fn introduce(
    replica: &Replica,
    participation: &Participation,
    address: &str,
) -> Result<IntroduceReply, Status> {
    let request = IntroduceRequest {
        cell: replica.config.cell.clone(),
        cell_id: replica.network.cell_id,
        replica: replica.id(),
        new: participation.is_establishing() && !participation.has_taken_part(&replica.raft),
        ..IntroduceRequest::default()
    };
    replica.network.introduce(address, request).await
}

/// Whether any other member knows that this replica was removed.
pub(super) async fn is_removed(replica: &Replica, participation: &Participation) -> bool {
    let others = replica.network.addresses.others(replica.id());
    let answers = join_all(others.iter().map(|address| introduce(replica, participation, address))).await;
    answers.into_iter().flatten().any(|reply| reply.standing() == WireStanding::Removed)
}

/// Has the leader take away the vote of this replica and give it back.
async fn be_replaced(replica: &Arc<Replica>, participation: &Participation) -> Result<(), Refused> {
    tracing::warn!("this replica is being replaced: it does not vote until the others have repaired it");
    participation.set(Part::None(Entrance::Replacing));
    loop {
        let reply @ ReadmitReply { term, leader, .. } =
            ask_members(replica, participation, Phase::Leave).await?;
        begin_life(replica, reply).await;
        participation.set(Part::Following { term, leader });
        tracing::info!(term, leader, "the leader is adding this replica again; catching up");
        match ask_members(replica, participation, Phase::Join).await {
            // The leader that took away the vote died before this replica was a learner again.
            Err(Refused::Unknown) => participation.set(Part::None(Entrance::Replacing)),
            joined => return joined.map(drop),
        }
    }
}

/// Waits until this replica is a learner, and has stored the entry that says so.
async fn join(replica: &Arc<Replica>, participation: &Participation) -> Result<(), Refused> {
    // An earlier process got that far, and ended before it removed the marker. The replica may be a voter by
    // now, which no leader would admit again.
    if (1..=replica.log.last_index()).contains(&replica.folder.id()) {
        return Ok(());
    }
    tracing::info!(replica = replica.id(), "joining: waiting to be added with `bramah member add`");
    let reply @ ReadmitReply { term, leader, folder, .. } =
        ask_members(replica, participation, Phase::Begin).await?;
    begin_life(replica, reply).await;
    participation.set(Part::Following { term, leader });
    // The admission is committed, so every later leader sends the log too. A part of it is not enough: the
    // founder of a cell that has grown would find itself the only voter, and lead a second cell.
    replica.log.until_stored(if planted::is(Bug::PartialLogVotes) { 0 } else { folder }).await;
    Ok(())
}

/// Asks the other members in turn until one of them, the leader, has done what this phase needs.
async fn ask_members(
    replica: &Replica,
    participation: &Participation,
    phase: Phase,
) -> Result<ReadmitReply, Refused> {
    let mut backoff = Backoff::default();
    let mut reminder = Reminder::later();
    loop {
        let mut answers = Vec::new();
        for address in replica.network.addresses.others(replica.id()) {
            match ask(replica, participation, &address, phase).await {
                Ok(reply) => return Ok(reply),
                Err(status) if status.code() == Code::PermissionDenied => {
                    return Err(Refused::Removed(status.message().to_owned()));
                }
                Err(status) if phase == Phase::Join && status.code() == Code::NotFound => {
                    return Err(Refused::Unknown);
                }
                Err(status) => answers.push(format!("{address}: {}", status.message())),
            }
        }
        learn_addresses(replica, participation).await;
        let answers = answers.join("; ");
        participation.set_waits_for(format!(" ({answers})"));
        if reminder.is_due() {
            tracing::warn!(?phase, answers, "no member has been able to help this replica yet");
        }
        backoff.wait().await;
    }
}

/// Asks the known replicas for the addresses of members, because the settings of this replica may not name
/// all of them.
async fn learn_addresses(replica: &Replica, participation: &Participation) {
    let known = replica.network.addresses.others(replica.id());
    let answers = join_all(known.iter().map(|address| introduce(replica, participation, address))).await;
    for reply in answers.into_iter().flatten() {
        replica.network.addresses.add_seeds(reply.peers);
    }
}

async fn ask(
    replica: &Replica,
    participation: &Participation,
    address: &str,
    phase: Phase,
) -> Result<ReadmitReply, Status> {
    let attempt = rand::random::<u64>().max(1);
    participation.set_attempt(attempt);
    let cell_id = replica.network.cell_id;
    let request = ReadmitRequest { cell_id, replica: replica.id(), phase: phase.into(), attempt };
    // The member needs less, unless it hangs.
    let limit = CHANGE_LIMIT * 4 + CATCH_UP_LIMIT;
    let answer =
        timeout(limit, async { replica.network.client_at(address).await?.readmit(request).await }).await;
    // From now on the member must not act on this request any more.
    participation.set_attempt(0);
    Ok(answer.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner())
}
