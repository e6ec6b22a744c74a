//! Lets the state forget answers that clients have received (guarantee S-6). Each command of a session
//! confirms earlier answers, so this is needed only for sessions that send nothing but KeepAlives.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use bramah_machine::{Command, ConfirmAnswers, Identity, Request, SessionId, State};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::replica::Replica;

/// How often this replica checks whether there is something to forget.
const TICK: Duration = Duration::from_secs(5);

/// How long the proposal may take. If it fails, the next KeepAlives confirm the same again.
const LIMIT: Duration = Duration::from_secs(5);

/// The first version of the cell that knows the command.
const KNOWN_SINCE: u32 = 2;

/// How many answers one command forgets, and of how many sessions. Other commands wait for it.
const ANSWERS_A_COMMAND: usize = 10_000;
const SESSIONS_A_COMMAND: usize = 10_000;

/// The answers that clients of this replica have confirmed with KeepAlives since the last check.
#[derive(Default)]
pub(crate) struct Confirmations(Mutex<BTreeMap<SessionId, u64>>);

impl Confirmations {
    pub(crate) fn note(&self, session: SessionId, confirmed: u64) {
        if confirmed == 0 || planted::is(Bug::ConfirmationIgnored) {
            return;
        }
        let mut noted = self.0.lock();
        let highest = noted.entry(session).or_default();
        *highest = confirmed.max(*highest);
    }

    /// The commands that forget the confirmed answers that the state still keeps; none if there are no such
    /// answers.
    fn commands(&self, state: &State) -> Vec<ConfirmAnswers> {
        let noted = std::mem::take(&mut *self.0.lock());
        let mut commands = Vec::new();
        if state.version() < KNOWN_SINCE {
            return commands;
        }
        let mut up_to = Vec::new();
        let mut answers = 0;
        for (session, confirmed) in noted {
            let kept = state.answers_up_to(session, confirmed);
            if kept == 0 {
                continue;
            }
            up_to.push((session, confirmed));
            answers += kept;
            if answers >= ANSWERS_A_COMMAND || up_to.len() >= SESSIONS_A_COMMAND {
                commands.push(ConfirmAnswers { up_to: std::mem::take(&mut up_to) });
                answers = 0;
            }
        }
        if !up_to.is_empty() {
            commands.push(ConfirmAnswers { up_to });
        }
        commands
    }
}

/// Runs for as long as it is polled.
pub(crate) async fn forget_confirmed_answers(replica: Arc<Replica>, confirmations: Arc<Confirmations>) {
    loop {
        replica.ticks.next(TICK).await;
        let noted = Arc::clone(&confirmations);
        let Ok(commands) = replica.read_long(move |state| noted.commands(state)).await else { continue };
        for command in commands {
            let request =
                Request { identity: Identity::Anonymous, command: Command::ConfirmAnswers(command) };
            if let Err(error) = replica.propose(&request, Instant::now() + LIMIT).await {
                tracing::debug!(%error, "the answers that clients confirmed will be reported later");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bramah_machine::{Answer, Increment, Moment, OpenSession, Path, RaiseVersion};

    use super::*;

    fn apply(state: &mut State, identity: Identity, command: Command) -> Answer {
        let request = Request { identity, command };
        state.apply(request, Moment { time_ms: 1, term: 1 }, &mut Vec::new()).expect("it is allowed")
    }

    fn session_with(state: &mut State, answers: u64) -> SessionId {
        let open = OpenSession { lease_ms: 12_000, client: String::new(), secret: [1; 16] };
        let Answer::SessionOpened { session, .. } =
            apply(state, Identity::Anonymous, Command::OpenSession(open))
        else {
            panic!("a session opens");
        };
        for number in 1..=answers {
            let path = Path::parse("/n").expect("a name");
            let add = Increment { path, delta: 1, create: true, floor: None, ceiling: None };
            apply(state, Identity::Session { session, number, confirmed: 0 }, Command::Increment(add));
        }
        session
    }

    /// Guarantee S-6: answers are forgotten for quiet sessions, in bounded commands, and nothing is proposed
    /// in vain.
    #[test]
    fn forgets_what_is_confirmed_and_no_more() {
        let (mut state, noted) = (State::new(), Confirmations::default());
        let sessions: Vec<SessionId> = (0..8).map(|_| session_with(&mut state, 3_000)).collect();
        let idle = session_with(&mut state, 0);
        let note = || {
            sessions.iter().for_each(|session| noted.note(*session, 2_999));
            noted.note(sessions[0], 5);
            noted.note(idle, 7);
        };
        note();
        assert!(noted.commands(&state).is_empty(), "older replicas can't read it");
        apply(&mut state, Identity::Anonymous, Command::RaiseVersion(RaiseVersion { to: KNOWN_SINCE }));
        assert!(noted.commands(&state).is_empty(), "nobody was heard since");
        note();
        let commands = noted.commands(&state);
        assert_eq!(commands.iter().map(|command| command.up_to.len()).collect::<Vec<_>>(), [4, 4]);
        for command in commands {
            apply(&mut state, Identity::Anonymous, Command::ConfirmAnswers(command));
        }
        assert_eq!(state.kept_answer_count(), 8);
        note();
        assert!(noted.commands(&state).is_empty(), "all that is confirmed was forgotten");
    }
}
