//! Writes a copy of the state to a snapshot file while new entries are applied (guarantee G-5).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::RaftSnapshotBuilder;
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use tokio::sync::oneshot;

use super::snapshot_codec;
use super::state_machine::{AppliedState, StateMachine};
use crate::consensus::TypeConfig;
use crate::storage::disk::{self, Disk};
use crate::storage::pacing::Paced;
use crate::storage::snapshots::{SnapshotFile, SnapshotStore};

/// How long a snapshot that found no space waits before it is tried again.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(5);

/// Work on a copy of the state pauses only while it is this many times as fast as the log. The copy keeps everything
/// that is overwritten meanwhile in memory, which this limits to a small part of the state.
const LEAD_OVER_LOG: u64 = 6;

/// Runs long work on a copy of the state on another thread. The work gets the condition for a [`Paced`] writer, which
/// also ends it once this future is dropped.
pub(crate) async fn run_paced<R: Send + 'static>(
    machine: &Arc<StateMachine>,
    disk: &Arc<dyn Disk>,
    work: impl FnOnce(&dyn Fn(u64) -> io::Result<bool>) -> io::Result<R> + Send + 'static,
) -> io::Result<R> {
    let _scanning = machine.scans.begin();
    let machine = Arc::clone(machine);
    let before = machine.pressure.applied_bytes();
    let blocks = disk.blocks();
    let (caller, _waiting) = oneshot::channel::<()>();
    let may_pause = move |done: u64| match caller.is_closed() {
        true => Err(io::Error::other("the work was cancelled")),
        false => Ok(blocks && done / LEAD_OVER_LOG > machine.pressure.applied_bytes() - before),
    };
    disk::run(disk, move || work(&may_pause)).await
}

pub(crate) struct SnapshotBuilder {
    /// The state for the first attempt.
    view: Option<AppliedState>,
    machine: Arc<StateMachine>,
    disk: Arc<dyn Disk>,
    snapshots: SnapshotStore,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotFile>, io::Error> {
        let throttled_before = self.machine.pressure.throttled_in_total();
        let file = loop {
            let view = self.take_view().await;
            match self.write(view).await {
                // openraft would stop at an error. Until there is space, the log goes on without a snapshot.
                Err(error) if disk::is_no_space(&error) => {
                    self.snapshots.note_no_room();
                    tracing::warn!(%error, "no space for a snapshot; trying again in {NO_SPACE_PAUSE:?}");
                    tokio::time::sleep(NO_SPACE_PAUSE).await;
                }
                // The scrub restores a folder that was deleted.
                Err(error) if disk::is_exhausted(&error) || error.kind() == io::ErrorKind::NotFound => {
                    tracing::warn!(%error, "cannot create a snapshot; trying again in {NO_SPACE_PAUSE:?}");
                    tokio::time::sleep(NO_SPACE_PAUSE).await;
                }
                written => break written?,
            }
        };
        self.machine.set_snapshot_bytes(file.length());
        let took = self.machine.pressure.throttled_in_total() - throttled_before;
        if !took.is_zero() {
            tracing::warn!(
                ?took,
                "a snapshot throttled writes, because this replica is near its memory limit"
            );
        }
        Ok(SnapshotOf::<TypeConfig, SnapshotFile> { meta: file.meta().clone(), snapshot: file })
    }
}

impl SnapshotBuilder {
    /// A builder for one snapshot of the present state.
    pub(super) fn new(machine: Arc<StateMachine>, disk: Arc<dyn Disk>, snapshots: SnapshotStore) -> Self {
        Self { view: Some(machine.view()), machine, disk, snapshots }
    }

    /// Each attempt has a new view, because an old one would keep overwritten values for as long as the disk is full. A
    /// shrunk state is skipped, because it differs from what the log made.
    async fn take_view(&mut self) -> AppliedState {
        loop {
            if let Some(view) =
                self.view.take().or_else(|| Some(self.machine.view()).filter(|view| !view.is_shrunk))
            {
                return view;
            }
            tokio::time::sleep(NO_SPACE_PAUSE).await;
        }
    }

    async fn write(&self, view: AppliedState) -> io::Result<SnapshotFile> {
        let snapshots = self.snapshots.clone();
        let mut pace = self.machine.pressure.begin_snapshot();
        let meta =
            SnapshotMetaOf::<TypeConfig> { last_log_id: view.last, last_membership: view.membership.clone() };
        run_paced(&self.machine, &self.disk, move |may_pause| {
            let may_pause =
                move |written| may_pause(written).map(|is_ahead| pace.advance_to(written) && is_ahead);
            // The view and the pace are dropped before the last sync.
            snapshots.write(meta, move |body| snapshot_codec::write(&view, &mut Paced::new(body, may_pause)))
        })
        .await
    }
}
