//! Conditions that the replica of a client attaches to a request. They are checked in the order of the log, so a request
//! that was delayed, or accepted by a replica that lags, does no harm.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::command::Command;
use crate::command::caller::Caller;
use crate::command::definition::Sender;
use crate::names::id::SessionId;
use crate::names::path::Path;
use crate::names::principal::Principal;
use crate::op::Op;
use crate::permissions::ownership::check_mounted;
use crate::results::outcome::Answer;
use crate::results::outcome::Refusal;
use crate::results::rejection::Rejection;
use crate::results::reply::Reply;
use crate::results::response::Response;
use crate::sessions::idempotency::{KeptAnswer, MAX_KEYS_BYTES};
use crate::sessions::open_option::OpenOption;
use crate::state::State;

/// How long the last step on a subject is remembered: longer than any request lasts.
const STEP_RETENTION_MS: u64 = 130_000;

/// What must hold for a request to be executed. Only a cell at [`HISTORY_VERSION`](crate::HISTORY_VERSION) or
/// later can read a request that has any. A duplicate of an executed request gets the original response
/// regardless of the conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Conditions {
    /// The token with this id is not [revoked](State::is_revoked).
    pub token: Option<[u8; 16]>,
    /// The session has taken no step on the subject that the sender has not seen.
    pub step: Option<SessionStep>,
    /// The node was not created after this revision.
    pub created_by: Option<(Path, u64)>,
    /// The cell [knows of a mount](State::check_mounted) that contains this path.
    pub mounted: Option<Path>,
    /// What an opening does besides. It needs cell version 7.
    #[serde(skip)]
    #[doc(hidden)]
    pub opening: Vec<OpenOption>,
    /// The generation of `token`. One above 0 needs cell version 8.
    #[serde(skip)]
    #[doc(hidden)]
    pub token_generation: u64,
}

/// Marks a numbered command as a step on a subject, such as a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SessionStep {
    /// Any number that identifies the subject.
    pub subject: u64,
    /// The sender has seen all commands of the session up to this number.
    pub seen: u64,
}

impl SessionStep {
    /// A step on `subject` by a sender that has seen all commands up to the number `seen`.
    pub fn new(subject: u64, seen: u64) -> Self {
        Self { subject, seen }
    }
}

impl Conditions {
    /// No conditions.
    pub const NONE: Conditions = Conditions {
        token: None,
        step: None,
        created_by: None,
        mounted: None,
        opening: Vec::new(),
        token_generation: 0,
    };
}

/// Whether a principal's tokens of this generation were revoked by its name.
pub fn is_superseded(state: &State, principal: &Principal, generation: u64) -> bool {
    state.rules.has_token_generations() && generation < state.tree.acls.token_generation(principal)
}

#[doc(hidden)]
impl State {
    /// Whether the file `/acl/revoked-tokens` lists the token with this id.
    pub fn is_revoked(&self, token: &[u8; 16]) -> bool {
        self.tree.acls.is_revoked(token)
    }

    /// The number of the session's last step on a subject; 0 if there was none in the last two minutes.
    pub fn last_step(&self, session: SessionId, subject: u64) -> u64 {
        let kept = self.keys.kept.get(&step_key(session, subject)[..]);
        kept.and_then(|kept| decode_step(&kept.outcome)).unwrap_or(0)
    }

    /// Refuses a step that another one has overtaken, and records it otherwise.
    pub(crate) fn take_step(
        &mut self,
        session: SessionId,
        number: u64,
        step: SessionStep,
        owner: &Principal,
    ) -> Result<(), Refusal> {
        let last = self.last_step(session, step.subject);
        if last > step.seen {
            return Err(Refusal::StaleDuplicate { session, number, confirmed: last });
        }
        let key = step_key(session, step.subject);
        self.keys.forget(&key);
        // Steps must not take the room of idempotency keys.
        if self.keys.owners.all() < MAX_KEYS_BYTES / 2 {
            let kept = KeptAnswer {
                expires_ms: self.time_ms.saturating_add(STEP_RETENTION_MS),
                outcome: encode_step(number),
                owner: owner.clone(),
            };
            self.keys.insert(Arc::from(key), kept);
        }
        Ok(())
    }

    pub(crate) fn check_token(
        &self,
        conditions: &Conditions,
        principal: &Principal,
    ) -> Result<(), Rejection> {
        match conditions.token {
            Some(token)
                if self.is_revoked(&token) || is_superseded(self, principal, conditions.token_generation) =>
            {
                Err(Rejection::TokenRevoked)
            }
            _ => Ok(()),
        }
    }

    /// Checks the conditions that apply to a command, other than its step.
    pub(crate) fn check_conditions(
        &self,
        conditions: &Conditions,
        op: &Op,
        caller: &Caller,
    ) -> Result<(), Rejection> {
        match op {
            // These name no node that the other conditions could be about.
            Op::Mirror(_) | Op::MalformedMirror(_) | Op::Consul(_) => {
                self.check_token(conditions, &caller.principal)
            }
            // A replica sends its own commands for no client. Only the released ones have ever looked at conditions.
            _ if !matches!(op, Op::Plain(_)) && matches!(op.facts().sender, Sender::Replica) => Ok(()),
            _ => {
                self.check_token(conditions, &caller.principal)?;
                conditions.mounted.iter().try_for_each(|path| check_mounted(self, path))?;
                Ok(self.check_created_by(conditions, op, caller)?)
            }
        }
    }

    fn check_created_by(&self, conditions: &Conditions, op: &Op, caller: &Caller) -> Result<(), Refusal> {
        let Some((path, revision)) = &conditions.created_by else { return Ok(()) };
        let Some(node) = self.node(path).filter(|node| node.created_revision > *revision) else {
            return Ok(());
        };
        self.permissions_of_command(&caller.principal).permit_mismatch(op, path)?;
        let is_acl = matches!(op, Op::Plain(Command::SetAcl(_)));
        let current = if is_acl { node.acl_generation } else { node.content_generation };
        Err(Refusal::GenerationMismatch { path: path.clone(), current })
    }
}

// The number of a session's last step is kept like the answer for an idempotency key.

/// Callers cannot choose this prefix.
pub(crate) fn step_key(session: SessionId, subject: u64) -> Vec<u8> {
    [&b"step:"[..], &session.0.to_le_bytes(), &subject.to_le_bytes()].concat()
}

pub(crate) fn encode_step(number: u64) -> Response {
    Ok(Reply::Plain(Answer::Deleted { revision: number }))
}

pub(crate) fn decode_step(kept: &Response) -> Option<u64> {
    let Ok(Reply::Plain(Answer::Deleted { revision: number })) = kept else { return None };
    Some(*number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{RaiseVersion, Request, SetContents};
    use crate::encoding::batch::{Batch, BatchBuilder};
    use crate::restore::secrets::batch_without_secrets;
    use crate::results::outcome::Outcome;
    use crate::sessions::session::Identity;
    use crate::testing::*;

    fn apply(cell: &mut Cell, identity: Identity, command: Command, conditions: Conditions) -> Outcome {
        let mut batch = BatchBuilder::new();
        batch.push_encoded(&Request { identity, command }.encode_with(&conditions).unwrap()).unwrap();
        let entry = batch_without_secrets(batch.finish(cell.state.time_ms())).unwrap();
        assert!(Batch::decode(&entry).is_err(), "conditions are never dropped silently");
        cell.state.apply_batch(&entry, 1, &mut Vec::new()).unwrap().remove(0)
    }

    #[test]
    fn a_revoked_token_changes_nothing_but_its_retry_gets_the_first_answer() {
        let with = |token| Conditions { token: Some([token; 16]), ..Conditions::NONE };
        let text = format!("\u{feff}{} 5000 # ann\r\n", "Ab".repeat(16));
        for contents in [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()] {
            let mut cell = Cell::newest();
            let first = apply(&mut cell, key("k"), increment("/n", 1), with(0xab));
            let (path, contents) = (path("/acl/revoked-tokens"), contents.into());
            let revoke = SetContents { path, contents, if_generation: None, parents: true };
            cell.run(Command::SetContents(revoke)).unwrap();
            let refused = Err(Refusal::invalid(crate::compat::disguise::TOKEN_REVOKED));
            assert_eq!(apply(&mut cell, Identity::Anonymous, increment("/n", 1), with(0xab)), refused);
            assert_eq!(apply(&mut cell, Identity::Anonymous, open_session(5_000), with(0xab)), refused);
            assert_eq!(apply(&mut cell, key("k"), increment("/n", 1), with(0xab)), first);
            apply(&mut cell, Identity::Anonymous, increment("/n", 1), with(1)).unwrap();
            assert_eq!(cell.value("/n"), 2);
        }
    }

    #[test]
    fn tokens_below_the_generation_of_their_principal_write_nothing_from_version_8_on() {
        for (version, name, token_generation, is_done) in [
            (7, "ann b", 0, true),
            (8, "ann b", 0, false),
            (8, "ann b", 4, false),
            (8, "ann b", 5, true),
            (8, "ann", 0, true),
        ] {
            let mut cell = Cell::with(&["/acl"]);
            cell.run(Command::RaiseVersion(RaiseVersion { to: version })).unwrap();
            cell.run(set("/acl/revoked-tokens", "generation 5 ann b\r\ngeneration 2 ann b\n")).unwrap();
            let sender = Identity::sessionless(Principal::named(name).unwrap(), None);
            let conditions = Conditions { token: Some([1; 16]), token_generation, ..Conditions::NONE };
            assert_eq!(apply(&mut cell, sender, open_session(5_000), conditions).is_ok(), is_done);
        }
    }

    #[test]
    fn a_step_is_refused_after_an_unseen_one_on_its_subject_only() {
        let mut cell = Cell::newest();
        let session = cell.open_session();
        for (number, subject, seen, is_done) in
            [(5, 1, 0, true), (9, 1, 0, false), (10, 2, 0, true), (11, 1, 5, true)]
        {
            let conditions = Conditions { step: Some(SessionStep { subject, seen }), ..Conditions::NONE };
            let outcome =
                apply(&mut cell, numbered(session, number, number - 1), increment("/n", 1), conditions);
            assert_eq!(outcome.is_ok(), is_done, "{number}: {outcome:?}");
        }
        let mut bytes = Vec::new();
        cell.state.write_snapshot(&mut bytes).unwrap();
        assert_eq!(State::read_snapshot(&mut &bytes[..]).unwrap().last_step(session, 1), 11);
    }

    #[test]
    fn a_node_that_was_created_again_is_another_one() {
        let mut cell = Cell::newest();
        cell.run(set("/f", "old")).unwrap();
        let by = |revision| Conditions { created_by: Some((path("/f"), revision)), ..Conditions::NONE };
        let seen = cell.state.revision();
        apply(&mut cell, Identity::Anonymous, delete("/f"), by(seen)).unwrap();
        cell.run(set("/f", "new")).unwrap();
        let refused = apply(&mut cell, Identity::Anonymous, delete("/f"), by(seen));
        assert_eq!(refused, Err(Refusal::GenerationMismatch { path: path("/f"), current: 1 }));
    }
}
