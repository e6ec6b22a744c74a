//! `DeclareCache`: a session may cache the nodes of a subtree from now on (guarantee C-3).

use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Touches, Use};
use crate::names::id::SessionId;
use crate::names::path::Path;
use crate::results::invalid::Invalid;
use crate::results::outcome::{Answer, Outcome, Refusal};
use crate::state::State;

/// Allows the session to cache a node and everything below it, until the session ends. The node need not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct DeclareCache {
    /// The top of the subtree.
    pub path: Path,
}

impl Definition for DeclareCache {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 4,
            sender: Sender::Reader(&self.path),
            touches: Touches::Node(&self.path, Use::Read),
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, caller, .. }: Context<'_>) -> Outcome {
        let session = caller.session()?;
        state.check_caching()?;
        let subtree = state.tree.own(self.path);
        let Err(too_many) = state.declarations.add(session, subtree.clone()) else { return Ok(Answer::Done) };
        let merged =
            state.session(session).filter(|_| state.rules.merges_cached_subtrees()).and_then(|owner| {
                let permissions = state.permissions(&owner.principal);
                state.declarations.merged(session, &subtree, |top| permissions.read(top).is_ok())
            });
        let merged = merged.ok_or(Refusal::Invalid(too_many))?;
        state.declarations.remove(session);
        merged
            .into_iter()
            .try_for_each(|path| state.declarations.add(session, path))
            .map_err(Refusal::Invalid)?;
        Ok(Answer::Done)
    }
}

impl State {
    /// Refuses caching if the cell version does not support it. A front end calls this before it proposes
    /// [`DeclareCache`], because older binaries cannot decode that command.
    pub fn check_caching(&self) -> Result<(), Refusal> {
        match self.rules.has_caches() {
            true => Ok(()),
            false => Err(Refusal::Invalid(Invalid::NoCaching { version: self.version() })),
        }
    }

    /// Whether any session may cache anything.
    pub fn has_cached_subtrees(&self) -> bool {
        !self.declarations.by_session.is_empty()
    }

    /// The subtrees that a session may cache.
    pub fn subtrees_of(&self, session: SessionId) -> &[Path] {
        self.declarations.of(session)
    }

    /// A view of only the subtrees that sessions may cache. While it is kept, it holds no overwritten data.
    #[doc(hidden)]
    pub fn only_cached_subtrees(&self) -> State {
        State { declarations: self.declarations.clone(), ..State::new() }
    }

    /// How many sessions have declared exactly this subtree.
    pub fn sessions_caching(&self, subtree: &Path) -> u64 {
        self.declarations.by_path.get(subtree).copied().unwrap_or(0)
    }

    /// The sessions that may cache, each with its subtrees.
    pub fn cached_subtrees(&self) -> impl ExactSizeIterator<Item = (SessionId, &[Path])> {
        self.declarations.by_session.iter().map(|(session, subtrees)| (*session, &**subtrees))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, RaiseVersion, SetAcl};
    use crate::limits::MAX_CACHED_SUBTREES;
    use crate::names::principal::AclNames;
    use crate::rules::{CACHING_VERSION, LAPSE_VERSION};
    use crate::testing::{Cell, path};

    fn declare(text: &str) -> Command {
        Command::DeclareCache(DeclareCache { path: path(text) })
    }

    fn declared(state: &State) -> Vec<(SessionId, Vec<&str>)> {
        let all = state.cached_subtrees();
        all.map(|(session, subtrees)| (session, subtrees.iter().map(Path::as_str).collect())).collect()
    }

    /// Guarantee C-3.
    #[test]
    fn declarations_survive_a_snapshot_and_end_with_their_session() {
        let mut cell = Cell::newest();
        let (first, second) = (cell.open_session(), cell.open_session());
        for (session, subtree) in [(first, "/b"), (first, "/b/inside"), (first, "/a"), (second, "/b")] {
            assert_eq!(cell.by(session, declare(subtree)), Ok(Answer::Done));
        }
        let mut snapshot = Vec::new();
        cell.state.write_snapshot(&mut snapshot).unwrap();
        cell.state = State::read_snapshot(&mut &snapshot[..]).unwrap();
        assert_eq!(declared(&cell.state), [(first, vec!["/b", "/a"]), (second, vec!["/b"])]);

        cell.die(first);
        assert_eq!(declared(&cell.state), [(second, vec!["/b"])]);
        cell.die(second);
        assert!(!cell.state.has_cached_subtrees() && cell.state.declarations.by_path.is_empty());
    }

    #[test]
    fn the_number_and_the_length_of_subtrees_are_limited() {
        let mut cell = Cell::with(&[]);
        cell.run(Command::RaiseVersion(RaiseVersion { to: LAPSE_VERSION - 1 })).unwrap();
        let (many, long) = (cell.open_session(), cell.open_session());
        for number in 0..MAX_CACHED_SUBTREES {
            cell.by(many, declare(&format!("/{number}"))).unwrap();
        }
        let too_many = Err(Refusal::Invalid(Invalid::TooManyCachedSubtrees));
        assert_eq!(cell.by(many, declare("/more")), too_many);
        assert_eq!(cell.by(many, declare("/0/inside")), Ok(Answer::Done));
        assert_eq!(cell.by(long, declare(&format!("/{}", "x".repeat(255)).repeat(9))), too_many);
    }

    /// Guarantee C-3.
    #[test]
    fn further_subtrees_are_merged_as_deep_down_as_possible() {
        let mut cell = Cell::newest();
        let session = cell.open_session();
        let users = (2..MAX_CACHED_SUBTREES).map(|number| format!("/app/users/{number}"));
        for subtree in users.chain(["/app/a", "/b", "/c"].map(String::from)) {
            assert_eq!(cell.by(session, declare(&subtree)), Ok(Answer::Done));
        }
        assert_eq!(declared(&cell.state), [(session, vec!["/app/a", "/b", "/c", "/app/users"])]);
        let counts = ["/app/users", "/app/users/2"].map(|text| cell.state.sessions_caching(&path(text)));
        assert_eq!(counts, [1, 0]);
    }

    #[test]
    fn subtrees_are_not_merged_into_a_directory_that_the_session_may_not_read() {
        let mut cell = Cell::newest();
        let session = cell.open_session();
        (0..MAX_CACHED_SUBTREES).for_each(|number| drop(cell.by(session, declare(&format!("/{number}")))));
        let merged = |readable: &str| {
            cell.state.declarations.merged(session, &path("/more"), |top| top.as_str() == readable)
        };
        assert_eq!((merged("/"), merged("/more")), (Some(vec![Path::root()]), None));
    }

    #[test]
    fn it_needs_the_version_a_session_and_the_right_to_read() {
        let mut cell = Cell::with(&["/secret"]);
        cell.run(Command::RaiseVersion(RaiseVersion { to: CACHING_VERSION - 1 })).unwrap();
        let session = cell.open_session();
        assert_eq!(cell.by(session, declare("/a")), Err(Refusal::Invalid(Invalid::NoCaching { version: 3 })));

        cell.run(Command::RaiseVersion(RaiseVersion { to: CACHING_VERSION })).unwrap();
        assert_eq!(cell.refused(declare("/a")), Refusal::Invalid(Invalid::NoSession));
        let names = AclNames { read: "nobody".into(), ..AclNames::default() };
        cell.run(Command::SetAcl(SetAcl { path: path("/secret"), names, if_generation: None })).unwrap();
        assert!(matches!(cell.by(session, declare("/secret")), Err(Refusal::NotPermitted { .. })));
        assert!(!cell.state.has_cached_subtrees());
    }
}
