//! `bramah member recover`: starts a new cell from the data of one replica, when most replicas are lost
//! permanently.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use bramah_client::{Code, Error, ReplicaStatus};
use bramah_server::recovery::{self, RecoveryError, Succession, SurvivingData, Survivor};
use serde_json::json;

use crate::cli::{RecoverArgs, Shared};
use crate::command::helpers::connect::{status_builder, status_of_all};
use crate::numbers::with_separators;
use crate::output::{Failure, Printer};

/// How long the other members have to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// Shows the data of the replica, asks for confirmation, and creates the new cell.
pub async fn run(shared: &Shared, args: RecoverArgs) -> Result<(), Failure> {
    if let Some(done) = recovery::finish(&args.data).await? {
        return tell(shared, &done, "");
    }
    let survivor = Survivor::open_of_cell(&args.data, args.cell).await?;
    let remains = survivor.remains();
    let living = living(shared, remains).await?;
    check_lost(remains, &living)?;
    if let Some(damage) = survivor.damage() {
        eprintln!(
            "warning: {damage}. If other replicas still have data, start them all instead: they repair each other"
        );
    }
    if !args.yes {
        if shared.is_json() {
            return Err(Failure::usage("--json does not ask for confirmation: add --yes"));
        }
        Printer { json: false }.answer(describe(remains, &living, &args.data), json!(null))?;
        confirm(&remains.owner.cell)?;
    }
    let done = survivor.begin_new_cell_with_lock_delay(args.lock_delay).await?;
    tell(shared, &done, &crate::command::operate::backup::lock_delay_note(args.lock_delay))
}

/// The members of the same cell that answer.
async fn living(shared: &Shared, remains: &SurvivingData) -> Result<Vec<ReplicaStatus>, Failure> {
    let others = remains.members.iter().filter(|(id, ..)| *id != remains.owner.replica);
    let addresses: Vec<String> = others.map(|(_, member, _)| member.client_address.clone()).collect();
    let replies = status_of_all(&status_builder(shared), &addresses, false, ANSWER_LIMIT).await;
    let ours = |status: &ReplicaStatus| {
        status.cell_id == remains.owner.cell_id && status.replica != remains.owner.replica
    };
    check_understood(replies.iter().filter_map(|(_, reply)| reply.as_ref().err()))?;
    Ok(replies.into_iter().filter_map(|(_, reply)| reply.ok()).filter(ours).collect())
}

/// A replica that is there, but speaks TLS otherwise than this command, must not count as lost.
fn check_understood<'a>(mut errors: impl Iterator<Item = &'a Error>) -> Result<(), Failure> {
    match errors.find(|error| error.code() == Code::Unauthenticated) {
        Some(error) => Err(Failure::refused(format!("a member answers, and may have newer data: {error}"))
            .with_next("pass the flags that `bramah status` needs to reach it, such as --ca-file")),
        None => Ok(()),
    }
}

/// Refuses to lose more than necessary.
fn check_lost(remains: &SurvivingData, living: &[ReplicaStatus]) -> Result<(), Failure> {
    let voters: Vec<u64> = remains.members.iter().filter(|(.., votes)| *votes).map(|(id, ..)| *id).collect();
    let here =
        |id: &&u64| **id == remains.owner.replica || living.iter().any(|status| status.replica == **id);
    let left = voters.iter().filter(here).count();
    if left * 2 > voters.len() {
        let message = format!(
            "with this replica, {left} of the {} voters are available, which is a majority: nothing is lost",
            voters.len()
        );
        return Err(Failure::refused(message).with_next("start this replica again in the usual way"));
    }
    let newest = |status: &ReplicaStatus| status.last_log_index.max(status.committed_index);
    match living.iter().find(|status| newest(status) > remains.last_index) {
        Some(status) => {
            let message = format!(
                "replica {} has log entries up to {}, this one only up to {}",
                status.replica,
                newest(status),
                remains.last_index
            );
            Err(Failure::refused(message).with_next("stop that replica and run this command on its data folder; recover from the replica whose newest entry has the higher term"))
        }
        None => Ok(()),
    }
}

fn describe(remains: &SurvivingData, living: &[ReplicaStatus], data: &Path) -> String {
    let SurvivingData { owner, last_index, committed_index, .. } = remains;
    let others = remains.members.iter().filter(|(id, ..)| *id != owner.replica);
    let others: Vec<String> = others
        .map(|(id, member, votes)| {
            let part = if *votes { "voter" } else { "learner" };
            let answers = living.iter().any(|status| status.replica == *id);
            let answers = if answers { "answers" } else { "does not answer" };
            format!("  replica {id}     {part}, {answers} at {}\n", member.client_address)
        })
        .collect();
    let incomplete = if remains.incomplete {
        "\nThis replica had lost its data and was being repaired: much more than the newest entries may be missing.\n"
    } else {
        ""
    };
    format!(
        "Replica {} of the cell {}, with the data in {}:\n  newest entry  {} of term {}; entries up to {} are \
         known to be committed\n  state         {} nodes at revision {}\nThe other members:\n{}{incomplete}\n\
         Everything that the cell acknowledged after entry {last_index} will be lost: this replica cannot know \
         whether there was any. If another replica still has its data, look there first. Recover from the one whose \
         newest entry has the highest term and, among these, the highest index.\n\nReplica {} becomes a new \
         cell. All sessions end, and with them locks, ephemeral nodes and registered instances. The other \
         replicas cannot join the new cell with their old data: make sure that none of them is started \
         again.\n",
        owner.replica,
        owner.cell,
        data.display(),
        with_separators(*last_index),
        remains.last_term,
        with_separators(*committed_index),
        with_separators(remains.nodes),
        with_separators(remains.revision),
        others.concat(),
        owner.replica,
    )
}

fn confirm(cell: &str) -> Result<(), Failure> {
    let mut stdout = std::io::stdout();
    // If the question cannot be printed, nobody answers it.
    let _ = write!(stdout, "Type the name of the cell, {cell}, to continue: ").and_then(|()| stdout.flush());
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer);
    if read.is_ok() && answer.trim() == cell {
        return Ok(());
    }
    Err(Failure::refused("nothing was changed: the answer was not the name of the cell"))
}

fn tell(shared: &Shared, done: &Succession, note: &str) -> Result<(), Failure> {
    let Succession { owner, before } = done;
    let text = format!(
        "replica {} is now a cell of its own: start it in the usual way, then add others with `bramah member \
         add`{note}\nits previous data is in {}; remove that folder once all is well",
        owner.replica,
        before.display()
    );
    let value = json!({
        "cell": owner.cell,
        "cell_id": format!("{:016x}", owner.cell_id),
        "replica": owner.replica,
        "before": before,
    });
    Printer { json: shared.is_json() }.answer(text, value)
}

impl From<RecoveryError> for Failure {
    fn from(error: RecoveryError) -> Self {
        Failure::refused(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_speaks_tls_is_not_lost() {
        let message = || "10.0.0.2:7501: this port speaks TLS only".to_owned();
        let retry_after = Duration::ZERO;
        let silent = Error::Unavailable { message: message(), may_have_been_done: false, retry_after };
        assert!(check_understood([&silent].into_iter()).is_ok());
        let secure = Error::Unauthenticated { message: message() };
        let refused = check_understood([&silent, &secure].into_iter()).expect_err("it is there");
        assert!(refused.message.contains("10.0.0.2") && refused.next.is_some(), "{}", refused.message);
    }
}
