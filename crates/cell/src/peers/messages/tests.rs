//! The bytes in these tests were recorded from the encoding of released replicas. They must never change.

use std::fmt::Debug;

use super::*;

type Append = AppendEntriesRequest<TypeConfig>;

fn id(index: u64) -> LogIdOf<TypeConfig> {
    EntryId { term: 300, leader: 2, index }.into()
}

fn vote(term: u64, is_elected: bool) -> VoteOf<TypeConfig> {
    Vote { term, candidate: 3, is_elected }.into()
}

/// Two sets of voters, and a learner.
fn joint() -> Membership<ReplicaId, Member> {
    let member = |id| (id, Member { peer_address: format!("p{id}"), client_address: format!("c{id}") });
    Membership::new(vec![[1].into(), [1, 2].into()], BTreeMap::from([1, 2, 3].map(member))).unwrap()
}

/// A request with an entry of each kind.
fn append(previous: Option<u64>, indexes: [u64; 3]) -> Append {
    let batch = EntryPayload::Normal(EncodedBatch(Bytes::from_static(b"batch")));
    let payloads = [EntryPayload::Blank, batch, EntryPayload::Membership(joint())];
    let entries = indexes.into_iter().zip(payloads);
    let entries = entries.map(|(index, payload)| EntryOf::<TypeConfig> { log_id: id(index), payload });
    Append {
        vote: vote(301, true),
        prev_log_id: previous.map(id),
        entries: entries.collect(),
        leader_commit: Some(id(5)),
    }
}

/// Checks both directions. Not all of these types can be compared.
fn check<T: Body + Debug>(value: T, hex: &str) {
    let body = value.to_body();
    assert_eq!(body.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), hex, "{value:?}");
    let decoded = T::from_body(&body).unwrap();
    assert_eq!(format!("{decoded:?}"), format!("{value:?}"));
    assert_eq!(decoded.to_body(), body);
    for length in 0..body.len() {
        assert!(T::from_body(&body.slice(..length)).is_err(), "{length} bytes of {value:?}");
    }
}

#[test]
fn appends_and_heartbeats_keep_their_bytes() {
    check(
        append(Some(127), [128, 129, 130]),
        "ad02030101ac02027f03ac0202800100ac0202810101056261746368ac02028201020201010201020301027031\
         026331020270320263320302703302633301ac020205",
    );
    check(
        Append { vote: vote(1, true), prev_log_id: None, entries: Vec::new(), leader_commit: None },
        "010301000000",
    );
    check::<AppendResult<TypeConfig>>(Ok(None), "0000");
    check::<AppendResult<TypeConfig>>(Ok(Some(id(7))), "0001ac020207");
    check::<AppendResult<TypeConfig>>(
        Err(AppendError::Conflict { log_id: id(7), hint: None }),
        "0100ac020207",
    );
    check::<AppendResult<TypeConfig>>(Err(AppendError::HigherVote(vote(9, false))), "0101090300");
    let lacks = Err(AppendError::Conflict { log_id: id(7), hint: None });
    let later_vote = Err(AppendError::HigherVote(vote(9, true)));
    for (result, hex) in [(Ok(Some(id(7))), "00"), (lacks, "02"), (later_vote, "03090301")] {
        check(HeartbeatAnswer::of(result.clone()), hex);
        assert_eq!(HeartbeatAnswer::of(result.clone()).result(Some(id(7))).unwrap(), result);
    }
    check(HeartbeatAnswer::StoredInPart(Some(id(7).into())), "0101ac020207");
    assert!(HeartbeatAnswer::LacksPrevious.result(None).is_err());
}

#[test]
fn votes_and_transfers_keep_their_bytes() {
    let last_log_id = Some(id(u64::MAX));
    let question = VoteRequest::<TypeConfig>::new(vote(9, false), last_log_id);
    check(question.clone(), "09030001ac0202ffffffffffffffffff0100");
    let transfer =
        VoteRequest { leadership_transfer_from: Some(vote(8, true)), ..question.clone() }.to_body();
    assert_eq!(transfer.last(), Some(&1));
    assert_eq!(VoteRequest::from_body(&transfer).unwrap(), question);
    check(
        VoteResponse::<TypeConfig> { vote: vote(9, false), vote_granted: true, last_log_id: Some(id(7)) },
        "0903000101ac020207",
    );
    check(TransferLeaderRequest::<TypeConfig>::new(vote(9, true), 4, Some(id(7))), "0903010401ac020207");
    check::<TransferLeaderResponse<TypeConfig>>(Ok(()), "00");
    let other_vote = TransferLeaderError::VoteChanged { expected: vote(9, true), actual: vote(10, false) };
    check::<TransferLeaderResponse<TypeConfig>>(Err(other_vote), "01000903010a0300");
    let behind = TransferLeaderError::LogNotFlushed { expected: Some(id(7)), actual: None };
    check::<TransferLeaderResponse<TypeConfig>>(Err(behind), "010101ac02020700");
}

#[test]
fn snapshots_keep_their_bytes() {
    let last_membership = StoredMembershipOf::<TypeConfig>::new(Some(id(4)), joint());
    check(
        SnapshotMetaOf::<TypeConfig> { last_log_id: Some(id(7)), last_membership },
        "01ac02020701ac0202040201010201020301027031026331020270320263320302703302633300",
    );
    check(SnapshotMetaOf::<TypeConfig>::default(), "0000000000");
    check(vote(9, true), "090301");
    check(vote(10, false), "0a0300");
}

#[test]
fn a_batch_is_not_copied_out_of_its_message() {
    let body = append(None, [0, 1, 2]).to_body();
    let decoded = Append::from_body(&body).unwrap();
    let EntryPayload::Normal(batch) = &decoded.entries[1].payload else { panic!("{decoded:?}") };
    assert_eq!(batch.0, "batch");
    assert!(body.as_ptr_range().contains(&batch.0.as_ptr()));
}

#[test]
fn entries_with_a_gap_are_refused() {
    for (previous, indexes) in [(Some(3), [7, 8, 9]), (None, [7, 8, 9]), (Some(6), [7, 9, 10])] {
        let error = Append::from_body(&append(previous, indexes).to_body()).unwrap_err();
        assert!(error.message().contains("does not follow"), "{error}");
    }
}
