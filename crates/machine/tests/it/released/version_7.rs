//! A history of what version 7 added besides Consul's table: each new command, option, reply, rejection, cause and addition
//! to a snapshot, and the conversion of the waits of version 6 (docs/formats.md).

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use bramah_machine::internal::moving::{Consequence, MoveCause, MoveStep, Phase, has_held_history};
use bramah_machine::internal::{
    NoteMembers, OpenOption, RESTART_WAIT_MS, Replacement, SetCapacity, has_moved, notices, roster,
};
use bramah_machine::keyspace::{Alarm, ImportStep, Operation};
use bramah_machine::mirror::{Action, Declaration, End, Holding, Progress, Scope, Tenure};
use bramah_machine::{Answer, Command, Creation, EndSession, NodeKind, Outcome, Principal, SessionId};

use super::history::{History, acquire, creation, open, path};
use super::kind;
use super::version_5::{addition, conditions, put, refused, tree, write};
use super::version_6::{HISTORY_ID, begin, keys};

pub(super) fn told() -> History {
    let mut west = History::new();
    west.raise(7, 2).unwrap();
    for text in ["/s/a", "/moved/a"] {
        west.send(write(text, "1")).unwrap();
    }
    for operation in [Operation::Grant { id: 5, ttl: 60 }, put("s/a", 0), put("s/l", 5)] {
        west.send(west.call(operation)).unwrap();
    }
    let mut east = History::new();
    east.raise(6, HISTORY_ID).unwrap();
    east.send(east.map("")).unwrap();
    east.converted_waits(&west);
    east.roster();
    east.options_of_openings();
    east.typed_move();
    east.tagged_capacity();
    east.embargoes_of_mirrors(&west);
    east.embargoes_of_holders();
    east.send(east.map("mount closed east west /far\n")).unwrap();
    east.send(write("/far/a", "")).unwrap_err();
    east.revoked_tokens(&west);
    east
}

#[test]
fn the_history_has_every_reply_and_rejection() {
    let mut replies = BTreeSet::new();
    let mut rejections = BTreeSet::new();
    for response in told().entries.into_iter().flat_map(|entry| entry.responses) {
        match response {
            Ok(reply) => replies.insert(kind(format!("{reply:?}"))),
            Err(rejection) => rejections.insert(kind(format!("{rejection:?}"))),
        };
    }
    assert_eq!(Vec::from_iter(replies), ["LeaseRenewed", "MirrorEnded", "Opened", "Plain", "Withheld"]);
    assert_eq!(
        Vec::from_iter(rejections),
        ["MirrorOvertaken", "Plain", "TokenRevoked", "Withheld", "WrongCell"]
    );
}

fn causes_of_moves() -> Vec<MoveCause> {
    let text = || "an error".to_owned();
    vec![
        MoveCause::Untyped(text()),
        MoveCause::FailedStep(text()),
        MoveCause::RootCertificate,
        MoveCause::ChangedPassword,
        MoveCause::TakenFence,
        MoveCause::LateWrites,
        MoveCause::LateRenewal,
        MoveCause::SlowHashes { ttl: 2, safe: 5, cost: 10 },
        MoveCause::Distance { ttl: 2, safe: 5 },
        MoveCause::LostFence,
        MoveCause::OwnRevision(3),
        MoveCause::LostHistory,
        MoveCause::EmptyRevision(4),
        MoveCause::RefusedRevision(5, text()),
        MoveCause::StalledCopy(text()),
        MoveCause::StalledStandby(text()),
        MoveCause::SlowStandby,
        MoveCause::Alarms(vec![Alarm { member: 9, is_corruption: true }]),
        MoveCause::StuckFence(text()),
        MoveCause::Writable(text()),
        MoveCause::Blocked,
        MoveCause::DifferentKeys(6),
        MoveCause::DifferentRead(7),
        MoveCause::LostRevision(8),
        MoveCause::Compacted,
        MoveCause::YieldedKeys { is_copy: true },
    ]
}

impl History {
    /// The causes of the embargoes, in alphabetical order.
    fn embargoes(&self) -> Vec<&'static str> {
        Vec::from_iter(BTreeSet::from_iter(notices(&self.state).iter().map(|it| it.embargo.cause.name())))
    }

    fn take_over(&mut self, id: u64, west: &History, source: Scope, target: Scope, end: End) {
        self.send(addition(id, west, source, target)).unwrap();
        let overtaken = self.catching_up(id, west).remove(0);
        self.catch_up(id, west);
        self.send(overtaken).unwrap_err();
        let lock_delay_ms = (end == End::Switch).then_some(500);
        self.act(id, Action::TakeOver { now_ms: 1_800_000_000_000, lock_delay_ms, end });
    }

    /// The version is raised while locks wait because of a promotion, a rollback and a restart.
    fn converted_waits(&mut self, west: &History) {
        self.tagged(NoteMembers::Suspend(1)).unwrap_err();
        self.send(write("/lent/a", "")).unwrap();
        self.take_over(1, west, tree("/s"), tree("/early"), End::Promotion);
        self.hear_north(&[("/lent", Tenure::Mirrored)], None);
        self.restart();
        let lost = Progress {
            history: HISTORY_ID,
            timeline: 77,
            revision: u64::MAX,
            key_revision: 1,
            lock_ttl: 300,
        };
        self.hear_north(&[("/lent", Tenure::Mirrored)], Some(lost));
        self.restart();
        self.raise(7, 9).unwrap();
        // Version 6 stores no cause for a wait of all keys, so that of the rollback counts as a restore.
        assert_eq!(self.embargoes(), ["promotion", "restart", "restore", "rollback"]);
        assert!(!self.can_lock("/early/a"));
        self.pass(700_000);
        assert!(self.can_lock("/early/a"));
    }

    fn roster(&mut self) {
        self.spares();
        let replaced = NoteMembers::Replaced(Replacement { old: 2, new: 6, unix_ms: 77 });
        for note in [
            NoteMembers::Folders(vec![(1, 0), (2, 40)]),
            NoteMembers::Folders(vec![(2, 30), (3, 50)]),
            replaced.clone(),
            replaced,
            NoteMembers::Suspend(1),
            NoteMembers::EndSuspension,
            NoteMembers::Suspend(3_600_000),
            NoteMembers::EndSuspension,
        ] {
            self.tagged(note).unwrap();
        }
        let roster = roster(&self.state);
        assert_eq!((roster.folders[&2], roster.replacements), (40, 1));
        assert!(roster.suspended_until_ms.is_some());
    }

    fn open_with(&mut self, session: SessionId, text: &str, options: Vec<OpenOption>) -> Outcome {
        let opening = open(text, Some(Creation { parents: true, ..creation(NodeKind::File, true) }));
        self.run_if(self.next_of(session), Command::OpenNode(opening), conditions(|it| it.opening = options))
    }

    fn options_of_openings(&mut self) {
        let permits = |count| OpenOption::Permits(NonZeroU32::new(count).unwrap());
        for (owner, is_granted) in [("first", true), ("second", true), ("third", false)] {
            let session = self.session();
            let options =
                vec![OpenOption::Acquire { shared: true }, permits(2), OpenOption::Owner(owner.into())];
            let answer = self.open_with(session, "/semaphore", options).unwrap();
            assert_eq!(matches!(answer, Answer::Txn { .. }), is_granted, "{answer:?}");
        }
        let session = self.session();
        refused(self.open_with(session, "/semaphore", vec![permits(3)]), "same number");
        refused(self.open_with(session, "/semaphore", vec![permits(u32::MAX)]), "can have 1 to");
        let options = vec![OpenOption::Acquire { shared: false }, OpenOption::EphemeralParents];
        self.open_with(session, "/orders/7/payment", options).unwrap();
        self.by(session, Command::EndSession(EndSession { session })).unwrap();
        assert!(self.state.node(&path("/orders")).is_none());
    }

    fn typed_move(&mut self) {
        self.step(begin()).unwrap();
        for step in [ImportStep::Begin, ImportStep::Finish(self.state.keyspace().totals())] {
            self.send(self.call(Operation::Import(1, step))).unwrap();
        }
        for cause in causes_of_moves() {
            self.step(MoveStep::Because(cause, Consequence::Report(1))).unwrap();
        }
        self.enter(&[Phase::Preparing, Phase::Switching, Phase::Leading]);
        // The compaction keeps what the standby has yet to repeat.
        for operation in [
            Operation::Grant { id: 7, ttl: 60 },
            Operation::Renew(7),
            put("moved", 0),
            put("moved", 7),
            Operation::Compact(4),
        ] {
            self.send(self.call(operation)).unwrap();
        }
        assert!(has_held_history(self.state.keyspace().store()));
        self.step(MoveStep::Because(MoveCause::LostFence, Consequence::Enter(Phase::Alone))).unwrap();
        self.step(MoveStep::Because(MoveCause::DifferentKeys(4), Consequence::Differ)).unwrap();
        self.restart();
        assert!(self.state.returns_alone());
        self.enter(&[Phase::Alone]);
        self.step(MoveStep::End).unwrap();
        self.pass(700_000);
    }

    fn tagged_capacity(&mut self) {
        for (is_of_disk, limit) in [(false, "memory"), (true, "disk")] {
            self.tagged(SetCapacity { bytes: Some(100), is_of_disk }).unwrap();
            refused(self.send(write("/large", vec![1; 100])), limit);
        }
        self.tagged(SetCapacity { bytes: Some(1 << 30), is_of_disk: true }).unwrap();
    }

    fn embargoes_of_mirrors(&mut self, west: &History) {
        self.take_over(2, west, tree("/s"), tree("/promoted"), End::Promotion);
        self.take_over(3, west, tree("/moved"), tree("/moved"), End::Switch);
        self.take_over(4, west, keys("s/"), keys("failed over/"), End::FailOver);
        assert_eq!(self.embargoes(), ["promotion", "switch"]);
        assert!(has_moved(&self.state, &path("/moved/a")));
        assert!(!self.can_lock("/moved/a"));
        for operation in [Operation::Grant { id: 8, ttl: 60 }, put("failed over/lock/8", 8)] {
            self.send(self.call(operation)).unwrap();
        }
        assert!(self.state.keyspace().store().get(b"failed over/lock/8").is_none());
        let waiter = self.session();
        let handle = self.open_file(waiter, "/promoted/a");
        self.by(waiter, acquire(handle, false, true)).unwrap();
        self.pass(700_000);
        assert_eq!(self.state.lock(&path("/promoted/a")).unwrap().holders().count(), 1);
    }

    /// Hears what another cell does with `/lent`.
    fn hear(&mut self, cell: &str, tenure: Tenure) {
        let holding = Holding { source: tree("/lent"), history: HISTORY_ID, target: tree("/lent"), tenure };
        let declaration = Declaration { cell: cell.into(), history: 3, holdings: vec![holding], seen: None };
        let command = self.state.answer_declaration("east", &Principal::superuser(), &declaration);
        self.send(command.unwrap().expect("it is news")).unwrap();
    }

    /// A restart waits only for a listed cell, until it is heard or the time is over. A fail-over has no such end.
    fn embargoes_of_holders(&mut self) {
        self.hear("unlisted", Tenure::Mirrored);
        self.restart();
        assert_eq!(self.state.awaited_holders(), ["north"]);
        assert!(!self.can_lock("/lent/a"));
        self.pass(RESTART_WAIT_MS);
        assert!(self.can_lock("/lent/a"));
        self.restart();
        self.hear("north", Tenure::Mirrored);
        assert!(self.can_lock("/lent/a"));
        self.hear("north", Tenure::FailedOver(1));
        self.pass(700_000);
        assert_eq!(self.embargoes(), ["fail_over"]);
        assert!(!self.can_lock("/lent/a"));
    }
}
