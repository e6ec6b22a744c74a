//! Answers a replica that cannot start from its own data: which entries this one knows of, their contents, and its snapshot.

use std::io;
use std::sync::Arc;

use bramah_machine::State;
use bramah_wire::v1::PeerMessage;
use bramah_wire::v1::peer_repair_server::{PeerRepair, PeerRepairServer};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tonic::{Request, Response, Status};

use crate::peers::codec::{MAX_MESSAGE_BYTES, SNAPSHOT_CHUNK_BYTES, decode, encode, internal};
use crate::replica::Replica;
use crate::storage::disk::{self, Disk};
use crate::storage::log::{Entry, Run, Salvage, Span};
use crate::storage::snapshots::{Meta, SnapshotStore};

/// The order of the variants is part of the protocol.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Question {
    /// Answered by [`Holdings`].
    Holdings,
    /// Answered by the first entries of the span, which may be none.
    Entries(Span),
    /// Answered by the next bytes of the snapshot with this checksum.
    Snapshot { checksum: u32, offset: u64 },
    /// Has a snapshot written, unless the newest one reaches this index. The answer is empty.
    WriteSnapshot(u64),
}

/// What a replica has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Holdings {
    pub(super) runs: Vec<Run>,
    pub(super) snapshot: Option<Offer>,
    /// If the replica runs: the index of the next entry to apply, and the size of its state.
    pub(super) state: Option<(u64, u64)>,
}

/// A snapshot that is not known to be damaged.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Offer {
    pub(super) meta: Meta,
    pub(super) length: u64,
    pub(super) checksum: u32,
}

impl Offer {
    pub(super) fn index(&self) -> Option<u64> {
        self.meta.last_log_id.map(|last| last.index)
    }
}

#[derive(Clone)]
pub(super) enum Holder {
    Running(Arc<Replica>),
    Damaged(Arc<Salvage>),
}

#[derive(Clone)]
pub(crate) struct Source {
    pub(super) cell_id: u64,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) holder: Holder,
    pub(super) snapshots: SnapshotStore,
}

impl Source {
    pub(crate) fn of_running(replica: &Arc<Replica>) -> Source {
        Source {
            cell_id: replica.network.cell_id,
            disk: Arc::clone(&replica.world.disk),
            holder: Holder::Running(Arc::clone(replica)),
            snapshots: replica.network.snapshots.clone(),
        }
    }

    pub(crate) fn into_service(self) -> PeerRepairServer<Source> {
        PeerRepairServer::new(self).max_encoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub(super) fn holdings(&self) -> Holdings {
        let newest = self.snapshots.newest();
        let (mut runs, state) = match &self.holder {
            Holder::Damaged(salvage) => (salvage.runs(), None),
            Holder::Running(it) => {
                (vec![it.log.run()], Some((it.machine.next_index(), it.machine.read(State::memory_bytes))))
            }
        };
        runs.extend(newest.as_ref().and_then(|file| Some(vec![Span::of(file.meta().last_log_id?)])));
        let intact = newest.filter(|_| self.snapshots.damage().is_none());
        let snapshot =
            intact.map(|it| Offer { meta: it.meta().clone(), length: it.length(), checksum: it.checksum() });
        Holdings { runs, snapshot, state }
    }

    pub(super) async fn entries(&self, span: Span) -> io::Result<Vec<Entry>> {
        let log = match self.holder.clone() {
            Holder::Damaged(salvage) => return disk::run(&self.disk, move || salvage.entries(span)).await,
            Holder::Running(replica) => replica.log.clone(),
        };
        let mut entries = match log.own_entries(span.first, span.last.saturating_add(1)).await {
            Ok(entries) => entries,
            // A later one may be damaged here.
            Err(_) => log.own_entries(span.first, span.first.saturating_add(1)).await?,
        };
        entries.truncate(leading(&entries, span));
        Ok(entries)
    }

    async fn answer(&self, question: Question) -> io::Result<Bytes> {
        match question {
            Question::Holdings => encode(&self.holdings()),
            Question::Entries(span) => encode(&self.entries(span).await?),
            Question::Snapshot { checksum, offset } => {
                let file = self.snapshots.newest().filter(|file| file.checksum() == checksum);
                let file = file.ok_or_else(|| io::Error::other("the snapshot has been replaced"))?;
                let read = disk::run(&self.disk, move || file.read_at(offset, SNAPSHOT_CHUNK_BYTES)).await?;
                encode(&Bytes::from(read))
            }
            Question::WriteSnapshot(index) => {
                if let Holder::Running(replica) = &self.holder
                    && self.holdings().snapshot.and_then(|offer| offer.index()) < Some(index)
                {
                    replica.raft.trigger().snapshot().await.map_err(io::Error::other)?;
                }
                encode(&())
            }
        }
    }
}

/// How many of these entries are the first ones of the span.
pub(super) fn leading(entries: &[Entry], span: Span) -> usize {
    let ids = (span.first..=span.last).map(|index| span.id_at(index));
    entries.iter().zip(ids).take_while(|(entry, id)| Some(entry.log_id) == *id).count()
}

#[tonic::async_trait]
impl PeerRepair for Source {
    async fn ask(&self, request: Request<PeerMessage>) -> Result<Response<PeerMessage>, Status> {
        let PeerMessage { cell_id, body, .. } = request.into_inner();
        if cell_id != self.cell_id {
            return Err(Status::failed_precondition("this replica belongs to another cell"));
        }
        let body = self.answer(decode(&body)?).await.map_err(internal)?;
        Ok(Response::new(PeerMessage { cell_id, body, ..PeerMessage::default() }))
    }
}

#[cfg(test)]
mod fuzz {
    use super::*;
    use crate::storage::log::trace;

    #[test]
    fn questions_and_answers() {
        bramah_fuzz::fuzz!("repair", |bytes| {
            let _ = (decode::<Question>(bytes), decode::<Vec<Entry>>(bytes));
            let Ok(Holdings { runs, .. }) = decode(bytes) else { return };
            for span in runs.iter().flatten() {
                assert!(trace(span.last_id(), &runs).is_sorted_by(|before, after| before.last < after.first));
            }
        });
    }
}
