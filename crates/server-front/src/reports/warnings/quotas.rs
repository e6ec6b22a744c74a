//! Notices of quotas that are nearly used up. They depend on the caller, because the name of a prefix may be hidden from it.

use bramah_etcd::escape;
use bramah_machine::internal::access::Store;
use bramah_machine::internal::consul::Rights;
use bramah_machine::internal::quotas;
use bramah_machine::keyspace::KeyRange;
use bramah_machine::{Path, Principal, Quota, Right, State, Usage};
use bramah_wire::v1::Warning;
use bytes::Bytes;

use super::about;
use super::room::QUOTA;

/// How many quotas get a notice of their own.
const MAX_NAMED: usize = 20;

fn is_near(used: u64, limit: Option<u64>) -> bool {
    limit.is_some_and(|limit| used >= limit - limit / 10)
}

/// The quotas of which 90 % or more is used.
pub(crate) fn nearly_full(state: &State) -> impl Iterator<Item = (Store, &[u8], Quota, Usage)> {
    let all = Store::ALL
        .into_iter()
        .flat_map(|store| quotas(state, store).map(move |(name, quota, used)| (store, name, quota, used)));
    all.filter(|(_, _, quota, used)| is_near(used.nodes, quota.nodes) || is_near(used.bytes, quota.bytes))
}

pub fn notices(state: &State, caller: &Principal) -> Vec<Warning> {
    let mut notices = Vec::new();
    let mut unnamed = 0;
    for (store, name, quota, used) in nearly_full(state) {
        if notices.len() == MAX_NAMED || !may_read(state, caller, store, name) {
            unnamed += 1;
            continue;
        }
        let subject = match store {
            Store::Tree => format!("the directory {}", String::from_utf8_lossy(name)),
            Store::Etcd => format!("etcd's keys {}*", escape::key(name)),
            Store::Consul => format!("Consul's keys {}*", escape::key(name)),
        };
        let is_full =
            quota.nodes.is_some_and(|it| used.nodes >= it) || quota.bytes.is_some_and(|it| used.bytes >= it);
        let how = if is_full { "full" } else { "nearly full" };
        notices.push(format!(
            "the quota of {subject} is {how}: delete data there, or raise it with `bramah quota set`"
        ));
    }
    let further = if notices.is_empty() { "" } else { " further" };
    let rest = "`bramah quota ls` shows those that you may read";
    notices.extend(match unnamed {
        0 => None,
        1 => Some(format!("1{further} quota is full or nearly so: {rest}")),
        _ => Some(format!("{unnamed}{further} quotas are full or nearly so: {rest}")),
    });
    about(QUOTA, notices).collect()
}

fn may_read(state: &State, principal: &Principal, store: Store, name: &[u8]) -> bool {
    let text = String::from_utf8_lossy(name);
    match store {
        Store::Tree => Path::parse(&text).is_ok_and(|path| state.permissions(principal).read(&path).is_ok()),
        Store::Etcd => {
            let keys = KeyRange::prefix(Bytes::copy_from_slice(name));
            state.keyspace_access(principal, None).and_then(|access| access.permit_read(&keys)).is_ok()
        }
        Store::Consul => Rights { state, principal }.may(&text, Right::Read),
    }
}
