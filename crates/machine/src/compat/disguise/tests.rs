//! Each disguise is decoded to what was encoded. `tests/it/disguises.rs` shows that their effects never change.

use crate::names::id::SessionId;
use bramah_fuzz::within_bytes;

use super::*;
use crate::mirror::{Action, Scope};
use crate::names::principal::Principal;
use crate::testing::*;

fn known(key: Option<&str>) -> Identity {
    Identity::Known { principal: Principal::superuser(), key: key.map(Vec::from) }
}

#[test]
fn requests_are_decoded_to_their_real_sender_and_op() {
    let request = |identity, command| Request { identity, command };
    let raise = |to| request(RaiseVersion { to }.identity(7), Command::RaiseVersion(RaiseVersion { to }));
    let remove = MirrorCommand::new(1, Scope::Tree(path("/m")), Action::Remove);
    let (session, mirror) = (numbered(SessionId(1), 2, 1), || Op::Mirror(Box::new(remove.clone())));
    let map = WriteMap { text: "self east 1".into(), if_generation: Some(3) };
    for (request, sender, op) in [
        (
            Request::set_capacity(Some(9)),
            Identity::Anonymous,
            Op::SetCapacity(Box::new(SetCapacity { bytes: Some(9), is_of_disk: true })),
        ),
        (
            Request::set_capacity(None),
            Identity::Anonymous,
            Op::SetCapacity(Box::new(SetCapacity { bytes: None, is_of_disk: false })),
        ),
        (
            raise(5),
            Identity::Anonymous,
            Op::NameHistory(Box::new(NameHistory { raise: RaiseVersion { to: 5 }, id: 7 })),
        ),
        (request(key("k"), CellMap::write(map.text.clone(), 3)), key("k"), Op::WriteMap(Box::new(map))),
        (request(known(Some("k")), remove.clone().into()), known(None), mirror()),
        (request(session, remove.clone().into()), Identity::Anonymous, mirror()),
        (
            request(key("k"), write_to(MIRROR_PATH, Bytes::new(), None)),
            Identity::Anonymous,
            Op::MalformedMirror(Box::new(MalformedMirror)),
        ),
    ] {
        assert_eq!(format!("{:?}", request.op()), format!("{op:?}"));
        assert_eq!(writes_map(&request.command), matches!(op, Op::WriteMap(_)));
        assert_eq!(request.into_op(), (sender, op));
    }
}

#[test]
fn requests_that_only_resemble_a_disguise_are_plain() {
    for (identity, command) in [
        (key("7 bytes"), Command::PassTime),
        (known(Some("8 bytes!")), Command::PassTime),
        (key("8 bytes!"), Command::RaiseVersion(RaiseVersion { to: 4 })),
        (Identity::Anonymous, Command::RaiseVersion(RaiseVersion { to: 5 })),
        (key("8 bytes!"), set("/mirror", "")),
        (Identity::Anonymous, write_to("/ls/mirrors/1", Bytes::new(), None)),
    ] {
        let request = Request { identity: identity.clone(), command: command.clone() };
        assert_eq!(request.op(), Op::Plain(&command));
        assert_eq!(request.into_op(), (identity, Op::Plain(command)));
    }
}

#[test]
fn a_plain_command_is_decoded_without_a_copy() {
    let request = Request { identity: key("k"), command: set("/f", "contents") };
    within_bytes(0, || request.op());
    within_bytes(0, || request.into_op());
    assert_eq!(size_of::<Op>(), size_of::<Command>());
}

#[test]
fn replies_travel_as_counters() {
    let (renewal, end) = (Renewal { ttl: 5, revision: 9 }, MirrorEnd { deleted: 5, revision: 9 });
    let answer = Answer::Counter { value: 5, revision: 9 };
    assert_eq!(Answer::from(Reply::LeaseRenewed(renewal)), answer);
    assert_eq!(Answer::from(Reply::MirrorEnded(end)), answer);
    let reply = Reply::Plain(answer);
    assert_eq!((Renewal::of(&reply), MirrorEnd::of(&reply)), (Some(renewal), Some(end)));
    assert_eq!((Renewal::of(&Reply::DONE), MirrorEnd::of(&Reply::DONE)), (None, None));
}

#[test]
fn failures_travel_as_texts() {
    let plain = |why: &str| Rejection::Plain(Refusal::invalid(why));
    for (failure, text) in [
        (Rejection::WrongCell { why: "/a is elsewhere".into() }, "wrong cell: /a is elsewhere"),
        (Rejection::TokenRevoked, "the token was revoked; ask for a new one"),
        (Rejection::MirrorOvertaken, "the mirror was changed in the meantime; try again"),
        (plain("/wrong cell: x is a mount"), "/wrong cell: x is a mount"),
    ] {
        let refusal = Refusal::InvalidArgument { why: text.into() };
        assert_eq!(Rejection::of_released(refusal.clone()), failure);
        assert_eq!(Refusal::from(failure), refusal);
    }
    assert_eq!(Rejection::of_released(Refusal::EntryFull), Rejection::Plain(Refusal::EntryFull));
}

/// Otherwise the kept text would depend on how often the code converts it.
#[test]
fn a_text_that_was_cut_off_is_not_cut_again() {
    for padding in 0..4 {
        let refusal = Refusal::from(Rejection::WrongCell { why: "x".repeat(padding) + &"𝄞".repeat(300) });
        assert!(refusal.to_string().ends_with('…'));
        assert_eq!(Refusal::from(Rejection::of_released(refusal.clone())), refusal);
    }
}

fn responses(
    cell: &mut Cell,
    request: &Request,
    conditions: &crate::encoding::conditions::Conditions,
) -> Vec<Response> {
    let mut batch = crate::encoding::batch::BatchBuilder::new();
    batch.push_encoded(&request.encode_with(conditions).unwrap()).unwrap();
    let entry = crate::encoding::batch::LogEntry::decode(&batch.finish(cell.moment.time_ms)).unwrap();
    crate::apply::apply(&mut cell.state, entry, 1, &mut Default::default())
}

/// A retry gets the stored form, also after a snapshot, and another replica decodes it.
#[test]
fn version_7_stores_what_version_6_disguises() {
    for version in [6, 7] {
        let mut cell = Cell::with(&["/d"]);
        cell.run(Command::RaiseVersion(RaiseVersion { to: version })).unwrap();
        let session = cell.open_session();
        let Command::OpenNode(open) = open_node("/d", None) else { panic!("it opens") };
        let (open, acquire) = if version == 6 { (open.acquiring(true), None) } else { (open, Some(true)) };
        let options = Vec::from_iter(
            acquire.map(|shared| crate::sessions::open_option::OpenOption::Acquire { shared }),
        );
        let opening = Request { identity: numbered(session, 1, 0), command: Command::OpenNode(open) };
        let write = Request { identity: key("k"), command: set("/d/f", "") };
        let calls = [
            (
                opening,
                crate::encoding::conditions::Conditions {
                    opening: options,
                    ..crate::encoding::conditions::Conditions::NONE
                },
            ),
            (
                write,
                crate::encoding::conditions::Conditions {
                    mounted: Some(path("/d")),
                    ..crate::encoding::conditions::Conditions::NONE
                },
            ),
        ];
        let told = |cell: &mut Cell| {
            Vec::from_iter(calls.iter().flat_map(|(request, own)| responses(cell, request, own)))
        };
        let first = told(&mut cell);
        let mut snapshot = Vec::new();
        cell.state.write_snapshot(&mut snapshot).unwrap();
        cell.state = crate::state::State::read_snapshot(&mut &snapshot[..]).unwrap();
        assert_eq!(told(&mut cell), first);
        let encoded = crate::encoding::batch::encode_responses(&first).unwrap();
        assert_eq!(crate::encoding::batch::decode_responses(&encoded).as_ref(), Ok(&first));
        assert_eq!(
            crate::encoding::batch::decode_outcomes(&encoded).is_ok(),
            version == 6,
            "a released replica decodes only these"
        );

        let meant = Vec::from_iter(first.iter().cloned().map(revealed));
        assert!(
            matches!(
                meant[..],
                [
                    Ok(Reply::Opened(Opened { acquired: Some((1, true)), .. })),
                    Err(Rejection::WrongCell { .. })
                ]
            ),
            "{meant:?}"
        );
        assert_eq!(meant == first, version == 7);
    }
}
