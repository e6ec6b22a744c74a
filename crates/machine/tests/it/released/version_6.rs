//! A history of what version 6 added: each tagged command, each step of a move and each new action of a mirror, and the
//! rules that changed (docs/formats.md).

use bramah_machine::internal::moving::{Change, Move, MoveStep, Phase};
use bramah_machine::internal::{
    BeginTimeline, Lapse, LiftFence, RecordLapses, RevokeSession, SetCapacity, SetSpare, Standby, Tagged,
    encode_tagged, is_revoked, lapse_of, standbys,
};
use bramah_machine::keyspace::{ImportStep, KeyRange, Operation};
use bramah_machine::mirror::{
    Action, Declaration, End, Holding, MirrorCommand, NoteProgress, Pause, Progress, Scope, SourcePast,
    Tenure,
};
use bramah_machine::{
    Answer, CloseHandles, Command, Conditions, DeclareCache, EndSession, HandleId, Identity, NodeKind,
    Outcome, Principal, SessionId,
};

use super::history::{History, acquire, ann, creation, delete, directory, open, path};
use super::version_5::{addition, put, refused, tree, write};

pub(super) const HISTORY_ID: u64 = 0x0123_4567_89ab_cdef;

pub(super) fn told() -> History {
    let (mut east, mut west) = (History::new(), History::new());
    west.raise(6, 2).unwrap();
    east.before_version_6();
    east.raise(6, 9).unwrap();
    east.send(east.map("")).unwrap();
    east.lapses();
    east.spares();
    east.openings_that_acquire();
    east.former_holders();
    east.merged_caches();
    east.move_from_etcd();
    east.reserves();
    east.switches_of_mirrors(&mut west);
    east.holders_and_fence();
    refused(east.step(begin()), "has been used");
    east
}

pub(super) fn begin() -> MoveStep {
    let (addresses, advertised) = (vec!["e:1".into(), "b:1".into()], vec!["a:1".into(), "b:1".into()]);
    MoveStep::Begin { addresses, advertised, cluster: 1, secret: Some(5) }
}

pub(super) fn keys(prefix: &'static str) -> Scope {
    Scope::Keys(prefix.into())
}

impl History {
    pub(super) fn tagged_by(&mut self, identity: &Identity, command: &impl Tagged) -> Outcome {
        self.time_ms += 3;
        self.encoded_entry(vec![encode_tagged(identity, command, &Conditions::NONE).unwrap()]).remove(0)
    }

    pub(super) fn tagged(&mut self, command: impl Tagged) -> Outcome {
        self.tagged_by(&Identity::Anonymous, &command)
    }

    pub(super) fn open_file(&mut self, session: SessionId, text: &str) -> HandleId {
        self.open(session, open(text, Some(creation(NodeKind::File, false))))
    }

    /// Whether a new session gets the lock at once.
    pub(super) fn can_lock(&mut self, text: &str) -> bool {
        let session = self.session();
        let handle = self.open_file(session, text);
        let is_granted = self.by(session, acquire(handle, false, false)).is_ok();
        self.by(session, Command::EndSession(EndSession { session })).unwrap();
        is_granted
    }

    pub(super) fn pass(&mut self, milliseconds: u64) {
        self.time_ms += milliseconds;
        self.send(Command::PassTime).unwrap();
    }

    fn before_version_6(&mut self) {
        self.raise(5, HISTORY_ID).unwrap();
        let session = self.session();
        self.tagged(RevokeSession { session }).unwrap_err();
        self.by(session, Command::OpenNode(open("/", None).acquiring(false))).unwrap_err();
    }

    fn lapses(&mut self) {
        let (revoked, silent, gone) = (self.session(), self.session(), SessionId(9_999));
        self.tagged_by(&Identity::sessionless(ann(), None), &RevokeSession { session: revoked }).unwrap_err();
        self.tagged(RevokeSession { session: gone }).unwrap_err();
        self.tagged(RevokeSession { session: revoked }).unwrap();
        assert!(is_revoked(&self.state, revoked));
        let (due, ends) = (Some(Lapse::Due(self.time_ms)), Some(Lapse::Ends(self.time_ms + 12_000)));
        for (term, lapses) in [
            (1, vec![(silent, due), (revoked, ends), (gone, due)]),
            (0, vec![(silent, ends)]),
            (1, vec![(silent, None), (revoked, None)]),
            (1, vec![(silent, due)]),
        ] {
            self.tagged(RecordLapses { term, lapses }).unwrap();
        }
        assert_eq!([silent, revoked].map(|session| lapse_of(&self.state, session)), [due, ends]);
    }

    pub(super) fn spares(&mut self) {
        let roles = [
            Standby::Spare,
            Standby::Readmitted { voters: 3 },
            Standby::Replacing { old: 2 },
            Standby::Spare,
        ];
        for (replica, role) in (4..).zip(roles) {
            self.tagged(SetSpare { replica, role: Some(role) }).unwrap();
        }
        self.tagged(SetSpare { replica: 7, role: None }).unwrap();
        assert_eq!(standbys(&self.state).len(), 3);
    }

    fn openings_that_acquire(&mut self) {
        for (text, shared, is_granted) in
            [("/own", false, true), ("/own", true, false), ("/shared", true, true), ("/shared", true, true)]
        {
            let (session, opening) = (self.session(), open(text, Some(creation(NodeKind::File, true))));
            let answer = self.by(session, Command::OpenNode(opening.acquiring(shared))).unwrap();
            assert_eq!(matches!(answer, Answer::Txn { .. }), is_granted, "{answer:?}");
        }
    }

    /// The lock of a deleted node waits for its holder, and the next node continues its generation.
    fn former_holders(&mut self) {
        let holder = self.session();
        let handles = ["/confirmed", "/unconfirmed"].map(|text| {
            let handle = self.open_file(holder, text);
            self.by(holder, acquire(handle, false, false)).unwrap();
            self.send(Command::Delete(delete(text))).unwrap();
            assert!(!self.can_lock(text));
            handle
        });
        self.by(holder, Command::CloseHandles(CloseHandles { handles: vec![handles[0]] })).unwrap();
        assert!(self.can_lock("/confirmed"));
    }

    fn merged_caches(&mut self) {
        let session = self.session();
        self.send(directory("/cached", false)).unwrap();
        for number in 0..20 {
            let declaration = DeclareCache { path: path(&format!("/cached/{number}")) };
            self.by(session, Command::DeclareCache(declaration)).unwrap();
        }
    }

    pub(super) fn step(&mut self, step: MoveStep) -> Outcome {
        let turn = self.state.etcd_link().map_or(7, |link| link.turn);
        self.tagged(Move { turn, step })
    }

    pub(super) fn enter(&mut self, phases: &[Phase]) {
        for &phase in phases {
            self.step(MoveStep::Enter { phase, revision: None, why: format!("{phase:?}") }).unwrap();
            self.send(self.call(put("moved", 0))).unwrap();
        }
    }

    pub(super) fn restart(&mut self) {
        self.tagged(BeginTimeline { id: self.entries.len() as u64, after_restart: true }).unwrap();
    }

    fn move_from_etcd(&mut self) {
        self.step(begin()).unwrap();
        self.enter(&[Phase::Discarded]);
        self.step(begin()).unwrap();
        for step in [ImportStep::Begin, ImportStep::Finish(self.state.keyspace().totals())] {
            self.send(self.call(Operation::Import(1, step))).unwrap();
        }
        assert_eq!(self.state.move_phase(), Some(Phase::Following));
        refused(self.step(begin()), "already");
        let copy = |key: &'static str, lease| vec![Change::Put(key.into(), "v".into(), lease)];
        let removal = vec![Change::Delete(KeyRange::key("a".into()))];
        let revisions = vec![copy("a", 0), copy("b", 5), copy("c", 6), removal, vec![Change::Revoke(6)]];
        for step in [
            MoveStep::Copy { after: 1, revisions },
            MoveStep::Align { leases: vec![(5, Some(60)), (6, None)], compacted: 2 },
            MoveStep::Report { reached: 6, trouble: "slow".into() },
            MoveStep::Compared { revision: 6, difference: String::new() },
            MoveStep::SetAuthRevision(3),
            MoveStep::SetMembers(vec!["a:1".into(), "c:1".into()]),
            MoveStep::SetPauses { bcrypt_cost: Some(10), shortest_ttl: 2 },
            MoveStep::SetFenceDigest(11),
        ] {
            self.step(step).unwrap();
        }
        refused(self.step(MoveStep::Copy { after: 1, revisions: Vec::new() }), "gone on");
        refused(self.tagged(Move { turn: 1, step: MoveStep::End }), "gone on");
        self.enter(&[Phase::Preparing, Phase::Opening, Phase::Following]);
        self.enter(&[Phase::Preparing, Phase::Switching, Phase::Leading]);
        self.step(MoveStep::SetLockTtl(90)).unwrap();
        self.enter(&[Phase::Draining]);
        self.step(MoveStep::Renew { id: 5, ttl: 60 }).unwrap();
        self.restart();
        assert_eq!(self.state.move_phase(), Some(Phase::Returning));
        self.enter(&[Phase::Leading, Phase::Alone]);
        self.step(MoveStep::Compared { revision: 7, difference: "a key".into() }).unwrap();
        self.restart();
        self.step(MoveStep::End).unwrap();
        self.tagged(BeginTimeline { id: 1, after_restart: false }).unwrap();
        self.pass(700_000);
    }

    /// A full cell says what limits it, and still has room for a lock.
    fn reserves(&mut self) {
        // The reserve is a share of the capacity.
        self.send(write("/filler", vec![0; 40_000])).unwrap();
        for (is_of_disk, limit) in [(false, "memory"), (true, "disk")] {
            self.set_capacity(SetCapacity { bytes: Some(self.state.memory_bytes()), is_of_disk }.encode())
                .unwrap();
            refused(self.send(write("/large", vec![1; 100])), limit);
            assert!(self.can_lock(&format!("/reserve for {limit}")));
        }
        self.set_capacity(Some(1 << 30)).unwrap();
        self.send(Command::Delete(delete("/filler"))).unwrap();
    }

    pub(super) fn act(&mut self, id: u64, action: Action) {
        self.send(self.mirror(id).command(action)).unwrap();
    }

    fn switches_of_mirrors(&mut self, west: &mut History) {
        west.send(write("/s/a", "1")).unwrap();
        for operation in [Operation::Grant { id: 5, ttl: 60 }, put("s/a", 0), put("s/l", 5)] {
            west.send(west.call(operation)).unwrap();
        }
        let progress = Progress { history: 2, timeline: 3, revision: 1, key_revision: 3, lock_ttl: 120 };
        self.tagged(NoteProgress { cell: "west".into(), progress }).unwrap();
        for (id, source, target, end, lock_delay_ms) in [
            (1, tree("/s"), tree("/promoted"), End::Promotion, None),
            (2, tree("/s"), tree("/switched"), End::Switch, Some(500)),
            (3, keys("s/"), keys("failed over/"), End::FailOver, None),
            (4, keys("s/"), keys("switched/"), End::Switch, Some(500)),
        ] {
            self.send(addition(id, west, source, target)).unwrap();
            self.catch_up(id, west);
            let (at, past) = (self.mirror(id).position(), SourcePast::default().before_step(3, 1));
            for action in [Action::Past { at, past }, Action::Pause, Action::Resume] {
                self.act(id, action);
            }
            self.act(id, Action::TakeOver { now_ms: 1_800_000_000_000, lock_delay_ms, end });
        }
        assert!(!self.can_lock("/promoted/a"));
        self.send(self.call(Operation::Grant { id: 8, ttl: 60 })).unwrap();
        self.send(self.call(put("failed over/lock/8", 8))).unwrap();
        self.send(MirrorCommand::new(0, tree("/"), Action::ForgetLeases)).unwrap();

        let (cell, source) = ("west".to_owned(), tree("/s"));
        let summary = west.state.mirror_summary(&Principal::superuser(), &source).unwrap();
        let handing = Action::HandOver { cell, source, summary, now_ms: 77, pause: Pause::Switch };
        self.send(MirrorCommand::new(5, tree("/switched"), handing)).unwrap();
        self.act(5, Action::Confirm);
        self.send(addition(6, west, tree("/s"), tree("/removed"))).unwrap();
        self.act(6, Action::Remove);
        self.pass(700_000);
    }

    pub(super) fn hear_north(&mut self, holdings: &[(&str, Tenure)], seen: Option<Progress>) {
        let holding = |&(top, tenure): &(&str, _)| Holding {
            source: tree(top),
            history: HISTORY_ID,
            target: tree(top),
            tenure,
        };
        let declaration = Declaration {
            cell: "north".into(),
            history: 3,
            holdings: holdings.iter().map(holding).collect(),
            seen,
        };
        let command = self.state.answer_declaration("east", &Principal::anonymous(), &declaration);
        let mut encoded = postcard::to_stdvec(&command.unwrap().expect("it is news")).unwrap();
        // The release also sent what the other cell had seen of a lost past, in the last two fields.
        encoded.truncate(encoded.len() - 2);
        encoded.extend(postcard::to_stdvec(&(seen.is_some(), seen.map(|seen| seen.lock_ttl))).unwrap());
        self.send(postcard::from_bytes::<MirrorCommand>(&encoded).unwrap()).unwrap();
    }

    /// After a restart, another cell shows that this one has lost a switch and a mount.
    fn holders_and_fence(&mut self) {
        for text in ["/lent/a", "/given/a", "/mounted/a"] {
            self.send(write(text, "")).unwrap();
        }
        self.hear_north(&[("/lent", Tenure::Mirrored)], None);
        self.restart();
        assert!(!self.can_lock("/lent/lock"));
        let lost = Progress {
            history: HISTORY_ID,
            timeline: 77,
            revision: u64::MAX,
            key_revision: 1,
            lock_ttl: 300,
        };
        self.hear_north(&[("/given", Tenure::Switched(1)), ("/mounted", Tenure::Mounted)], Some(lost));
        assert!(self.state.is_fenced());
        self.send(write("/fenced", "")).unwrap_err();
        self.tagged(LiftFence { overrules: false }).unwrap_err();
        self.tagged(LiftFence { overrules: true }).unwrap();
        assert!(!self.can_lock("/rolled back"));
    }
}
