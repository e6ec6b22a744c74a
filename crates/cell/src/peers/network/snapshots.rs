//! Sending a snapshot, and finding out why a member can't take it.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use bramah_wire::v1::{SnapshotChunk, SnapshotOffsetRequest};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::raft::SnapshotResponse;
use openraft::type_config::alias::VoteOf;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::Peer;
use crate::consensus::TypeConfig;
use crate::peers::codec::SNAPSHOT_CHUNK_BYTES;
use crate::peers::link::Lane;
use crate::peers::messages::Body;
use crate::storage::disk::{self, Disk};
use crate::storage::snapshots::SnapshotFile;

/// How long a member that can't take a snapshot is left alone.
const REFUSED_PAUSE: Duration = Duration::from_millis(500);

/// A file that was found intact is not checked again before this, however often members refuse it.
const CHECK_PAUSE: Duration = Duration::from_secs(60);

impl Peer {
    pub(super) async fn send_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        file: SnapshotFile,
    ) -> Result<SnapshotResponse<TypeConfig>, Status> {
        if let Some(damage) = self.network.snapshots.damage() {
            return Err(Status::data_loss(damage));
        }
        let sent = self.offer(vote, file.clone()).await;
        // So says a member of any version that found something wrong with the file, or can't write it.
        if let Err(refusal) = &sent
            && refusal.code() == Code::Internal
        {
            if !planted::is(Bug::DamageUnnoticed) {
                self.check_for_damage(file, refusal).await;
            }
            sleep(REFUSED_PAUSE).await;
        }
        sent
    }

    /// What is wrong may be the file here: each further try would then end like this one.
    async fn check_for_damage(&mut self, file: SnapshotFile, refusal: &Status) {
        if self.checked.is_some_and(|(it, at)| it == file.checksum() && at.elapsed() < CHECK_PAUSE) {
            return;
        }
        self.checked = Some((file.checksum(), Instant::now()));
        let member = self.target;
        let snapshots = self.network.snapshots.clone();
        let path = file.path().display().to_string();
        let looked =
            disk::run(&self.network.links.local.world.disk, move || Ok(snapshots.look_for_damage(&file)))
                .await;
        match looked {
            Ok(Some(damage)) => {
                tracing::error!(member, damage, "cannot send a snapshot; check this replica's disk");
            }
            _ => {
                tracing::warn!(member, path, %refusal, "a member cannot receive a snapshot that is intact here")
            }
        }
    }

    async fn offer(
        &mut self,
        vote: VoteOf<TypeConfig>,
        file: SnapshotFile,
    ) -> Result<SnapshotResponse<TypeConfig>, Status> {
        let cell_id = self.network.cell_id;
        let to = self.target;
        let mut client = self.network.client(to, Lane::Data).await?;
        let vote = vote.to_body();
        let meta = file.meta().to_body();
        let length = file.length();
        let checksum = file.checksum();
        let mut question =
            tonic::Request::new(SnapshotOffsetRequest { cell_id, meta: meta.clone(), length, checksum, to });
        question.set_timeout(Duration::from_secs(10));
        let offset = client.snapshot_offset(question).await?.into_inner().offset;
        let link = self.network.links.to(to)?;
        tracing::info!(member = to, bytes = length, offset, "sending a snapshot");
        let first = SnapshotChunk { cell_id, vote, meta, offset, length, checksum, data: Bytes::new(), to };
        let chunks = chunks(Arc::clone(&self.network.links.local.world.disk), file, first)
            .inspect(move |chunk| link.record_snapshot_offset(chunk.checksum, chunk.offset));
        let reply = client.snapshot(chunks).await?.into_inner();
        Ok(SnapshotResponse { vote: Body::from_body(&reply.body)? })
    }
}

/// The file from the offset of `first` to its end. That chunk is sent even if it is empty: only it carries the vote.
fn chunks(
    disk: Arc<dyn Disk>,
    file: SnapshotFile,
    first: SnapshotChunk,
) -> impl Stream<Item = SnapshotChunk> {
    futures_util::stream::unfold(first, move |chunk| {
        let disk = Arc::clone(&disk);
        let file = file.clone();
        async move {
            let path = file.path().to_owned();
            let offset = chunk.offset;
            let data = disk::run(&disk, move || file.read_at(offset, SNAPSHOT_CHUNK_BYTES)).await;
            let data = data
                .inspect_err(
                    |error| tracing::error!(%error, offset, path = %path.display(), "cannot read a snapshot"),
                )
                .ok()?;
            if data.is_empty() && chunk.vote.is_empty() {
                return None;
            }
            let offset = offset + data.len() as u64;
            let next = SnapshotChunk { offset, vote: Bytes::new(), meta: Bytes::new(), ..chunk.clone() };
            Some((SnapshotChunk { data: Bytes::from(data), ..chunk }, next))
        }
    })
}
