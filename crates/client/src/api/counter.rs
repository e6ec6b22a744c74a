//! Counters: many clients can add to one at the same time, and each increment counts exactly once.

use std::sync::Arc;

use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;

use super::client::Client;
use super::request::{Request, Target};
use crate::error::Error;

/// Options for [`Counter::add`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct IncrementOptions {
    /// Whether to create a missing counter, with the value 0, and its missing ancestors.
    pub create: bool,
    /// The minimum allowed result.
    pub floor: Option<i64>,
    /// The maximum allowed result.
    pub ceiling: Option<i64>,
}

/// A counter of a cell, created by [`Client::counter`]. Increments do not conflict, so any number of them can
/// run at the same time.
#[derive(Clone, Debug)]
pub struct Counter {
    client: Client,
    path: Arc<str>,
}

impl Counter {
    /// The path of the counter.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Adds `delta`, which may be negative, and returns the new value. Creates the counter, with the value 0, if it
    /// does not exist.
    ///
    /// # Errors
    /// [`Error::OutOfRange`] if the result overflows 64 bits. The counter is then unchanged.
    pub async fn increment(&self, delta: i64) -> Result<i64, Error> {
        self.add(delta, IncrementOptions { create: true, ..Default::default() }).await
    }

    /// Adds `delta` with these options, and returns the new value.
    ///
    /// # Errors
    /// The errors of [`Counter::increment`]; [`Error::OutOfRange`] also if the result is below the floor or
    /// above the ceiling; [`Error::NotFound`] if the counter does not exist and `create` is false.
    pub async fn add(&self, delta: i64, options: IncrementOptions) -> Result<i64, Error> {
        let IncrementOptions { create, floor, ceiling } = options;
        let path = self.path.to_string();
        let operation = Operation::Increment(v1::Increment { path, delta, create, floor, ceiling });
        value(self.client.call(operation).await?)
    }

    /// Returns the counter's value. The read is linearizable.
    ///
    /// # Errors
    /// [`Error::NotFound`]; [`Error::WrongKind`] if the node is not a counter.
    pub async fn get(&self) -> Result<i64, Error> {
        let path = self.path.to_string();
        value(self.client.call(Operation::GetCounter(v1::GetCounter { path })).await?)
    }

    /// Sets the value and returns it. Creates the counter if it does not exist. [`Request::if_value`] adds a
    /// condition.
    ///
    /// # Errors
    /// [`Error::WrongKind`] if the node is not a counter.
    pub fn set(&self, value: i64) -> Request<'_, i64> {
        let set = v1::ResetCounter { path: self.path.to_string(), value, expect: None, create: true };
        Request::new(Target::Client(&self.client), Operation::ResetCounter(set), self::value)
    }

    /// Like [`Counter::set`].
    ///
    /// # Errors
    /// The errors of [`Counter::set`].
    #[deprecated(note = "renamed to `set`")]
    pub async fn reset(&self, value: i64) -> Result<i64, Error> {
        self.set(value).await
    }

    /// Sets the value if the current value is `expect`.
    ///
    /// # Errors
    /// [`Error::ValueMismatch`] with the current value; [`Error::NotFound`].
    #[deprecated(note = "use `set(value).if_value(expect)`")]
    pub async fn compare_and_reset(&self, expect: i64, value: i64) -> Result<i64, Error> {
        self.set(value).if_value(expect).await
    }
}

impl Request<'_, i64> {
    /// Sets the counter only if it exists and has this value. Otherwise the call fails with
    /// [`Error::NotFound`], or with [`Error::ValueMismatch`], which contains the current value. `None` means
    /// no condition.
    pub fn if_value(self, value: impl Into<Option<i64>>) -> Self {
        self.refine(|operation| {
            if let Operation::ResetCounter(set) = operation {
                set.expect = value.into();
                set.create = set.expect.is_none();
            }
        })
    }
}

impl Client {
    /// Returns the counter at `path`, which need not exist yet.
    #[must_use]
    pub fn counter(&self, path: impl Into<String>) -> Counter {
        let path: String = path.into();
        Counter { client: self.clone(), path: path.into() }
    }
}

pub(crate) fn value(outcome: Outcome) -> Result<i64, Error> {
    match outcome {
        Outcome::Counter(v1::CounterValue { value, .. }) => Ok(value),
        _ => Err(Error::unexpected("a call to a counter")),
    }
}
