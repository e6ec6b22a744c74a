//! Finds what a denied call lacked. Its error cannot say so, because clients compare etcd's text.

use bramah_etcd::framing::decode;
use bramah_etcd::{Method, pb};
use bramah_machine::Right;
use bramah_machine::keyspace::{KeyRange, Step};
use bramah_server_front::denial::Denial;
use bytes::Bytes;

use crate::messages::translate;
use crate::service::Handler;

impl Handler {
    /// Notes that a call with this request was denied.
    pub(super) fn note_denied(&self, method: Method, request: Bytes) {
        let needs = self.needs_of(method, request).unwrap_or_default();
        let lacked = self.cell().read(|state| {
            let access = self.caller.access(state);
            needs.into_iter().find(|(right, range)| match (&access, right) {
                (Ok(access), Right::Read) => access.permit_read(range).is_err(),
                (Ok(access), Right::Write) => access.permit_write(range).is_err(),
                (Ok(access), Right::ChangeAcl) => access.permit_administration().is_err(),
                (Err(_), _) => true,
            })
        });
        // The call may also have used a lease with the keys of others, or needed a right in the tree.
        if let Some((right, range)) = lacked {
            self.note(&Denial::of_etcd_keys(&range, right));
        }
    }

    fn needs_of(&self, method: Method, request: Bytes) -> Option<Vec<(Right, KeyRange)>> {
        let all_keys = || KeyRange::prefix(Bytes::new());
        let candidates = |name: Bytes| KeyRange::prefix([&name[..], b"/"].concat().into());
        Some(match method {
            Method::Range | Method::RangeStream => {
                vec![(Right::Read, translate::query(decode(request).ok()?).ok()?.range)]
            }
            Method::Put => Vec::from_iter(need_of(&translate::put(decode(request).ok()?).ok()?)),
            Method::DeleteRange => Vec::from_iter(need_of(&translate::delete(decode(request).ok()?).ok()?)),
            Method::Txn => {
                let txn = translate::txn(decode(request).ok()?, self.etcd.options.max_txn_ops).ok()?;
                let compared =
                    txn.0.iter().flat_map(|it| &it.compares).map(|it| (Right::Read, it.range.clone()));
                txn.steps().filter_map(need_of).chain(compared).collect()
            }
            Method::Lock => vec![(Right::Write, candidates(decode::<pb::LockRequest>(request).ok()?.name))],
            Method::Campaign => {
                vec![(Right::Write, candidates(decode::<pb::CampaignRequest>(request).ok()?.name))]
            }
            Method::Leader | Method::Observe => {
                vec![(Right::Read, candidates(decode::<pb::LeaderRequest>(request).ok()?.name))]
            }
            Method::Unlock => {
                vec![(Right::Write, KeyRange::key(decode::<pb::UnlockRequest>(request).ok()?.key))]
            }
            Method::Proclaim | Method::Resign => {
                vec![(Right::Write, KeyRange::key(decode::<pb::ProclaimRequest>(request).ok()?.leader?.key))]
            }
            // These name no key, and no wider grant is the right answer to them.
            Method::LeaseGrant | Method::LeaseRevoke | Method::LeaseTimeToLive | Method::LeaseLeases => {
                Vec::new()
            }
            _ => vec![(Right::ChangeAcl, all_keys())],
        })
    }
}

fn need_of(step: &Step) -> Option<(Right, KeyRange)> {
    match step {
        Step::Read(query) => Some((Right::Read, query.range.clone())),
        Step::Put(put) => Some((Right::Write, KeyRange::key(put.key.clone()))),
        Step::Delete(delete) => Some((Right::Write, delete.range.clone())),
        Step::Nested(_) => None,
    }
}
