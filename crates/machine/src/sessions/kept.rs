//! What the state keeps of an outcome, so that a retry gets it again (guarantee S-6), and how much memory
//! that takes.

use crate::names::path::Path;
use crate::results::invalid::Invalid;
use crate::results::outcome::{Answer, Refusal};
use crate::results::rejection::Rejection;
use crate::results::reply::Reply;
use crate::results::response::Response;

/// Approximate size of an answer in memory, with its entry in the index.
const ANSWER_BYTES: u64 = 128;
/// Approximate size of each further answer in the answer of a transaction.
const PART_BYTES: u64 = 32;

/// The size of a kept outcome in memory. It depends on the outcome alone, not on the program that keeps it.
pub(crate) fn bytes_of(outcome: &Response) -> u64 {
    let encoded = match outcome {
        Ok(Reply::Plain(Answer::Txn { answers, .. })) => {
            return ANSWER_BYTES + PART_BYTES * answers.len() as u64;
        }
        Ok(Reply::Withheld { notice, .. }) => postcard::to_stdvec(notice),
        Ok(_) => return ANSWER_BYTES,
        Err(Rejection::Plain(refusal)) => postcard::to_stdvec(refusal),
        Err(failure) => postcard::to_stdvec(failure),
    };
    ANSWER_BYTES + encoded.map_or(0, |encoded| encoded.len() as u64)
}

/// The outcome that a retry gets: the same, but with long names shortened to their beginning and end. Callers
/// choose the names, and no quota limits what is kept.
pub(crate) fn abridged(outcome: &Response) -> Response {
    outcome.clone().map_err(|mut failure| {
        let names = match &mut failure {
            Rejection::Plain(refusal) => refusal.names(),
            Rejection::Withheld { path, .. } => vec![path],
            Rejection::WrongCell { .. } | Rejection::TokenRevoked | Rejection::MirrorOvertaken => Vec::new(),
        };
        names.into_iter().for_each(|path| *path = path.abridged());
        failure
    })
}

impl Refusal {
    /// The refusal as the rules of version 1 keep it: with the text that the program makes when it applies
    /// the command.
    pub(crate) fn with_text(self) -> Refusal {
        match self {
            Refusal::Invalid(reason) => Refusal::invalid(reason.to_string()),
            Refusal::TxnRefused { part, why } => Refusal::TxnRefused { part, why: Box::new(why.with_text()) },
            other => other,
        }
    }

    /// The names of nodes in the refusal.
    fn names(&mut self) -> Vec<&mut Path> {
        match self {
            Refusal::NotFound { path }
            | Refusal::AlreadyExists { path }
            | Refusal::WrongKind { path, .. }
            | Refusal::NotEmpty { path, .. }
            | Refusal::GenerationMismatch { path, .. }
            | Refusal::ValueMismatch { path, .. }
            | Refusal::OutOfRange { path, .. }
            | Refusal::TooLarge { path, .. }
            | Refusal::NodeDeleted { path, .. }
            | Refusal::HandleLacksRight { path, .. }
            | Refusal::NotPermitted { path, .. }
            | Refusal::LockHeld { path, .. }
            | Refusal::LockInUse { path, .. }
            | Refusal::LockNotHeld { path, .. }
            | Refusal::TooManyWaiters { path, .. }
            | Refusal::Invalid(
                Invalid::TooManyDeleted(path)
                | Invalid::TooManyCounted(path)
                | Invalid::NobodyLeft { path, .. },
            ) => vec![path],
            Refusal::ParentNotFound { path, parent: other }
            | Refusal::QuotaExceeded { path, directory: other, .. }
            | Refusal::Invalid(Invalid::NotWithin { path, directory: other, .. }) => vec![path, other],
            Refusal::SequencerInvalid { sequencer } => vec![&mut sequencer.path],
            Refusal::TxnRefused { why, .. } => why.names(),
            Refusal::InvalidArgument { .. }
            | Refusal::RootImmutable
            | Refusal::SessionExpired { .. }
            | Refusal::StaleDuplicate { .. }
            | Refusal::TooManyUnconfirmed { .. }
            | Refusal::TooManyAnswers { .. }
            | Refusal::TooManyKeys { .. }
            | Refusal::TooManySessions { .. }
            | Refusal::Deposed { .. }
            | Refusal::UnknownHandle { .. }
            | Refusal::TooManyHandles { .. }
            | Refusal::Invalid(_)
            | Refusal::EntryFull => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, CreateDirectory, SetAcl, SetQuota};
    use crate::names::principal::AclNames;
    use crate::state::State;
    use crate::testing::*;
    use crate::tree::quota::Quota;

    fn snapshot(state: &State) -> Vec<u8> {
        let mut bytes = Vec::new();
        state.write_snapshot(&mut bytes).unwrap();
        bytes
    }

    /// Guarantee S-6: of a refusal little is kept, however long the names in it are, so that no quota is got round; and a copy is
    /// told the same in short.
    #[test]
    fn a_kept_refusal_is_small_and_true() {
        let mut cell = Cell::newest();
        let quota = Quota { nodes: Some(10), bytes: Some(1_000) };
        cell.run(Command::SetQuota(SetQuota { path: Path::root(), quota })).unwrap();
        let session = cell.open_session();
        let directory = format!("/{}", "ä".repeat(125)).repeat(15);
        let before = snapshot(&cell.state).len();
        for number in 1..=100 {
            let path = path(&format!("{directory}/{number:0250}"));
            let command = Command::CreateDirectory(CreateDirectory { path: path.clone(), parents: false });
            let first = cell.apply(numbered(session, number, 0), command.clone()).unwrap_err();
            assert!(first.to_string().contains(path.as_str()), "who waits for it is told all");
            let again = cell.apply(numbered(session, number, 0), command).unwrap_err();
            let Refusal::ParentNotFound { path: shown, parent } = &again else { panic!("{again:?}") };
            let number = format!("{number:060}");
            assert!(shown.as_str().starts_with("/ää") && shown.as_str().ends_with(&number), "{shown}");
            assert!(again.to_string().len() < 500, "{again}");
            assert_eq!(Path::parse(parent.as_str()).as_ref(), Ok(parent));
        }
        assert!(snapshot(&cell.state).len() - before < 100 * 320);
    }

    /// The reason is kept, and not its words, so that another release can say it better; the first release kept the words.
    #[test]
    fn no_words_are_kept() {
        let words = b"is no ACL's name";
        for (mut cell, kept) in [(Cell::new(), true), (Cell::newest(), false)] {
            let session = cell.open_session();
            let names = AclNames { read: "a/b".into(), ..AclNames::default() };
            let set = Command::SetAcl(SetAcl { path: Path::root(), names, if_generation: None });
            let first = cell.apply(numbered(session, 1, 0), set.clone()).unwrap_err();
            assert!(first.to_string().starts_with("\"a/b\" is no ACL's name"), "{first}");
            assert_eq!(cell.apply(numbered(session, 1, 0), set), Err(first));
            let snapshot = snapshot(&cell.state);
            assert_eq!(snapshot.windows(words.len()).any(|part| part == words), kept);
        }
    }
}
