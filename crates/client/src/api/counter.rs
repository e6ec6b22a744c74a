//! Counters: many clients can add to one at the same time, and each increment counts exactly once.

use std::sync::Arc;

use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;

use super::client::Client;
use super::request::{Request, Target};
use crate::error::Error;

/// How to add to a counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IncrementOptions {
    /// Create the counter, with the value 0, and its missing ancestors.
    pub create: bool,
    /// The sum must not be less than this.
    pub floor: Option<i64>,
    /// The sum must not be greater than this.
    pub ceiling: Option<i64>,
}

/// A counter of a cell; made by [`Client::counter`]. Increments do not conflict, so any number of them can run at the
/// same time.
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
    /// [`Error::OutOfRange`] if the sum does not fit into 64 bits. The counter then keeps its value.
    pub async fn increment(&self, delta: i64) -> Result<i64, Error> {
        self.add(delta, IncrementOptions { create: true, ..Default::default() }).await
    }

    /// Adds `delta` with these options, and returns the new value.
    ///
    /// # Errors
    /// As [`Counter::increment`]; [`Error::OutOfRange`] also if the sum is outside of the floor and the ceiling;
    /// [`Error::NotFound`] if the counter does not exist and is not to be created.
    pub async fn add(&self, delta: i64, options: IncrementOptions) -> Result<i64, Error> {
        let IncrementOptions { create, floor, ceiling } = options;
        let path = self.path.to_string();
        let operation = Operation::Increment(v1::Increment { path, delta, create, floor, ceiling });
        value(self.client.call(operation).await?)
    }

    /// The value at some moment during the call.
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

    /// As [`Counter::set`].
    ///
    /// # Errors
    /// As [`Counter::set`].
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
    /// Only if the counter exists and has this value. Otherwise the call fails with [`Error::NotFound`], or with
    /// [`Error::ValueMismatch`], which has the current value. `None` means no condition.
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
    /// The counter at `path`. It need not exist.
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
