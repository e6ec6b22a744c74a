//! A follower has little memory. The cell must refuse puts that would not fit, under the next leader too, and accept
//! them again after one deletion (guarantee N-10).

use std::sync::atomic::Ordering;

use bramah_checkers::check::keyspace::{Request, Step};
use bramah_etcd::keyspace::{Error, KeyRange};
use bramah_etcd::{Code, Status};

use super::application::Application;
use super::keyspace::Connection;
use super::replica::MEMORY_TICK_MS;
use super::{StartMode, Storm};

const VALUE_BYTES: u64 = 16 << 10;
/// There is room for about this many values.
const VALUES: u64 = 6;
/// Time for a leader to hear of the limit and to compact.
const SETTLE_MS: u64 = 4_000;

impl Storm {
    /// Runs this trial in a healthy cell. It comes last, because the leader compacts revisions that the journal lacks.
    pub(super) fn fill_memory(&mut self) {
        self.replicas.iter().for_each(|replica| replica.has_free_memory.store(true, Ordering::Relaxed));
        // The leader must hear of that first, or it would freeze the capacity.
        self.run_for(8 * MEMORY_TICK_MS);
        let voters = self.leader_first();
        let [leader, small, _, ..] = voters[..] else { return };
        let Some(cell) = self.replicas[small].cell().filter(|_| self.has_newest_version()) else { return };
        let journal = std::mem::take(&mut self.journal);
        let data = cell.read(|state| state.memory_bytes() - state.keyspace().store().history_bytes());
        let capacity = cell.report_memory(3 * (data + VALUES * VALUE_BYTES), 0).capacity;
        let most = (capacity - data) / VALUE_BYTES;
        self.run_for(SETTLE_MS);
        self.run_keyspace_client("to stop at its capacity", None, |application| fill(application, most));
        self.kill(leader);
        self.start(leader, StartMode::Again);
        self.wait_for_recovery("at its capacity");
        self.run_for(SETTLE_MS);
        self.run_keyspace_client("to make room after a deletion", None, |application| async move {
            fill(application.clone(), most).await?;
            delete_and_put(application).await
        });
        self.sample_states();
        self.journal = journal;
    }
}

/// Returns whether there was room.
async fn put(connection: &mut Connection, key: String) -> Result<bool, Status> {
    let put = Step::Put { key: key.into(), value: Some(vec![0; VALUE_BYTES as usize].into()), lease: 0 };
    match connection.call(Request::of(put)).await {
        Err(status) if status == Error::NoSpace.into() => Ok(false),
        result => result.map(|_| true),
    }
}

async fn fill(application: Application, most: u64) -> Result<(), Status> {
    let mut connection = Connection::new(&application, 0);
    for number in 0..=most {
        if !put(&mut connection, format!("full/{}/{number}", application.incarnation)).await? {
            return Ok(());
        }
    }
    Err(Status::of(Code::Internal, "it accepted more than its smallest voter can hold"))
}

async fn delete_and_put(application: Application) -> Result<(), Status> {
    let mut connection = Connection::new(&application, 0);
    connection
        .call(Request::of(Step::Delete(KeyRange { start: "full/".into(), end: "full0".into() })))
        .await?;
    // These fill the room with history faster than the leader compacts it.
    for _ in 0..3 * VALUES {
        if !put(&mut connection, "full/again".to_owned()).await? {
            return Err(Status::of(
                Code::Internal,
                "it refused a put for which only the history had no room",
            ));
        }
    }
    Ok(())
}
