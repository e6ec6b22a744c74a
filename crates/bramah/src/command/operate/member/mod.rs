//! `bramah member …`: shows and changes the replicas of the cell.

pub mod recover;

use std::time::{Duration, Instant};

use bramah_client::{Code, Error, Member, MemberAddresses, MemberChange};
use serde_json::{Value, json};

use crate::cli::{MemberCommand, MemberIds, Shared};
use crate::command::helpers::connect::{builder, status_builder, status_of_all};
use crate::command::helpers::table;
use crate::output::{Exit, Failure, Printer};
use crate::settings::value;

/// Pause after asking all replicas.
const PAUSE: Duration = Duration::from_millis(100);

/// A replica that asks for a retry within this time only waits for a leader.
const SOON: Duration = Duration::from_millis(500);

/// Runs the command, and prints the members.
pub async fn run(shared: &Shared, command: MemberCommand) -> Result<(), Failure> {
    let (change, done) = match command {
        MemberCommand::Ls => return list(shared).await,
        MemberCommand::Recover(args) => return recover::run(shared, args).await,
        MemberCommand::Add { member, spare: true } => return add_spare(shared, addresses(member)).await,
        MemberCommand::Add { member, spare: false } => {
            let done = format!(
                "replica {} is a learner; give it a vote with `bramah member promote {0}`",
                member.id
            );
            (MemberChange::Add(addresses(member)), done)
        }
        MemberCommand::Promote(MemberIds { ids }) => {
            (MemberChange::Promote(ids.clone()), says(&ids, "promoted to voter"))
        }
        MemberCommand::Demote(MemberIds { ids }) => {
            (MemberChange::Demote(ids.clone()), says(&ids, "demoted to learner"))
        }
        MemberCommand::Remove(MemberIds { ids }) => {
            let done = says(
                &ids,
                "removed permanently; disable whatever starts the process. The data folder is no longer needed",
            );
            (MemberChange::Remove(ids), done)
        }
        MemberCommand::Replace { old, new } => {
            let addresses = new.addresses.map(|member| (member.peers, member.clients));
            return replace(shared, old, new.id, addresses).await;
        }
        MemberCommand::SetAddress { member } => {
            let done = format!(
                "replica {} has the peer address {} and the client address {}",
                member.id, member.peers, member.clients
            );
            (MemberChange::SetAddress(addresses(member)), done)
        }
        MemberCommand::SuspendSpares { time } => {
            let done = if time.is_zero() {
                "spares replace dead voters again"
            } else {
                "spares are suspended; `bramah status` shows for how long"
            };
            (MemberChange::SuspendSpares(time), done.to_owned())
        }
        MemberCommand::Voters(MemberIds { ids }) => {
            (MemberChange::Voters(ids.clone()), says(&ids, "now voting; all other members are learners"))
        }
    };
    let members = change_at_any(shared, &change).await?;
    print(shared, done, &members)
}

async fn add_spare(shared: &Shared, new: MemberAddresses) -> Result<(), Failure> {
    let id = new.replica;
    let members = change_at_any(shared, &MemberChange::AddSpare(new)).await?;
    if !members.iter().any(|member| member.replica == id && (member.spare || member.voter)) {
        let failure = Failure::refused(format!(
            "replica {id} is a learner, but the answer does not show it as a spare"
        ));
        return Err(failure.with_next("upgrade all replicas, and repeat this command"));
    }
    print(
        shared,
        format!(
            "replica {id} is a spare: it replaces a voter that has been dead for `replace_after`, unless `bramah status` warns about it"
        ),
        &members,
    )
}

async fn replace(
    shared: &Shared,
    old: u64,
    new: u64,
    addresses: Option<(String, String)>,
) -> Result<(), Failure> {
    let members = change_at_any(shared, &MemberChange::Replace { old, new, addresses }).await?;
    let votes = members.iter().any(|member| member.replica == new && member.voter);
    let part = if votes { "votes" } else { "is a learner" };
    print(shared, format!("replica {new} {part} in place of {old}, which was removed"), &members)
}

fn print(shared: &Shared, done: String, members: &[Member]) -> Result<(), Failure> {
    Printer { json: shared.is_json() }.answer(done, json!({ "members": as_json(members) }))
}

fn addresses(member: value::MemberAddresses) -> MemberAddresses {
    MemberAddresses { replica: member.id, peer_address: member.peers, client_address: member.clients }
}

fn says(ids: &[u64], what: &str) -> String {
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    format!("{} {}: {what}", if ids.len() == 1 { "replica" } else { "replicas" }, ids.join(", "))
}

/// Asks the replicas in turn until one has passed the change on, which every replica that knows a leader can.
async fn change_at_any(shared: &Shared, change: &MemberChange) -> Result<Vec<Member>, Failure> {
    let until = Instant::now() + shared.timeout;
    let mut begun = false;
    let mut last = None;
    loop {
        let mut again = false;
        for address in &shared.addresses {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            let client = builder(shared, "").deadline(left);
            match client.change_members(address, change.clone()).await {
                Ok(members) => return Ok(members),
                Err(error) => {
                    begun |= error.may_have_been_done();
                    again |= waits_for_a_leader(&error);
                    let is_elsewhere = error.code() == Code::Unavailable;
                    last = Some(error);
                    if !is_elsewhere {
                        again = false;
                        break;
                    }
                }
            }
        }
        if !again || Instant::now() + PAUSE >= until {
            return Err(last.map_or_else(
                || Failure::usage("--addresses contains no replica"),
                |error| failed(error, begun),
            ));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Whether the replica only knew no leader, so that another attempt may succeed.
fn waits_for_a_leader(error: &Error) -> bool {
    matches!(error, Error::Unavailable { retry_after, .. } if !retry_after.is_zero() && *retry_after < SOON)
}

/// An earlier replica may have begun the change that a later one refused.
fn failed(error: Error, begun: bool) -> Failure {
    let failure = Failure::from(error);
    if begun { Failure { exit: Exit::Unknown, ..failure } } else { failure }
}

async fn list(shared: &Shared) -> Result<(), Failure> {
    let connect = status_builder(shared);
    let replies = status_of_all(&connect, &shared.addresses, false, shared.timeout).await;
    let statuses = replies.iter().filter_map(|(_, reply)| reply.as_ref().ok());
    let Some(newest) = statuses.clone().max_by_key(|status| status.applied_index) else {
        let first = replies.into_iter().find_map(|(_, reply)| reply.err());
        let message = format!("no replica answers at {}", shared.addresses.join(", "));
        let next = first.map(|error| error.to_string());
        return Err(Failure { exit: Exit::Unavailable, code: "unavailable".into(), message, next });
    };
    let leader = newest.leader.as_ref().map_or(0, |leader| leader.replica);
    let is_up = |member: &Member| statuses.clone().any(|status| status.replica == member.replica);
    let mut text = table::new(["replica", "role", "peers", "clients", "answers"]);
    for member in &newest.members {
        let role = match member.voter {
            _ if member.replica == leader => "leader",
            true => "voter",
            false if member.spare => "spare",
            false => "learner",
        };
        let row = [
            member.replica.to_string(),
            role.to_owned(),
            member.peer_address.clone(),
            member.client_address.clone(),
            if is_up(member) { "yes" } else { "no" }.to_owned(),
        ];
        text.add_row(row);
    }
    let members = json!({ "cell": newest.cell, "leader": leader, "members": as_json(&newest.members) });
    Printer { json: shared.is_json() }.answer(text.trim_fmt(), members)
}

fn as_json(members: &[Member]) -> Vec<Value> {
    let member = |member: &Member| {
        json!({
            "replica": member.replica,
            "voter": member.voter,
            "spare": member.spare,
            "peer_address": member.peer_address,
            "client_address": member.client_address,
        })
    };
    members.iter().map(member).collect()
}
