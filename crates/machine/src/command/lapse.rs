//! `RevokeSession` and `RecordLapses`: what every later leader must know about a lease (guarantees S-10, S-12).

use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Tagged, Touches};
use crate::names::id::SessionId;
use crate::results::outcome::Refusal;
use crate::sessions::session::Lapse;
use crate::state::State;

/// Forbids all further renewals of a session's lease. The session keeps its locks until it ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct RevokeSession {
    /// The session.
    pub session: SessionId,
}

/// Sets or removes the lapses of sessions. Without any, it only advances the cell's time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct RecordLapses {
    /// The term of the leader. The command has no effect after a newer term, whose leader may have renewed the leases.
    pub term: u64,
    /// `None` removes a lapse. Sessions that have ended, or whose lease [ends](Lapse::Ends), are left as they are.
    pub lapses: Vec<(SessionId, Option<Lapse>)>,
}

impl Tagged for RevokeSession {
    const TAG: u32 = 1;
    const MAY_BE_LARGE: bool = false;

    fn without_secret(self) -> Option<Self> {
        None
    }
}

impl Definition for RevokeSession {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 6,
            sender: Sender::Replica,
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, .. }: Context<'_>) -> Result<(), Refusal> {
        state.session(self.session).ok_or(Refusal::SessionExpired { session: self.session })?;
        state.sessions.revoked.insert(self.session);
        Ok(())
    }
}

impl Tagged for RecordLapses {
    const TAG: u32 = 2;
    const MAY_BE_LARGE: bool = false;

    fn without_secret(self) -> Option<Self> {
        None
    }
}

impl Definition for RecordLapses {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 6,
            sender: Sender::Replica,
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, .. }: Context<'_>) -> Result<(), Refusal> {
        if self.term < state.highest_term {
            return Ok(());
        }
        for (id, lapse) in self.lapses {
            if state.session(id).is_none() || matches!(lapse_of(state, id), Some(Lapse::Ends(_))) {
                continue;
            }
            match lapse {
                Some(lapse) => state.sessions.lapses.insert(id, lapse),
                None => state.sessions.lapses.remove(&id),
            };
        }
        Ok(())
    }
}

/// Whether an operator has revoked the session, and it has not ended yet.
pub fn is_revoked(state: &State, session: SessionId) -> bool {
    state.sessions.revoked.contains(&session)
}

/// The recorded lapse of a session.
pub fn lapse_of(state: &State, session: SessionId) -> Option<Lapse> {
    state.sessions.lapses.get(&session).copied()
}

/// All recorded lapses, oldest session first.
pub fn lapses(state: &State) -> impl Iterator<Item = (SessionId, Lapse)> {
    state.sessions.lapses.iter().map(|(id, lapse)| (*id, *lapse))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::Moment;
    use crate::command::definition::Tagged;
    use crate::command::{Command, EndSession, OpenSession, Request};
    use crate::encoding::batch::BatchBuilder;
    use crate::encoding::batch::encode_tagged;
    use crate::encoding::conditions::Conditions;
    use crate::results::invalid::Invalid;
    use crate::results::outcome::{Answer, Outcome};
    use crate::sessions::session::Identity;
    use crate::testing::{Cell, key};

    fn with_sessions() -> (State, [SessionId; 2]) {
        let mut state = Cell::newest().state;
        let sessions = ["a", "b"].map(|name| {
            let open = OpenSession { lease_ms: 12_000, client: name.into(), secret: [1; 16] };
            match run(&mut state, key(name), Command::OpenSession(open)) {
                Ok(Answer::SessionOpened { session, .. }) => session,
                other => panic!("{other:?}"),
            }
        });
        (state, sessions)
    }

    fn run(state: &mut State, identity: Identity, command: Command) -> Outcome {
        state.apply(Request { identity, command }, Moment { time_ms: 1, term: 5 }, &mut Vec::new())
    }

    fn send(state: &mut State, sender: Identity, command: &impl Tagged) -> Outcome {
        let mut batch = BatchBuilder::new();
        batch.push_encoded(&encode_tagged(&sender, command, &Conditions::NONE).unwrap()).unwrap();
        state.apply_batch(&batch.finish(1), 5, &mut Vec::new()).unwrap().remove(0)
    }

    fn record(state: &mut State, term: u64, session: SessionId, lapse: Option<Lapse>) -> Option<Lapse> {
        send(state, Identity::Anonymous, &RecordLapses { term, lapses: vec![(session, lapse)] }).unwrap();
        lapse_of(state, session)
    }

    #[test]
    fn only_the_newest_leader_records_a_lapse_and_an_end_is_final() {
        let (mut state, [session, _]) = with_sessions();
        let (due, ends) = (Some(Lapse::Due(7)), Some(Lapse::Ends(9)));
        assert_eq!(record(&mut state, 4, session, ends), None);
        assert_eq!(record(&mut state, 5, session, due), due);
        assert_eq!(record(&mut state, 5, session, None), None);
        assert_eq!(record(&mut state, 5, session, ends), ends);
        assert_eq!(record(&mut state, 5, session, None), ends);
        assert_eq!(record(&mut state, 5, SessionId(99), due), None);
    }

    #[test]
    fn revocations_and_lapses_are_in_snapshots_and_end_with_their_sessions() {
        let (mut state, [revoked, silent]) = with_sessions();
        let revoke = RevokeSession { session: revoked };
        assert_eq!(send(&mut state, key("k"), &revoke), Err(Refusal::Invalid(Invalid::LeadersAlone)));
        send(&mut state, Identity::Anonymous, &revoke).unwrap();
        record(&mut state, 5, silent, Some(Lapse::Due(7)));
        let mut bytes = Vec::new();
        state.write_snapshot(&mut bytes).unwrap();
        let mut state = State::read_snapshot(&mut &bytes[..]).unwrap();
        assert!(is_revoked(&state, revoked) && !is_revoked(&state, silent));
        assert_eq!(lapses(&state).collect::<Vec<_>>(), [(silent, Lapse::Due(7))]);
        for session in [revoked, silent] {
            run(&mut state, Identity::Anonymous, Command::EndSession(EndSession { session })).unwrap();
        }
        assert!(!is_revoked(&state, revoked) && lapses(&state).next().is_none());
        let gone = Err(Refusal::SessionExpired { session: revoked });
        assert_eq!(send(&mut state, Identity::Anonymous, &revoke), gone);
    }
}
