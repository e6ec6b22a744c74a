//! Decodes arbitrary bytes as the bodies of messages between replicas.

use std::fmt::Debug;

use bramah_fuzz::{fuzz, within_bytes};
use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::consensus::TypeConfig;
use crate::error::ProposeError;
use crate::membership::{Change, ChangeError};
use crate::peers::codec::{decode, encode};
use crate::peers::{Body, HeartbeatAnswer};

/// serde reserves up to 1 MiB for the items that a list claims, and a list of entries may hold lists of
/// members.
const LISTS_BYTES: usize = 4 << 20;

/// The first byte says which type the rest is decoded as.
#[test]
fn bodies() {
    fuzz!("peers", |bytes| {
        let Some((kind, body)) = bytes.split_first() else { return };
        match kind % 12 {
            0 => check_body::<AppendEntriesRequest<TypeConfig>>(body),
            1 => check_body::<HeartbeatAnswer>(body),
            2 => check_body::<VoteRequest<TypeConfig>>(body),
            3 => check_body::<VoteResponse<TypeConfig>>(body),
            4 => check_body::<TransferLeaderRequest<TypeConfig>>(body),
            5 => check_body::<SnapshotMetaOf<TypeConfig>>(body),
            6 => check_body::<VoteOf<TypeConfig>>(body),
            7 => check::<Change>(body),
            8 => check::<ChangeError>(body),
            9 => check::<ProposeError>(body),
            10 => check_body::<AppendResult<TypeConfig>>(body),
            _ => check_body::<TransferLeaderResponse<TypeConfig>>(body),
        }
    });
}

/// The same as [`check`], for the messages of consensus.
fn check_body<T: Body + Debug>(body: &[u8]) {
    let body = Bytes::copy_from_slice(body);
    let Ok(value) = within_bytes(LISTS_BYTES + 256 * body.len(), || T::from_body(&body)) else { return };
    let sent = value.to_body();
    let again = T::from_body(&sent).expect("what was encoded can be decoded");
    assert_eq!(again.to_body(), sent);
    assert_eq!(format!("{again:?}"), format!("{value:?}"));
}

/// Checks that the body is refused, or that the decoded value stays the same when it is sent on.
fn check<T: Serialize + DeserializeOwned + Debug>(body: &[u8]) {
    let decoded = within_bytes(LISTS_BYTES + 256 * body.len(), || decode::<T>(body));
    let Ok(value) = decoded else { return };
    let sent = encode(&value).expect("what was decoded can be encoded");
    let again: T = decode(&sent).expect("what was encoded can be decoded");
    assert_eq!(encode(&again).expect("it was encoded before"), sent);
    // The program's log may contain it.
    assert_eq!(format!("{again:?}"), format!("{value:?}"));
}
