//! The released ways to apply requests. Each converts its arguments, and leaves the work to [`crate::apply`].

use std::mem::take;

use super::disguise::released;
use crate::apply::{Changes, Moment, apply};
use crate::command::Request;
use crate::encoding::batch::{Batch, BatchError, LogEntry};
use crate::keyspace::Effects;
use crate::results::outcome::Outcome;
use crate::state::State;
use crate::tree::event::Event;

impl State {
    /// Applies the payload of a log entry: all its requests, in their order. Returns an outcome for each request, and
    /// adds an event for each node that changed.
    ///
    /// An error means that the bytes are not a batch of this version. Nothing was applied then, and the replica must
    /// stop, because its state would differ from the others without the entry.
    pub fn apply_batch(
        &mut self,
        encoded: &[u8],
        term: u64,
        events: &mut Vec<Event>,
    ) -> Result<Vec<Outcome>, BatchError> {
        Ok(self.apply_entry(LogEntry::decode(encoded)?, term, events, &mut Effects::default()))
    }

    /// Applies a batch that is already decoded.
    pub fn apply_decoded(&mut self, batch: Batch, term: u64, events: &mut Vec<Event>) -> Vec<Outcome> {
        self.apply_entry(batch.into(), term, events, &mut Effects::default())
    }

    /// Applies a decoded batch, and adds what happened in the keyspace to `effects`.
    pub fn apply_with_effects(
        &mut self,
        batch: Batch,
        term: u64,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Vec<Outcome> {
        self.apply_entry(batch.into(), term, events, effects)
    }

    /// Applies an entry whose requests may have conditions or tagged commands.
    #[doc(hidden)]
    pub fn apply_entry(
        &mut self,
        entry: LogEntry,
        term: u64,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Vec<Outcome> {
        let mut changes = Changes { events: take(events), effects: take(effects), ..Changes::default() };
        let responses = apply(self, entry, term, &mut changes);
        *events = changes.events;
        *effects = changes.effects;
        responses.into_iter().map(released).collect()
    }

    /// Applies a request as if it were alone in a log entry.
    pub fn apply(&mut self, request: Request, moment: Moment, events: &mut Vec<Event>) -> Outcome {
        let mut changes = Changes { events: take(events), ..Changes::default() };
        let (identity, op) = request.into_op();
        self.allow_work_of_entry();
        let response = self.apply_request(identity, op, None, moment, &mut changes);
        *events = changes.events;
        released(response)
    }
}
