//! Sequencers, with which the holder of a lock proves to others that it has the lock (guarantee L-4; Chubby §2.4).

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::str::FromStr;

use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use serde::{Deserialize, Serialize};

use super::admin::done;
use super::client::Client;
use crate::cell_map::split_cell;
use crate::error::Error;
use crate::node::canonical;

/// A fencing token that identifies one acquisition of a lock. Its text form is
/// `<path>#x<instance>.<generation>`, with `#s` instead of `#x` for a shared lock.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Sequencer {
    /// The path of the locked node. It begins with `/ls/<cell>` if several cells are in use.
    pub path: String,
    /// The instance of the node. It is greater than that of every earlier node with the same name.
    pub instance: u64,
    /// The lock generation. It increases each time the lock goes from free to held.
    pub generation: u64,
    /// Whether the lock is shared.
    pub shared: bool,
}

impl fmt::Display for Sequencer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        v1::Sequencer::from(self).fmt(formatter)
    }
}

impl From<Sequencer> for String {
    fn from(sequencer: Sequencer) -> Self {
        sequencer.to_string()
    }
}

/// The error for a string that is not a valid sequencer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a sequencer: write <path>#x<instance>.<generation>, such as /shop/till#x12.3, with #s if shared"
)]
pub struct InvalidSequencer(String);

impl FromStr for Sequencer {
    type Err = InvalidSequencer;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        bramah_wire::sequencer::parse(text).map(Self::from).ok_or_else(|| InvalidSequencer(text.to_owned()))
    }
}

impl TryFrom<String> for Sequencer {
    type Error = InvalidSequencer;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<&Sequencer> for v1::Sequencer {
    fn from(sequencer: &Sequencer) -> Self {
        let Sequencer { path, instance, generation, shared } = sequencer.clone();
        Self { path, instance, generation, shared }
    }
}

impl From<v1::Sequencer> for Sequencer {
    fn from(sequencer: v1::Sequencer) -> Self {
        let v1::Sequencer { path, instance, generation, shared } = sequencer;
        Self { path, instance, generation, shared }
    }
}

impl Client {
    /// Checks that the sequencer is still valid, which means that the lock it describes is still held.
    ///
    /// # Errors
    /// [`Error::SequencerInvalid`] if it is not.
    pub async fn check_sequencer(&self, sequencer: &Sequencer) -> Result<(), Error> {
        let sequencer = Some(sequencer.into());
        done(self.call(Operation::CheckSequencer(v1::CheckSequencer { sequencer })).await?)
    }
}

/// A sequencer that is older than another one of the same lock.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{stale} is stale: {newest} was seen before, so the sender has lost the lock; refuse its request")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct StaleSequencer {
    /// The sequencer that was checked.
    pub stale: Sequencer,
    /// The newest known sequencer of this lock.
    pub newest: Sequencer,
}

/// Tracks the newest sequencer of each lock, so that a server without a session can reject requests that
/// carry an older one (guarantee L-4). The check is local. It therefore cannot detect that a holder has lost
/// the lock until it sees a newer sequencer. [`Client::check_sequencer`] does detect that.
#[derive(Debug)]
pub struct SequencerCheck {
    /// For each lock also its last use, and the cell that its short name stands for.
    newest: HashMap<String, (Sequencer, u64, Option<String>)>,
    /// The locks, in the order in which they were last used.
    by_use: BTreeMap<u64, String>,
    uses: u64,
    limit: usize,
    cell: String,
}

impl Default for SequencerCheck {
    /// Remembers 10,000 locks.
    fn default() -> Self {
        Self::with_limit(10_000)
    }
}

impl SequencerCheck {
    /// Tracks up to this many locks, and at least one. Beyond the limit, it evicts the least recently used
    /// lock, and would then accept a stale sequencer for that lock. Choose a limit above the number of locks
    /// that you use.
    #[must_use]
    pub fn with_limit(limit: usize) -> Self {
        Self {
            newest: HashMap::new(),
            by_use: BTreeMap::new(),
            uses: 0,
            limit: limit.max(1),
            cell: String::new(),
        }
    }

    /// Sets the cell name, so that `/ls/<cell>/a` is treated as the same lock as `/a`. `/ls/local/a` is
    /// always treated that way. Default: the first cell that a sequencer of the lock names.
    #[must_use]
    pub fn of_cell(mut self, cell: impl Into<String>) -> Self {
        self.cell = cell.into();
        self
    }

    /// Sequencers of one lock may come with and without the name of its cell, and must be compared.
    fn lock_of(&self, sequencer: &Sequencer) -> (String, Option<String>) {
        let full = canonical(&sequencer.path, &self.cell);
        let (named, short) = split_cell(&full);
        let first = self.newest.get(short).and_then(|(.., cell)| cell.as_deref());
        let is_other = |cell| {
            !self.cell.is_empty() || self.newest.contains_key(&full) || first.is_some_and(|it| it != cell)
        };
        if named.is_some_and(is_other) {
            return (full, None);
        }
        (short.to_owned(), named.or(first).map(str::to_owned))
    }

    /// Accepts a sequencer unless a newer one of the same lock is known, and remembers it.
    ///
    /// # Errors
    /// [`StaleSequencer`] if a newer one is known.
    pub fn admit(&mut self, sequencer: &Sequencer) -> Result<(), StaleSequencer> {
        let age = |sequencer: &Sequencer| (sequencer.instance, sequencer.generation);
        let (lock, cell) = self.lock_of(sequencer);
        let before = self.newest.get(&lock);
        if let Some((newest, used, _)) = before {
            if age(sequencer) < age(newest) {
                return Err(StaleSequencer { stale: sequencer.clone(), newest: newest.clone() });
            }
            self.by_use.remove(used);
        } else if self.newest.len() >= self.limit
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.newest.remove(&oldest);
        }
        self.uses += 1;
        self.by_use.insert(self.uses, lock.clone());
        self.newest.insert(lock, (sequencer.clone(), self.uses, cell));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sequencer(text: &str) -> Sequencer {
        text.parse().unwrap_or_else(|error| panic!("{error}"))
    }

    /// Guarantee L-4.
    #[test]
    fn a_lock_stays_fenced_when_its_sequencers_begin_to_name_their_cell() {
        let mut check = SequencerCheck::default();
        let texts =
            ["/a#x5.1", "/ls/east/a#x5.2", "/a#x5.1", "/a#x5.3", "/ls/west/a#x1.1", "/ls/east/a#x5.2"];
        assert_eq!(
            texts.map(|text| check.admit(&sequencer(text)).is_ok()),
            [true, true, false, true, true, false]
        );
    }

    #[test]
    fn a_sequencer_is_a_text() {
        for text in ["/shop/till#x12.3", "/a#s1.2#x7.8", "/#s18446744073709551615.0"] {
            assert_eq!(sequencer(text).to_string(), text);
            let json = serde_json::to_string(&sequencer(text)).unwrap();
            assert_eq!(json, format!("{text:?}"));
            assert_eq!(serde_json::from_str::<Sequencer>(&json).unwrap(), sequencer(text));
        }
        assert_eq!(sequencer("/a#s1.2#x7.8").path, "/a#s1.2");
        for text in
            ["", "/a", "/a#x", "/a#x1", "/a#y1.2", "a#x1.2", "/a#x+1.2", "/a#x1.-2", "/a#x1.2.3", "/a#é1.2"]
        {
            let error = text.parse::<Sequencer>().unwrap_err();
            assert!(error.to_string().contains("<path>#x<instance>.<generation>"), "{error}");
        }
    }

    /// Guarantee L-4: a server without a session compares a sequencer with the newest it has seen.
    #[test]
    fn an_older_sequencer_is_stale() {
        let mut check = SequencerCheck::default();
        for text in ["/a#x5.1", "/a#x5.1", "/b#s1.1", "/a#x5.4", "/a#x5.4", "/a#x9.1"] {
            check.admit(&sequencer(text)).unwrap();
        }
        for text in ["/a#x5.4", "/a#x8.99", "/a#s9.0"] {
            let stale = check.admit(&sequencer(text)).unwrap_err();
            assert_eq!((stale.stale, stale.newest), (sequencer(text), sequencer("/a#x9.1")));
        }
        check.admit(&sequencer("/b#s1.1")).unwrap();
    }

    /// Guarantee L-4: all names of a lock mean the same lock.
    #[test]
    fn another_name_is_no_other_lock() {
        let mut check = SequencerCheck::default().of_cell("berlin");
        for text in ["/a#x5.1", "/ls/local/a#x5.2", "/ls/berlin/a#x5.3"] {
            check.admit(&sequencer(text)).unwrap();
        }
        for text in ["/a#x5.2", "/ls/local/a#x5.2", "/ls/berlin/a#x5.2"] {
            check.admit(&sequencer(text)).unwrap_err();
        }
        check.admit(&sequencer("/ls/paris/a#x1.1")).unwrap();
    }

    /// Guarantee L-4: the memory is limited, and the lock that was not used for the longest time is forgotten.
    #[test]
    fn as_many_locks_as_the_limit_are_known() {
        let mut check = SequencerCheck::with_limit(2);
        for text in ["/a#x1.9", "/b#x1.9", "/a#x1.9", "/c#x1.9"] {
            check.admit(&sequencer(text)).unwrap();
        }
        assert!(check.admit(&sequencer("/a#x1.8")).is_err());
        assert!(check.admit(&sequencer("/c#x1.8")).is_err());
        assert_eq!((check.newest.len(), check.by_use.len()), (2, 2));
        check.admit(&sequencer("/b#x1.8")).unwrap();
    }
}
