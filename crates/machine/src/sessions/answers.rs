//! The answers that are kept for the numbered commands of all sessions.
//!
//! A session adds answers at one end, and removes them at the other. Neighbouring numbers share an entry of the map, so most
//! commands do not change its shape. One queue for each session would be simpler, but each view of the state would make the
//! next command copy all of it.

use std::sync::Arc;

use imbl::OrdMap;

use crate::names::id::SessionId;
use crate::results::response::Response;

/// How many numbers share a run.
const RUN: u64 = 16;

/// Answers in the order of their numbers. It is never empty.
type Run = Arc<Vec<(u64, Response)>>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Answers {
    runs: OrdMap<(SessionId, u64), Run>,
    len: usize,
}

impl Answers {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, session: SessionId, number: u64) -> Option<&Response> {
        let run = self.runs.get(&(session, number / RUN))?;
        run.iter().find_map(|(kept, answer)| (*kept == number).then_some(answer))
    }

    /// All answers, by session and number.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (SessionId, u64, &Response)> {
        self.runs
            .iter()
            .flat_map(|((session, _), run)| run.iter().map(|(number, answer)| (*session, *number, answer)))
    }

    pub(crate) fn of(&self, session: SessionId) -> impl Iterator<Item = &(u64, Response)> {
        self.runs.range((session, 0)..=(session, u64::MAX)).flat_map(|(_, run)| run.iter())
    }

    /// Returns the answer that it replaces.
    pub(crate) fn insert(&mut self, session: SessionId, number: u64, answer: Response) -> Option<Response> {
        match self.runs.get_mut(&(session, number / RUN)).map(Arc::make_mut) {
            None => drop(self.runs.insert((session, number / RUN), Arc::new(vec![(number, answer)]))),
            Some(run) => match run.binary_search_by_key(&number, |(kept, _)| *kept) {
                Ok(at) => return Some(std::mem::replace(&mut run[at].1, answer)),
                Err(at) => run.insert(at, (number, answer)),
            },
        }
        self.len += 1;
        None
    }

    /// Removes the answers of a session up to a number, and shows each to `removed`.
    pub(crate) fn remove_up_to(&mut self, session: SessionId, last: u64, mut removed: impl FnMut(&Response)) {
        while let Some((&key, run)) =
            self.runs.get_next(&(session, 0)).filter(|((owner, _), _)| *owner == session)
        {
            let count = run.partition_point(|(number, _)| *number <= last);
            run[..count].iter().for_each(|(_, answer)| removed(answer));
            self.len -= count;
            if count < run.len() {
                let rest = Arc::make_mut(&mut self.runs[&key]);
                rest.drain(..count);
                return rest.shrink_to(4 * rest.len());
            }
            self.runs.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::results::outcome::Answer;
    use crate::results::reply::Reply;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn it_has_the_answers_of_a_map(steps in prop::collection::vec((0..8, 1..4u64, 0..20 * RUN), 600)) {
            let (mut answers, mut map) = (Answers::default(), BTreeMap::new());
            for (revision, (kind, session, number)) in (0..).zip(steps) {
                let (session, answer) = (SessionId(session), Ok(Reply::Plain(Answer::Deleted { revision })));
                prop_assert_eq!(answers.get(session, number), map.get(&(session, number)));
                if kind == 0 {
                    let (before, mut removed) = (map.len(), 0);
                    answers.remove_up_to(session, number, |_| removed += 1);
                    map.retain(|(owner, kept), _| *owner != session || *kept > number);
                    prop_assert_eq!(removed, before - map.len());
                } else {
                    prop_assert_eq!(answers.insert(session, number, answer.clone()), map.insert((session, number), answer));
                }
                prop_assert!(answers.iter().eq(map.iter().map(|((session, number), it)| (*session, *number, it))));
                prop_assert_eq!(answers.len(), map.len());
            }
        }
    }
}
