//! The acknowledged version of each object, and the guarded transactions that change it.

use anyhow::{Result, ensure};

use super::client::REVISION;
use super::contents::Version;
use super::grpc::MOST_REQUEST_BYTES;
use super::model::{Kind, Object, Write, mix};
use super::plan::Plan;
use super::protobuf::{Message, find};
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
    request: Vec<u8>,
    pub(super) ledger: Ledger,
}

impl<'a> Objects<'a> {
    pub(super) fn new(plan: &'a Plan) -> Self {
        let noise = (0..)
            .flat_map(|number| mix(number).to_le_bytes())
            .take(NOISE_BYTES + MOST_REQUEST_BYTES)
            .collect();
        Objects {
            plan,
            states: Default::default(),
            noise,
            key: Vec::new(),
            request: Vec::new(),
            ledger: Ledger::default(),
        }
    }

    pub(super) fn state(&mut self, object: Object) -> &mut State {
        let (states, index) = (&mut self.states[object.kind as usize], object.number as usize);
        if states.len() <= index {
            states.resize(index + 1, State::default());
        }
        &mut states[index]
    }

    /// The `TxnRequest` of an API server: write if the key has the known revision, and otherwise read it.
    pub(super) fn request(&mut self, Write { object, deletes, .. }: Write, event_lease: u64) -> &[u8] {
        let state = *self.state(object);
        object.key(&mut self.key);
        let (key, stamp) = (&self.key, stamp(object, state.writes + 1));
        let rest =
            &self.noise[stamp as usize % NOISE_BYTES..][size_of_val(&stamp)..object.value_bytes(self.plan)];
        let lease = if object.kind == Kind::Event { event_lease } else { 0 };
        self.request.clear();
        Message(&mut self.request)
            .nested(1, |compare| compare.number(2, 2).bytes(3, key).number(6, state.revision))
            .nested(2, |success| match deletes {
                true => success.nested(3, |delete| delete.bytes(1, key)),
                false => success.nested(2, |put| {
                    put.bytes(1, key)
                        .nested(2, |value| value.raw(&stamp.to_le_bytes()).raw(rest))
                        .number(3, lease)
                }),
            })
            .nested(3, |failure| failure.nested(1, |range| range.bytes(1, key)))
            .0
    }

    /// Reads the `TxnResponse`. Nobody else writes, so a guard may fail only because an earlier attempt succeeded.
    pub(super) fn acknowledge(
        &mut self,
        Write { object, deletes, .. }: Write,
        is_retry: bool,
        response: &[u8],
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
                revision: find(response, REVISION)?.number,
                stamp: stamp(object, state.writes + 1),
                ..old
            },
        };
        if find(response, &[2])?.number == 0 {
            let found = Version::read(find(response, &[3, 1, 2])?.bytes)?;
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

    use super::*;

    const PUT: Write =
        Write { object: Object { kind: Kind::Lease, number: 3 }, deletes: false, due: Duration::ZERO };

    /// The response to a failed guard, with the value of the object's nth write at revision 7.
    fn conflict(nth: u32) -> Vec<u8> {
        let (mut response, value) = (Vec::new(), stamp(PUT.object, nth).to_le_bytes());
        Message(&mut response)
            .nested(3, |op| op.nested(1, |range| range.nested(2, |kv| kv.number(3, 7).bytes(5, &value))));
        response
    }

    #[test]
    fn a_guard_may_fail_only_on_an_earlier_attempt_of_the_same_write() {
        let plan = Plan::default();
        let mut objects = Objects::new(&plan);
        assert!(objects.acknowledge(PUT, false, &conflict(1)).is_err());
        objects.acknowledge(PUT, true, &conflict(1)).unwrap();
        assert_eq!(find(objects.request(PUT, 0), &[1, 6]).unwrap().number, 7);
        assert!(objects.acknowledge(PUT, true, &conflict(1)).is_err(), "an older value");
        assert!(objects.acknowledge(PUT, true, &[]).is_err(), "no value");
        objects.acknowledge(Write { deletes: true, ..PUT }, true, &[]).unwrap();
        assert_eq!(objects.ledger.contents, Ledger::default().contents);
    }
}
