//! The acknowledged version of each object, and the guarded transactions that change it.

use anyhow::{Result, ensure};
use bramah_etcd::pb::compare::{CompareTarget, TargetUnion};
use bramah_etcd::pb::request_op::Request;
use bramah_etcd::pb::response_op::Response;
use bramah_etcd::pb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use bytes::Bytes;

use super::client::revision_in;
use super::contents::Version;
use super::model::{Kind, Object, Write, mix};
use super::plan::{Plan, VALUE_BYTES};
use super::run::Ledger;

/// Values are cut from this many random bytes.
const NOISE_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Default)]
pub(super) struct State {
    revision: u64,
    writes: u32,
    /// A write is under way, and the next one needs its revision.
    pub(super) is_busy: bool,
}

pub(super) struct Objects<'a> {
    plan: &'a Plan,
    states: [Vec<State>; Kind::ALL.len()],
    noise: Vec<u8>,
    key: Vec<u8>,
    pub(super) ledger: Ledger,
}

impl<'a> Objects<'a> {
    pub(super) fn new(plan: &'a Plan) -> Self {
        let noise = (0..)
            .flat_map(|number| mix(number).to_le_bytes())
            .take(NOISE_BYTES + *VALUE_BYTES.end() as usize)
            .collect();
        Objects { plan, states: Default::default(), noise, key: Vec::new(), ledger: Ledger::default() }
    }

    pub(super) fn state(&mut self, object: Object) -> &mut State {
        let states = &mut self.states[object.kind as usize];
        let index = object.number as usize;
        if states.len() <= index {
            states.resize(index + 1, State::default());
        }
        &mut states[index]
    }

    /// The `TxnRequest` of an API server: write if the key has the known revision, and otherwise read it.
    pub(super) fn request(&mut self, Write { object, deletes, .. }: Write, event_lease: u64) -> TxnRequest {
        let state = *self.state(object);
        object.key(&mut self.key);
        let key = Bytes::copy_from_slice(&self.key);
        let stamp = stamp(object, state.writes + 1);
        let rest =
            &self.noise[stamp as usize % NOISE_BYTES..][size_of_val(&stamp)..object.value_bytes(self.plan)];
        let lease = if object.kind == Kind::Event { event_lease } else { 0 };
        let compare = Compare {
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(state.revision as i64)),
            ..Compare::default()
        };
        let read = Request::RequestRange(RangeRequest { key: key.clone(), ..RangeRequest::default() });
        let write = match deletes {
            true => Request::RequestDeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }),
            false => {
                let value = [&stamp.to_le_bytes(), rest].concat().into();
                Request::RequestPut(PutRequest { key, value, lease: lease as i64, ..PutRequest::default() })
            }
        };
        let [success, failure] = [write, read].map(|request| vec![RequestOp { request: Some(request) }]);
        TxnRequest { compare: vec![compare], success, failure }
    }

    /// Reads the `TxnResponse`. Nobody else writes, so a guard may fail only because an earlier attempt succeeded.
    pub(super) fn acknowledge(
        &mut self,
        Write { object, deletes, .. }: Write,
        is_retry: bool,
        response: &TxnResponse,
    ) -> Result<()> {
        let state = *self.state(object);
        object.key(&mut self.key);
        let old = Version {
            key: &self.key,
            revision: state.revision,
            stamp: stamp(object, state.writes),
            value_bytes: object.value_bytes(self.plan),
        };
        let mut new = match deletes {
            true => Version::default(),
            false => Version {
                revision: revision_in(response.header.as_ref()),
                stamp: stamp(object, state.writes + 1),
                ..old
            },
        };
        if !response.succeeded {
            let found = Version::of(response.responses.iter().find_map(|it| match &it.response {
                Some(Response::ResponseRange(range)) => range.kvs.first(),
                _ => None,
            }));
            ensure!(
                is_retry && found.stamp == new.stamp,
                "a write is lost: {} was acknowledged at revision {}, but has revision {}",
                old.key.escape_ascii(),
                old.revision,
                found.revision
            );
            new.revision = found.revision;
        }
        self.ledger.contents[object.kind as usize].remove(old);
        self.ledger.contents[object.kind as usize].add(new);
        self.ledger.writes[object.kind as usize] += 1;
        self.ledger.written_bytes += new.bytes();
        *self.state(object) = State { revision: new.revision, writes: state.writes + 1, ..state };
        Ok(())
    }
}

fn stamp(object: Object, writes: u32) -> u64 {
    mix((object.number << 32) | u64::from(writes))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bramah_etcd::pb::{KeyValue, RangeResponse, ResponseOp};

    use super::*;

    const PUT: Write =
        Write { object: Object { kind: Kind::Lease, number: 3 }, deletes: false, due: Duration::ZERO };

    /// The response to a failed guard, with the value of the object's nth write at revision 7.
    fn conflict(nth: u32) -> TxnResponse {
        let value = stamp(PUT.object, nth).to_le_bytes().to_vec().into();
        let range = RangeResponse {
            kvs: vec![KeyValue { mod_revision: 7, value, ..KeyValue::default() }],
            ..RangeResponse::default()
        };
        TxnResponse {
            responses: vec![ResponseOp { response: Some(Response::ResponseRange(range)) }],
            ..TxnResponse::default()
        }
    }

    #[test]
    fn a_guard_may_fail_only_on_an_earlier_attempt_of_the_same_write() {
        let plan = Plan::default();
        let mut objects = Objects::new(&plan);
        assert!(objects.acknowledge(PUT, false, &conflict(1)).is_err());
        objects.acknowledge(PUT, true, &conflict(1)).unwrap();
        assert_eq!(objects.request(PUT, 0).compare[0].target_union, Some(TargetUnion::ModRevision(7)));
        assert!(objects.acknowledge(PUT, true, &conflict(1)).is_err(), "an older value");
        assert!(objects.acknowledge(PUT, true, &TxnResponse::default()).is_err(), "no value");
        objects.acknowledge(Write { deletes: true, ..PUT }, true, &TxnResponse::default()).unwrap();
        assert_eq!(objects.ledger.contents, Ledger::default().contents);
    }
}
