//! Each disguise is decoded to what was encoded. `tests/it/disguises.rs` shows that their effects never change.

use bramah_fuzz::within_bytes;

use super::*;
use crate::Principal;
use crate::mirror::{Action, Scope};
use crate::testing::{key, numbered, path, set};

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
        (Request::set_capacity(Some(9)), Identity::Anonymous, Op::SetCapacity(Some(9))),
        (Request::set_capacity(None), Identity::Anonymous, Op::SetCapacity(None)),
        (raise(5), Identity::Anonymous, Op::NameHistory { raise: RaiseVersion { to: 5 }, id: 7 }),
        (request(key("k"), CellMap::write(map.text.clone(), 3)), key("k"), Op::WriteMap(map)),
        (request(known(Some("k")), remove.clone().into()), known(None), mirror()),
        (request(session, remove.clone().into()), Identity::Anonymous, mirror()),
        (
            request(key("k"), write_to(MIRROR_PATH, Bytes::new(), None)),
            Identity::Anonymous,
            Op::MalformedMirror,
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
    assert_eq!((Renewal::of(&answer), MirrorEnd::of(&answer)), (Some(renewal), Some(end)));
    assert_eq!((Renewal::of(&Answer::Done), MirrorEnd::of(&Answer::Done)), (None, None));
}

#[test]
fn failures_travel_as_texts() {
    let plain = |why: &str| Failure::Plain(Refusal::invalid(why));
    for (failure, text) in [
        (Failure::WrongCell { why: "/a is elsewhere".into() }, "wrong cell: /a is elsewhere"),
        (Failure::TokenRevoked, "the token was revoked; ask for a new one"),
        (Failure::MirrorOvertaken, "the mirror was changed in the meantime; try again"),
        (plain("/wrong cell: x is a mount"), "/wrong cell: x is a mount"),
    ] {
        let refusal = Refusal::InvalidArgument { why: text.into() };
        assert_eq!(Failure::from(&refusal), failure);
        assert_eq!(Refusal::from(failure), refusal);
    }
    assert_eq!(Failure::from(Refusal::EntryFull), Failure::Plain(Refusal::EntryFull));
}

/// Otherwise the kept text would depend on how often the code converts it.
#[test]
fn a_text_that_was_cut_off_is_not_cut_again() {
    for padding in 0..4 {
        let refusal = Refusal::from(Failure::WrongCell { why: "x".repeat(padding) + &"𝄞".repeat(300) });
        assert!(refusal.to_string().ends_with('…'));
        assert_eq!(Refusal::from(Failure::from(&refusal)), refusal);
    }
}
