//! Ties a data folder to one life of its replica (guarantee G-21).
//!
//! A folder's id is the index of the entry that admitted it, and 0 for a founder. A later folder thus has a greater id, and a member
//! that has missed an admission refuses nobody by mistake. The leader records the id before it gives a replica a vote
//! (`reconfigure/new_voters.rs`), and each member reads the record from its log (`peers/known_folders.rs`). Each connection between
//! members begins with a probe, in which both sides say which folder they know of the other. An earlier folder gets no further.

use std::sync::Arc;

use bramah_machine::State;
use bramah_machine::internal::{EMBARGO_VERSION, NoteMembers, roster};
use bramah_wire::v1::ReadmitReply;

use crate::clock::retries::{Backoff, Reminder};
use crate::policy::View;
use crate::replica::Replica;
use crate::storage::disk;

/// Has the leader record the folders of the voters that lack a record: the founders, and those that got their vote from or
/// with a release before 0.1.3.
pub(super) fn record_missing_folders(replica: &Replica, view: &View) {
    let known = replica.machine.read(roster);
    let of_others =
        view.voters().filter(|peer| peer.matched.is_some()).map(|peer| (peer.id, peer.condition.folder));
    let all = of_others.chain([(view.id, replica.folder.id())]);
    let news = Vec::from_iter(all.filter(|(member, id)| known.folders.get(member) < Some(id)));
    if !news.is_empty() && replica.machine.read(State::version) >= EMBARGO_VERSION {
        replica.note(&NoteMembers::Folders(news));
    }
}

/// Stores the id that the leader has given the folder, and counts a repair if the folder takes the place of a lost one.
pub(super) async fn begin_life(replica: &Arc<Replica>, reply: ReadmitReply) {
    // A repair that has led here has counted itself.
    let is_repair = reply.had_folder && replica.folder.id() == 0 && replica.repairs.lock().count == 0;
    let mut backoff = Backoff::default();
    let mut reminder = Reminder::default();
    loop {
        let owner = Arc::clone(replica);
        let store = move || {
            owner.folder.set_id(reply.folder).map_err(std::io::Error::other)?;
            if is_repair {
                let path = owner.config.data.display();
                owner.count_repair(format!("{path} was empty, as if its volume were lost or not mounted; the replica has copied its data from the others"));
            }
            Ok(())
        };
        match disk::run(&replica.world.disk, store).await {
            Ok(()) => return,
            Err(error) if reminder.is_due() => {
                tracing::error!(%error, "this replica cannot join its cell until it can write to its data folder")
            }
            Err(_) => {}
        }
        backoff.wait().await;
    }
}

/// Ends the replica once a member has shown that its folder is an earlier one.
pub(crate) async fn end_if_superseded(replica: Arc<Replica>) {
    let _ = replica.network.links.local.is_superseded.subscribe().wait_for(|is_so| *is_so).await;
    let path = replica.config.data.display();
    let finding = format!("{path} is an earlier folder of this replica, which has run on another one since");
    replica.end_as_outdated(
        finding,
        "Start the replica again: it then catches up from the others before it votes",
    );
}
