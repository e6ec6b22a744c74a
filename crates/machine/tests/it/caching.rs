//! What a leader invalidates is enough: nothing that stays cached ever changes (guarantee C-1).

use std::collections::{BTreeMap, VecDeque};

use bramah_machine::caching::{Footprint, PendingWrites};
use bramah_machine::{
    AclNames, Acquire, CancelAcquire, CloseHandles, Command, Creation, DeclareCache, Delete, DeleteTree,
    DirectoryEntry, ExpireSession, HandleId, Identity, Mode, Moment, NEWEST_VERSION, NodeKind, OnHandle,
    OpenNode, Path, Principal, RaiseVersion, Refusal, Release, Request, RevokeHandle, SessionId, SetAcl,
    SetContents, Stat, State,
};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::generate::{NOW, lock_commands, open_session, paths, tree_commands};

const LOCK_DELAY_MS: u32 = 5_000;
const WRITERS: usize = 4;

/// What can be read at a path. The metadata has the generation of the contents.
type Readable = Result<(Stat, Vec<DirectoryEntry>), std::mem::Discriminant<Refusal>>;

/// A leader with a client that caches whatever it may.
struct Leader {
    state: State,
    moment: Moment,
    reader: SessionId,
    writers: [SessionId; WRITERS],
    numbers: u64,
    /// The session of each handle that was asked for.
    openers: Vec<SessionId>,
    pending: PendingWrites,
    under_way: VecDeque<(Request, Footprint)>,
    cached: BTreeMap<Path, Readable>,
}

impl Leader {
    fn new() -> Self {
        let mut state = State::new();
        let (reader, writers) = (open_session(&mut state), [(); WRITERS].map(|()| open_session(&mut state)));
        let raise = Command::RaiseVersion(RaiseVersion { to: NEWEST_VERSION });
        let declare = Command::DeclareCache(DeclareCache { path: Path::root() });
        let first = Identity::Session { session: reader, number: 1, confirmed: 0 };
        for (identity, command) in [(Identity::Anonymous, raise), (first, declare)] {
            state.apply(Request { identity, command }, NOW, &mut Vec::new()).unwrap();
        }
        Self {
            state,
            moment: NOW,
            reader,
            writers,
            numbers: 0,
            openers: Vec::new(),
            pending: PendingWrites::default(),
            under_way: VecDeque::new(),
            cached: BTreeMap::new(),
        }
    }

    fn read(&self, path: &Path) -> Readable {
        let anybody = Principal::anonymous();
        let read = self
            .state
            .permissions(&anybody)
            .read(path)
            .and_then(|node| Ok((node.stat()?, node.directory(None, usize::MAX).unwrap_or_default().0)));
        read.map_err(|refusal| std::mem::discriminant(&refusal))
    }

    fn cache(&mut self, path: &Path) -> bool {
        if !self.cached.contains_key(path) && self.pending.may_cache(&self.state, self.reader, path, &mut 0) {
            self.cached.insert(path.clone(), self.read(path));
        }
        self.cached.contains_key(path)
    }

    fn propose(&mut self, session: SessionId, command: Command) {
        self.numbers += 1;
        let identity = match command {
            Command::ExpireSession(_) | Command::RevokeHandle(_) | Command::PassTime => Identity::Anonymous,
            _ => Identity::Session { session, number: self.numbers, confirmed: 0 },
        };
        let request = Request { identity, command };
        let footprint = self.pending.add(&self.state, std::slice::from_ref(&request));
        self.cached.retain(|path, _| !footprint.touches.iter().any(|touch| touch.affects(path, &self.state)));
        self.under_way.push_back((request, footprint));
    }

    fn apply_next(&mut self) {
        let Some((request, footprint)) = self.under_way.pop_front() else { return };
        let _ = self.state.apply(request.clone(), self.moment, &mut Vec::new());
        self.pending.remove(footprint);
        for (path, cached) in &self.cached {
            assert_eq!(self.read(path), *cached, "{path} is stale after {request:?}");
        }
    }

    fn run(&mut self, writer: usize, command: Command) {
        self.propose(self.writers[writer], command);
        self.apply_next();
    }

    /// Makes a random command refer to a handle that exists, or is about to, and sends it in the session of that handle.
    fn propose_sensible(&mut self, writer: usize, mut command: Command) {
        let mut session = self.writers[writer];
        if let Command::OpenNode(open) = &mut command {
            open.mode.write |= writer > 0;
            self.openers.push(session);
        }
        let handle = match &mut command {
            Command::Acquire(Acquire { handle, .. })
            | Command::CancelAcquire(CancelAcquire { handle })
            | Command::Release(Release { handle })
            | Command::RevokeHandle(RevokeHandle { handle, .. })
            | Command::OnHandle(OnHandle { handle, .. }) => Some(handle),
            Command::CloseHandles(CloseHandles { handles }) => handles.first_mut(),
            _ => None,
        };
        if let Some(handle) = handle {
            let of = |session| self.state.handles_of(session).map(move |(id, _)| (id, session));
            let mut known: Vec<_> = self.writers.into_iter().flat_map(of).collect();
            let next = HandleId(known.iter().map(|(id, _)| id.0).max().unwrap_or(0) + 1);
            known.push((next, self.openers.last().copied().unwrap_or(session)));
            (*handle, session) = known[handle.0 as usize % known.len()];
        }
        if let Command::RevokeHandle(revoke) = &mut command {
            revoke.session = session;
        }
        self.propose(session, command);
    }
}

fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

fn set(text: &str, contents: &'static str) -> Command {
    let contents = contents.into();
    Command::SetContents(SetContents { path: path(text), contents, if_generation: None, parents: true })
}

fn open(path: Path, kind: NodeKind, ephemeral: bool) -> Command {
    let creation = Creation { must: false, kind, ephemeral, contents: "".into(), acl: None, parents: true };
    let mode = Mode { read: true, write: true, change_acl: false };
    Command::OpenNode(OpenNode {
        path,
        mode,
        create: Some(creation),
        lock_delay_ms: LOCK_DELAY_MS,
        within: None,
    })
}

fn expire(session: SessionId) -> Command {
    Command::ExpireSession(ExpireSession { session, term: NOW.term })
}

#[derive(Clone, Debug)]
enum Step {
    Propose(usize, Command),
    Expire(usize),
    Apply,
    PassLockDelay,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let chain = prop_oneof![Just("/a"), Just("/a/a"), Just("/a/a/a")];
    let command = prop_oneof![
        4 => tree_commands(),
        8 => lock_commands(),
        2 => chain.prop_map(|text| open(path(text), NodeKind::Directory, true)),
        2 => paths().prop_map(|path| open(path, NodeKind::File, true)),
        1 => prop_oneof![
            Just(set("/acl/a", "*")),
            Just(set("/acl/a", "ann")),
            Just(Command::DeleteTree(DeleteTree { path: path("/acl") })),
        ],
    ];
    let step = prop_oneof![
        20 => (0..WRITERS, command).prop_map(|(writer, command)| Step::Propose(writer, command)),
        1 => (0..WRITERS).prop_map(Step::Expire),
        24 => Just(Step::Apply),
        1 => Just(Step::PassLockDelay),
    ];
    vec(step, 0..100)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    /// Guarantee C-1: with any number of requests under way.
    #[test]
    fn what_stays_cached_never_changes(steps in steps()) {
        let cached = ["/", "/a", "/b", "/a/a", "/a/b", "/b/a", "/a/a/a", "/a/a/b", "/a/b/a", "/c!/a/a"].map(path);
        let mut leader = Leader::new();
        for step in steps {
            for path in &cached {
                leader.cache(path);
            }
            match step {
                Step::Propose(writer, command) => leader.propose_sensible(writer, command),
                Step::Expire(writer) => leader.propose(leader.reader, expire(leader.writers[writer])),
                Step::Apply => leader.apply_next(),
                Step::PassLockDelay => leader.moment.time_ms += u64::from(LOCK_DELAY_MS),
            }
        }
    }
}

#[test]
fn a_write_invalidates_only_what_shows_it() {
    let all = ["/", "/a", "/a/b", "/a/b/file", "/a/b/missing", "/a/b/other", "/a/c"];
    let delete = Command::Delete(Delete { path: path("/a/b/file"), if_generation: None });
    for (command, invalidated) in
        [(set("/a/b/file", "new"), &["/a/b", "/a/b/file"][..]), (delete, &["/a", "/a/b", "/a/b/file"])]
    {
        let mut leader = Leader::new();
        ["/a/b/file", "/a/b/other", "/a/c"].into_iter().for_each(|file| leader.run(0, set(file, "old")));
        assert!(all.iter().all(|text| leader.cache(&path(text))));
        leader.propose(leader.writers[0], command);
        let uncacheable: Vec<_> = all.into_iter().filter(|text| !leader.cache(&path(text))).collect();
        assert_eq!(uncacheable, invalidated);
        leader.apply_next();
        assert!(all.iter().all(|text| leader.cache(&path(text))));
    }
}

#[test]
fn the_end_of_a_session_covers_the_handles_that_it_is_about_to_open() {
    let (mut leader, file) = (Leader::new(), path("/file"));
    leader.propose(leader.writers[0], open(file.clone(), NodeKind::File, true));
    leader.propose(leader.reader, expire(leader.writers[0]));
    leader.apply_next();
    assert!(!leader.cache(&file) && leader.cache(&path("/other")));
    leader.apply_next();
    assert!(leader.cache(&file));
}

#[test]
fn a_locked_node_is_cached_but_not_during_its_lock_delay() {
    let (mut leader, file) = (Leader::new(), path("/file"));
    for writer in [0, 1] {
        leader.run(writer, open(file.clone(), NodeKind::File, false));
        let handle = HandleId(writer as u64 + 1);
        leader.run(writer, Command::Acquire(Acquire { handle, shared: false, wait: true }));
    }
    assert!(leader.cache(&file));
    leader.run(0, expire(leader.writers[0]));
    assert!(!leader.cache(&file) && !leader.cache(&Path::root()) && leader.cache(&path("/other")));
    leader.moment.time_ms += u64::from(LOCK_DELAY_MS);
    leader.run(0, Command::PassTime);
    assert!(leader.cache(&file));
    assert_eq!(leader.state.stat(&file).unwrap().lock_generation, 2);
}

/// Guarantee A-2: invalidations would tell when a hidden node is written.
#[test]
fn nothing_is_cached_that_is_hidden_or_not_declared() {
    let mut leader = Leader::new();
    leader.run(0, set("/a/secret", "x"));
    leader.run(0, set("/a/open", "x"));
    let names = AclNames { read: "nobody".into(), ..AclNames::default() };
    leader.run(0, Command::SetAcl(SetAcl { path: path("/a/secret"), names, if_generation: None }));
    assert_eq!(["/a/secret", "/a", "/a/open"].map(|text| leader.cache(&path(text))), [false, false, true]);
    assert!(!leader.pending.may_cache(&leader.state, leader.writers[0], &path("/a/open"), &mut 0));
}

/// Guarantee A-2.
#[test]
fn a_caller_without_the_right_invalidates_nothing_unless_it_may_get_the_right() {
    let (mut leader, file) = (Leader::new(), path("/a/file"));
    leader.run(0, set("/a/file", "x"));
    let names = AclNames { write: "a".into(), change_acl: "a".into(), ..AclNames::default() };
    leader.run(0, set("/acl/a", "*"));
    for text in ["/a/file", "/a"] {
        leader
            .run(0, Command::SetAcl(SetAcl { path: path(text), names: names.clone(), if_generation: None }));
    }
    leader.run(0, set("/acl/a", "ann"));
    let delete = |text| Command::DeleteTree(DeleteTree { path: path(text) });
    let guess = Command::CloseHandles(CloseHandles { handles: vec![HandleId(99)] });
    for command in
        [delete("/"), delete("/a"), set("/a/file", "y"), open(file.clone(), NodeKind::File, false), guess]
    {
        leader.propose(leader.writers[0], command);
    }
    assert!(
        leader.under_way.iter().all(|(_, footprint)| footprint.touches.is_empty()) && leader.cache(&file)
    );

    assert!(leader.pending.still_covers(&leader.state, &leader.under_way[2].1));
    leader.propose(leader.writers[1], set("/acl/a", "*"));
    assert!(!leader.pending.still_covers(&leader.state, &leader.under_way[2].1));
    leader.propose(leader.writers[0], set("/a/file", "z"));
    (0..6).for_each(|_| leader.apply_next());
    assert!(!leader.cache(&file));
}

#[test]
fn repeated_touches_count_once() {
    let request = Request { identity: Identity::Anonymous, command: set("/acl/a", "*") };
    assert_eq!(PendingWrites::default().add(&State::new(), &vec![request; 256]).touches.len(), 1);
}

#[test]
fn nothing_is_cached_beside_requests_that_were_not_examined() {
    let mut leader = Leader::new();
    leader.pending.add_unexamined();
    assert!(!leader.cache(&path("/a")));
    leader.propose(leader.reader, expire(leader.writers[0]));
    leader.pending.remove_unexamined();
    assert!(!leader.cache(&path("/a")), "the session may have opened anything");
    leader.apply_next();
    assert!(leader.cache(&path("/a")));
}
