//! Tagged commands on their way from the encoder into the state.

use bramah_fuzz::{fuzz, within_bytes};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::*;
use crate::command::{Command, Request, SetCapacity};
use crate::encoding::batch::encode_tagged;
use crate::encoding::batch::{
    Batch, BatchBuilder, BatchError, LogEntry, MAX_REQUEST_BYTES, append_to_run, check_requests,
};
use crate::encoding::conditions::Conditions;
use crate::restore::secrets::batch_without_secrets;
use crate::results::invalid::Invalid;
use crate::results::outcome::{Answer, Refusal};
use crate::testing::{Cell, increment, key};

fn capacity(bytes: Option<u64>) -> SetCapacity {
    SetCapacity { bytes, is_of_disk: false }
}

fn probe(identity: &Identity, bytes: u64) -> Vec<u8> {
    encode_tagged(identity, &capacity(Some(bytes)), &Conditions::NONE).unwrap()
}

fn add_one() -> Vec<u8> {
    Request { identity: Identity::Anonymous, command: increment("/n", 1) }.encode().unwrap()
}

fn batch(requests: &[&[u8]]) -> Bytes {
    let mut batch = BatchBuilder::new();
    requests.iter().for_each(|request| batch.push_encoded(request).unwrap());
    batch.finish(1)
}

fn checked(request: &[u8]) -> Result<(), BatchError> {
    let mut run = Vec::new();
    append_to_run(&mut run, request)?;
    check_requests(1, &run)
}

#[test]
fn the_bytes_are_a_marker_a_tag_a_length_and_the_arguments() {
    assert_eq!(probe(&key("k"), 7), [2, 1, b'k', 25, 8, 3, 1, 7, 0]);
}

#[test]
fn the_marker_is_no_plain_command() {
    let last = Command::DeclareCache(crate::command::DeclareCache { path: crate::names::path::Path::root() });
    assert_eq!(u32::from(postcard::to_stdvec(&last).unwrap()[0]) + 1, MARKER);
    // This is all that a binary without tagged commands does, so it stops at such an entry.
    assert!(postcard::take_from_bytes::<Request>(&probe(&Identity::Anonymous, 7)).is_err());
}

#[test]
fn a_command_keeps_its_sender_its_place_and_its_conditions() {
    let conditions = Conditions { token: Some([3; 16]), ..Conditions::NONE };
    let tagged = encode_tagged(&key("k"), &capacity(None), &conditions).unwrap();
    assert_eq!(checked(&tagged), Ok(()));
    let encoded = batch(&[&add_one(), &tagged]);
    let entry = LogEntry::decode(&encoded).unwrap();
    assert_eq!(entry.batch.requests[1].identity, key("k"));
    assert_eq!(
        (entry.tagged, entry.conditions),
        (vec![(1, Op::SetCapacity(Box::new(capacity(None))))], vec![(1, conditions)])
    );
    assert_eq!(batch_without_secrets(encoded.clone()), Ok(encoded));
}

#[test]
fn the_released_types_never_drop_a_tagged_command_silently() {
    let tagged = probe(&Identity::Anonymous, 7);
    let mut run = Vec::new();
    append_to_run(&mut run, &tagged).unwrap();
    let refused = Some(BatchError::BadRequest { index: 0, why: "it has a tagged command".into() });
    assert_eq!(Request::decode(&tagged).err(), refused);
    assert_eq!(Batch::decode(&batch(&[&tagged])).err(), refused);
    assert_eq!(crate::encoding::batch::decode_requests(1, &run).err(), refused);
}

#[test]
fn a_command_is_executed_only_from_its_version_on() {
    let mut state = Cell::newest().state;
    state.rules = crate::rules::Rules::of(5);
    let entry = batch(&[&add_one(), &probe(&Identity::Anonymous, 1 << 30), &probe(&key("8 bytes!"), 1)]);
    let outcomes = state.apply_batch(&entry, 1, &mut Vec::new()).unwrap();
    assert!(outcomes[0].is_ok() && outcomes[1].clone().unwrap_err().to_string().contains("needs version 6"));
    assert_eq!(state.capacity(), None);

    state.rules = crate::rules::Rules::of(6);
    let outcomes = state.apply_batch(&entry, 1, &mut Vec::new()).unwrap();
    assert_eq!(outcomes[1..], [Ok(Answer::Done), Err(Refusal::Invalid(Invalid::LeadersAlone))]);
    assert_eq!(state.capacity(), Some(1 << 30));
}

/// As in a binary without tagged commands: nothing of the entry is applied, and no leader accepts the request.
#[test]
fn an_unknown_command_makes_its_entry_unreadable() {
    #[derive(Serialize, Deserialize)]
    struct Unknown;
    impl Tagged for Unknown {
        const TAG: u32 = 1_001;
        const MAY_BE_LARGE: bool = false;

        fn without_secret(self) -> Option<Self> {
            None
        }
    }
    let why = "this binary has no command with the tag 1001".to_owned();
    let encoded = encode_tagged(&Identity::Anonymous, &Unknown, &Conditions::NONE);
    assert_eq!(encoded, Err(BatchError::Encoding { why: why.clone() }));
    let unknown = [0, 25, 0xe9, 0x07, 0];
    assert_eq!(checked(&unknown), Err(BatchError::BadRequest { index: 0, why: why.clone() }));
    for mut state in [Cell::new().state, Cell::newest().state] {
        let before = state.digest();
        let applied = state.apply_batch(&batch(&[&add_one(), &unknown]), 1, &mut Vec::new());
        assert_eq!(applied, Err(BatchError::BadRequest { index: 1, why: why.clone() }));
        assert_eq!(state.digest(), before);
    }
}

#[test]
fn the_length_must_be_that_of_the_arguments() {
    let with = |end: &[u8]| checked(&[&[0, 25, 8], end].concat());
    assert_eq!(with(&[3, 1, 7, 0]), Ok(()));
    for wrong in [&[2, 1, 7, 0][..], &[4, 1, 7, 0], &[4, 1, 7, 0, 0], &[3, 1, 7, 0, 0], &[]] {
        assert!(matches!(with(wrong), Err(BatchError::BadRequest { .. })), "{wrong:?}");
    }
    let long = Identity::Key(vec![0; MAX_REQUEST_BYTES]);
    let encoded = encode_tagged(&long, &capacity(None), &Conditions::NONE);
    assert!(matches!(encoded, Err(BatchError::RequestTooLarge { .. })));
    let unchecked = encode(&long, &capacity(None)).unwrap();
    assert!(matches!(checked(&unchecked), Err(BatchError::RequestTooLarge { .. })));
}

#[test]
fn fuzz_tagged_requests() {
    fuzz!("tagged", |bytes| {
        let encoded = batch(&[bytes]);
        let decoded = within_bytes(16 * 1024 + 64 * bytes.len(), || LogEntry::decode(&encoded));
        assert_eq!(checked(bytes).is_ok(), decoded.is_ok());
        let Ok(entry) = decoded else { return };
        if let [(_, Op::SetCapacity(capacity))] = &entry.tagged[..] {
            let conditions = entry.conditions.first().map_or(Conditions::NONE, |(_, own)| own.clone());
            let again = encode_tagged(&entry.batch.requests[0].identity, &**capacity, &conditions).unwrap();
            assert!(again.len() < bytes.len() || again == bytes, "it was encoded to other bytes");
        }
        assert_eq!(Cell::newest().state.apply_batch(&encoded, 1, &mut Vec::new()).map(|it| it.len()), Ok(1));
    });
}
