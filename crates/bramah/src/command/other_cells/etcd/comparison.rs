//! Checks after an import that the cell has what etcd has.

use std::time::Duration;

use bramah_etcd::methods::HASH_KV;
use bramah_etcd::{Status, pb};

use super::source;
use crate::cli::{ImportArgs, Shared};
use crate::command::helpers::etcd_connection::{Connection, is_denied};
use crate::output::Failure;

/// How much longer than other calls it may take to hash a whole history.
const HASHING_LIMIT: Duration = Duration::from_secs(120);

/// What both sides say after an import. Each error says why that is unknown.
pub(super) struct Comparison {
    /// `HashKV` of the cell at the imported revision.
    pub(super) hash: Result<u32, String>,
    /// That of etcd, if it covers the same history.
    pub(super) etcd_hash: Result<u32, String>,
    /// The revision that etcd has now; `None` for a file.
    pub(super) etcd_revision: Option<Result<i64, String>>,
}

impl Comparison {
    pub(super) async fn make(
        shared: &Shared,
        args: &ImportArgs,
        revision: i64,
        incomparable: Option<&str>,
    ) -> Comparison {
        let of_cell = hash_of_cell(shared, args, revision).await.map_err(|failure| failure.message);
        let hash = of_cell.as_ref().map(|response| response.hash).map_err(String::clone);
        let Some(url) = &args.from else {
            let etcd_hash = Err("a snapshot file does not record etcd's HashKV".to_owned());
            return Comparison { hash, etcd_hash, etcd_revision: None };
        };
        // The first connection and its token may have ended during a long import.
        let reached = async {
            let etcd = source::connect(shared, &args.access, url).await?;
            source::revision(&etcd).await.map(|now| (etcd, now))
        };
        let (etcd, now) = match reached.await {
            Ok(reached) => reached,
            Err(Failure { message, .. }) => {
                return Comparison {
                    hash,
                    etcd_hash: Err(message.clone()),
                    etcd_revision: Some(Err(message)),
                };
            }
        };
        let etcd_hash = match (hash_of(&etcd, revision).await, of_cell) {
            _ if incomparable.is_some() => Err(incomparable.unwrap_or_default().to_owned()),
            (Err(status), _) => Err(etcd.failure(&status).message),
            (Ok(theirs), Ok(ours)) if theirs.compact_revision.max(0) != ours.compact_revision.max(0) => {
                Err("one side has been compacted since".to_owned())
            }
            (Ok(theirs), _) => Ok(theirs.hash),
        };
        Comparison { hash, etcd_hash, etcd_revision: Some(Ok(now)) }
    }

    /// Whether the hashes are equal, if both are known.
    pub(super) fn is_equal(&self) -> Option<bool> {
        Some(self.hash.as_ref().ok()? == self.etcd_hash.as_ref().ok()?)
    }
}

async fn hash_of_cell(
    shared: &Shared,
    args: &ImportArgs,
    revision: i64,
) -> Result<pb::HashResponse, Failure> {
    let mut cell = Connection::to_cell(shared).await?;
    let mut hash = hash_of(&cell, revision).await;
    if hash.as_ref().is_err_and(is_denied) {
        // The users of etcd are now those of the cell.
        cell = cell.signed_in(&source::user(&args.access)).await?;
        hash = hash_of(&cell, revision).await;
    }
    hash.map_err(|status| match is_denied(&status) {
        true => Failure::refused("Auth is enabled now, and only root may read the cell's hash"),
        false => cell.failure(&status),
    })
}

async fn hash_of(server: &Connection, revision: i64) -> Result<pb::HashResponse, Status> {
    let patient = server.with_limit(server.limit + HASHING_LIMIT);
    patient.call(HASH_KV, &pb::HashKvRequest { revision }).await
}
