//! `Maintenance.Snapshot`: the keyspace as a file that etcd can restore.

use std::sync::Arc;

use bramah_etcd::{Code, Status};

use super::caller::Caller;
use super::exchange::Answer;
use super::service::Etcd;

impl Etcd {
    pub(super) async fn snapshot(self: &Arc<Self>, caller: &Caller) -> Result<Answer, Status> {
        self.administered(caller).await?;
        Err(Status::of(Code::Unimplemented, "this replica cannot write etcd's snapshot file"))
    }
}
