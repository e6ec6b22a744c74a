//! Batches are decoded to what was encoded, and damaged ones are refused.

use super::*;
use crate::command::{Command, SetContents};
use crate::names::path::Path;
use crate::sessions::session::Identity;
use crate::testing::*;

fn request(command: Command) -> Request {
    Request { identity: Identity::Anonymous, command }
}

fn file_of(bytes: usize, path: Path) -> Request {
    let contents = Bytes::from(vec![7; bytes]);
    request(Command::SetContents(SetContents { path, contents, if_generation: None, parents: true }))
}

#[test]
fn packs_and_unpacks() {
    let requests = vec![request(increment("/n", -1)), file_of(300, path("/a")), request(delete("/a"))];
    let mut run = Vec::new();
    for request in &requests[1..] {
        append_to_run(&mut run, &request.encode().unwrap()).unwrap();
    }
    check_requests(2, &run).unwrap();
    let mut builder = BatchBuilder::new();
    assert!(builder.is_empty());
    builder.push_encoded(&requests[0].encode().unwrap()).unwrap();
    builder.push_all_encoded(2, &run).unwrap();
    let length = builder.len_bytes();
    let count = builder.len();
    let encoded = builder.finish(77);
    assert_eq!((length, count), (encoded.len(), 3));
    assert_eq!(Batch::decode(&encoded), Ok(Batch { time_ms: 77, requests }));
}

/// Guarantee N-6: the largest file under the longest name fits into an empty batch.
#[test]
fn takes_the_largest_request() {
    let longest = Path::parse(&format!("/{}", "x".repeat(255)).repeat(16)).unwrap();
    let mut largest = file_of(MAX_CONTENTS_BYTES, longest);
    largest.identity = Identity::Key(vec![0; crate::limits::MAX_KEY_BYTES]);
    let encoded = largest.encode().unwrap();
    let mut builder = BatchBuilder::new();
    builder.push_encoded(&encoded).unwrap();
    assert_eq!(Batch::decode(&builder.finish(0)).unwrap().requests, [largest]);
    let too_large = file_of(MAX_REQUEST_BYTES, path("/a"));
    assert!(matches!(too_large.encode(), Err(BatchError::RequestTooLarge { .. })));
}

#[test]
fn refuses_more_than_fits_and_stays_as_it_was() {
    let large = file_of(MAX_CONTENTS_BYTES, path("/a")).encode().unwrap();
    let mut builder = BatchBuilder::new();
    while builder.push_encoded(&large).is_ok() {}
    assert_eq!(builder.len(), 3);
    assert!(matches!(builder.push_encoded(&large), Err(BatchError::Full { .. })));
    let small = request(increment("/n", 1)).encode().unwrap();
    builder.push_encoded(&small).unwrap();
    assert_eq!(Batch::decode(&builder.finish(0)).unwrap().requests.len(), 4);

    let mut builder = BatchBuilder::new();
    while builder.push_encoded(&small).is_ok() {}
    assert_eq!(builder.len(), MAX_BATCH_REQUESTS);
    assert_eq!(Batch::decode(&builder.finish(0)).unwrap().requests.len(), MAX_BATCH_REQUESTS);
}

#[test]
fn says_what_is_wrong_with_a_batch() {
    let mut builder = BatchBuilder::new();
    builder.push_encoded(&request(increment("/n", 1)).encode().unwrap()).unwrap();
    let good = builder.finish(1).to_vec();
    assert_eq!(Batch::decode(&[]), Err(BatchError::Truncated { index: 0 }));
    for end in 1..good.len() {
        assert_eq!(Batch::decode(&good[..end]), Err(BatchError::Truncated { index: 0 }), "{end}");
    }
    let mut changed = good.clone();
    changed[0] = 4;
    assert_eq!(Batch::decode(&changed), Err(BatchError::UnknownVersion { found: 4 }));
    let mut changed = good.clone();
    changed.push(0);
    assert_eq!(Batch::decode(&changed), Err(BatchError::TrailingBytes { bytes: 1 }));
    let mut changed = good.clone();
    changed[9..13].copy_from_slice(&u32::MAX.to_le_bytes());
    assert!(matches!(Batch::decode(&changed), Err(BatchError::Full { requests: 0xffff_ffff, .. })));
    let mut changed = good.clone();
    changed[13..17].copy_from_slice(&u32::MAX.to_le_bytes());
    assert_eq!(Batch::decode(&changed), Err(BatchError::RequestTooLarge { bytes: 0xffff_ffff }));
    let mut changed = good;
    changed[18] = 99;
    assert!(matches!(Batch::decode(&changed), Err(BatchError::BadRequest { index: 0, .. })));
}

/// A batch that can't be decoded is not half applied.
#[test]
fn applies_a_batch_whole_or_not_at_all() {
    let mut cell = Cell::new();
    let mut builder = BatchBuilder::new();
    builder.push_encoded(&request(increment("/n", 1)).encode().unwrap()).unwrap();
    builder.push_encoded(&[0, 99]).unwrap();
    let before = cell.state.digest();
    let error = cell.state.apply_batch(&builder.finish(9), 4, &mut cell.events).unwrap_err();
    assert!(matches!(error, BatchError::BadRequest { index: 1, .. }));
    assert_eq!((cell.state.digest(), cell.events.len()), (before, 0));
}

#[test]
fn a_run_is_checked_before_it_is_taken() {
    let mut run = Vec::new();
    append_to_run(&mut run, &request(increment("/n", 1)).encode().unwrap()).unwrap();
    let mut builder = BatchBuilder::new();
    assert!(matches!(builder.push_all_encoded(2, &run), Err(BatchError::Truncated { index: 1, .. })));
    assert!(matches!(builder.push_all_encoded(0, &run), Err(BatchError::TrailingBytes { .. })));
    assert!(matches!(builder.push_all_encoded(usize::MAX, &run), Err(BatchError::Full { .. })));
    assert!(matches!(check_requests(usize::MAX, &run), Err(BatchError::Truncated { index: 1, .. })));
    assert!(builder.is_empty());
    assert!(check_requests(1, &[1, 0, 0, 0, 77]).is_err());
}

/// A small file does not keep the large batch that it came with in memory.
#[test]
fn contents_are_copied_out_of_the_batch() {
    let mut builder = BatchBuilder::new();
    builder.push_encoded(&file_of(100, path("/a")).encode().unwrap()).unwrap();
    let encoded = builder.finish(0);
    let range = encoded.as_ptr_range();
    match &Batch::decode(&encoded).unwrap().requests[0].command {
        Command::SetContents(command) => assert!(!range.contains(&command.contents.as_ptr())),
        other => panic!("{other:?}"),
    }
}

#[test]
fn outcomes_survive_the_way() {
    let outcomes = vec![
        counted(-3, 7),
        Err(crate::results::outcome::Refusal::NotFound { path: path("/a/b") }),
        written(1, 2, true),
    ];
    let mut encoded = encode_outcomes(&outcomes).unwrap();
    assert_eq!(decode_outcomes(&encoded), Ok(outcomes));
    encoded.push(0);
    assert!(matches!(decode_outcomes(&encoded), Err(BatchError::BadOutcomes { .. })));
    assert!(matches!(decode_outcomes(&encoded[..5]), Err(BatchError::BadOutcomes { .. })));
}
