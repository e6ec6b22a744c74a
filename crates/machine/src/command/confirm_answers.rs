//! `ConfirmAnswers`: the state forgets answers that clients have received, even if their sessions send no
//! further command.

use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Touches};
use crate::names::id::SessionId;
use crate::results::outcome::{Answer, Outcome};
use crate::state::State;

/// Confirms that the clients of these sessions have received the responses to their commands up to a number.
/// Replicas send this for sessions that send only KeepAlives; a session's numbered commands carry their own
/// confirmation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ConfirmAnswers {
    /// The sessions, each with the highest number that its client has confirmed.
    pub up_to: Vec<(SessionId, u64)>,
}

impl Definition for ConfirmAnswers {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 2,
            sender: Sender::Replica,
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, .. }: Context<'_>) -> Outcome {
        for (session, confirmed) in self.up_to {
            // A session that has ended has no answers.
            let _ = state.sessions.confirm(session, confirmed);
        }
        Ok(Answer::Done)
    }
}

impl State {
    /// The number of answers that are kept for the commands of a session up to this number.
    pub fn answers_up_to(&self, session: SessionId, number: u64) -> usize {
        self.sessions.answers.of(session).take_while(|(kept, _)| *kept <= number).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::results::outcome::Refusal;
    use crate::testing::*;

    /// Guarantee S-6: what a quiet client has confirmed is forgotten, for many sessions at once, and a late copy is refused as ever.
    #[test]
    fn forgets_for_many_sessions_at_once() {
        let mut cell = Cell::newest();
        let sessions = [(); 3].map(|()| cell.open_session());
        for session in sessions {
            for number in 1..=5 {
                cell.apply(numbered(session, number, 0), increment("/n", 1)).unwrap();
            }
        }
        let [first, second, third] = sessions;
        assert_eq!((cell.state.answers_up_to(first, 4), cell.state.answers_up_to(first, 0)), (4, 0));
        let up_to = vec![(first, 4), (second, 99), (SessionId(77), 5)];
        cell.run(Command::ConfirmAnswers(ConfirmAnswers { up_to })).unwrap();
        let left = sessions.map(|session| cell.state.answers_up_to(session, u64::MAX));
        assert_eq!(left, [1, 0, 5]);
        let stale = cell.apply(numbered(first, 4, 0), increment("/n", 1));
        assert_eq!(stale, Err(Refusal::StaleDuplicate { session: first, number: 4, confirmed: 4 }));
        assert_eq!(cell.apply(numbered(third, 5, 0), increment("/n", 1)), counted(15, 15));
        assert_eq!(cell.value("/n"), 15);
        let by_a_client = Command::ConfirmAnswers(ConfirmAnswers { up_to: vec![(third, 5)] });
        assert!(cell.apply(numbered(first, 6, 4), by_a_client).is_err());
    }
}
