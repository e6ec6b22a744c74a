//! `SetPrefixQuota`: how much the keys with a prefix may hold (guarantee N-10).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Tagged, Touches};
use crate::keyspace::KeyRange;
use crate::limits::MAX_QUOTAS;
use crate::names::store::Store;
use crate::results::invalid::Invalid;
use crate::results::outcome::Refusal;
use crate::state::State;
use crate::tree::quota::{Quota, Usage};

const MAX_PREFIX_BYTES: usize = 1 << 10;

/// Sets the quota of a prefix, whatever its keys hold. A replica sends it after it has checked its caller's rights.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct SetPrefixQuota {
    /// etcd's keys or Consul's.
    pub store: Store,
    /// The empty prefix limits the whole store.
    pub prefix: Bytes,
    /// One without limits removes the quota.
    pub quota: Quota,
}

/// The directories or prefixes of a store that have a quota, each with what it holds. This checks no permission.
pub fn quotas(state: &State, store: Store) -> Box<dyn Iterator<Item = (&[u8], Quota, Usage)> + '_> {
    let of_keys = match store {
        Store::Tree => {
            let directories = state.tree.quotas.table.iter();
            return Box::new(
                directories
                    .map(|(path, (quota, _))| (path.as_str().as_bytes(), *quota, state.tree.usage(path))),
            );
        }
        Store::Etcd => Some(&state.keyspace.store.quotas),
        Store::Consul => state.consul.as_ref().map(|table| &table.keys.quotas),
    };
    Box::new(
        of_keys
            .into_iter()
            .flat_map(|all| all.iter().map(|(prefix, quota, used)| (&prefix[..], quota, used))),
    )
}

impl Tagged for SetPrefixQuota {
    const TAG: u32 = 11;
    const MAY_BE_LARGE: bool = false;

    fn without_secret(self) -> Option<Self> {
        None
    }
}

impl Definition for SetPrefixQuota {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 8,
            sender: Sender::Replica,
            touches: Touches::Nothing,
            takes_long: true,
            is_remedy: true,
        }
    }

    fn apply(self, Context { state, .. }: Context<'_>) -> Result<(), Refusal> {
        if self.prefix.len() > MAX_PREFIX_BYTES {
            return Err(Refusal::invalid(format!(
                "the prefix of a quota can have at most {MAX_PREFIX_BYTES} bytes"
            )));
        }
        if quotas(state, self.store).filter(|(prefix, ..)| **prefix != self.prefix).count() >= MAX_QUOTAS {
            return Err(Refusal::Invalid(Invalid::TooManyQuotas));
        }
        self.insert(state)
    }
}

impl SetPrefixQuota {
    /// The commands that would set the quotas which a state has, each with what it has counted.
    pub(crate) fn all_of(state: &State) -> impl Iterator<Item = (SetPrefixQuota, Usage)> {
        [Store::Etcd, Store::Consul].into_iter().flat_map(|store| {
            quotas(state, store).map(move |(prefix, quota, used)| {
                (SetPrefixQuota { store, prefix: prefix.to_vec().into(), quota }, used)
            })
        })
    }

    pub(crate) fn insert(self, state: &mut State) -> Result<(), Refusal> {
        let used = self.count(state)?;
        match self.store {
            Store::Tree => unreachable!("it has no prefixes to count"),
            Store::Etcd => state.keyspace.store.quotas.set(self.prefix, self.quota, used),
            Store::Consul => state.open_consul().keys.quotas.set(self.prefix, self.quota, used),
        }
        Ok(())
    }

    /// Goes through all keys with the prefix.
    pub(crate) fn count(&self, state: &State) -> Result<Usage, Refusal> {
        match self.store {
            Store::Tree => {
                Err(Refusal::invalid("the tree has quotas for directories, and none for prefixes"))
            }
            Store::Etcd => {
                let store = &state.keyspace.store;
                let range = KeyRange::prefix(self.prefix.clone());
                let live = store.scan(&range, store.revision).flatten();
                Ok(live.fold(Usage::default(), |sum, it| sum.plus(Usage::of_key(&it.key, &it.value))))
            }
            Store::Consul => {
                let is_off = || {
                    Refusal::invalid(
                        "this cell does not serve Consul's API: set `consul.listen` on its replicas",
                    )
                };
                let table = state.consul.as_ref().ok_or_else(is_off)?;
                let prefix =
                    str::from_utf8(&self.prefix).map_err(|_| Refusal::invalid("Consul's keys are UTF-8"))?;
                let live = table
                    .keys
                    .below(prefix)
                    .filter_map(|(key, row)| Some(Usage::of_key(key.as_bytes(), &row.entry()?.value)));
                Ok(live.fold(Usage::default(), Usage::plus))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::{Branches, Call, Delete, Effects, Operation, Origin, Put, Step, Txn};
    use crate::names::principal::Principal;
    use crate::testing::Cell;

    fn put(key: &'static str, bytes: usize) -> Step {
        Step::Put(Put {
            key: key.into(),
            value: Some(vec![0; bytes].into()),
            lease: Some(0),
            ..Put::default()
        })
    }

    fn delete(prefix: &'static str) -> Step {
        Step::Delete(Delete { range: KeyRange::prefix(prefix.into()), ..Delete::default() })
    }

    /// Continues with a snapshot, which must have counted the same.
    fn fits<const COUNT: usize>(state: &mut State, steps: [Step; COUNT]) -> bool {
        let branches =
            Branches { compares: Vec::new(), then: steps.into(), otherwise: vec![put("a/never", 999)] };
        let origin = Origin { sender: 1, number: state.keyspace.senders.calls + 1, settled: 0 };
        let call = Call { origin, token: None, operation: Operation::Txn(Txn(vec![branches])) };
        let mut effects = Effects { sender: Some(1), ..Effects::default() };
        state.compares_left = 100;
        state.call_keyspace(call, &Principal::anonymous(), false, &mut effects).unwrap();
        state.check_invariants().unwrap();
        let mut snapshot = Vec::new();
        state.write_snapshot(&mut snapshot).unwrap();
        *state = State::read_snapshot(&mut &snapshot[..]).unwrap();
        effects.replies[0].1.is_ok()
    }

    fn limit(state: &mut State, prefix: &'static str, nodes: Option<u64>, bytes: Option<u64>) {
        crate::testing::execute(
            state,
            None,
            SetPrefixQuota { store: Store::Etcd, prefix: prefix.into(), quota: Quota { nodes, bytes } },
        )
        .unwrap();
    }

    #[test]
    fn a_transaction_counts_by_what_it_leaves() {
        let state = &mut Cell::newest().state;
        assert!(fits(state, [put("a/1", 47)]));
        limit(state, "a/", None, Some(100));
        assert!(!fits(state, [put("a/2", 22), put("a/3", 23)]));
        assert!(fits(state, [put("a/2", 47), put("b", 999)]));
        assert!(!fits(state, [put("a/3", 48), delete("a/1"), delete("a/1")]));
        assert!(fits(state, [put("a/3", 47), delete("a/1")]));

        limit(state, "a/", Some(1), Some(1));
        assert!(fits(state, [put("a/2", 47)]) && fits(state, [delete("a/3")]));
        assert!(!fits(state, [put("a/2", 48)]));
        limit(state, "a/", None, None);
        assert!(fits(state, [put("a/2", 999)]));
    }

    #[test]
    fn a_restore_keeps_the_quotas() {
        let state = &mut Cell::newest().state;
        limit(state, "", Some(2), None);
        assert!(fits(state, [put("a", 0)]));
        state.begin_history(7, 1_000).unwrap();
        assert!(fits(state, [put("b", 0)]) && !fits(state, [put("c", 0)]));
    }
}
