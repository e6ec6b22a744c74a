//! Transactions: several operations on any nodes of a cell, of which all are done or none (guarantee N-9).

use bramah_wire::v1;
use bramah_wire::v1::guard::Guard as WireGuard;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use bramah_wire::v1::txn_operation::Operation as WireOp;
use bytes::Bytes;
use serde::Serialize;

use super::admin::AclSet;
use super::client::Client;
use super::files::{Deleted, Written};
use super::sequencer::Sequencer;
use crate::error::Error;
use crate::node::AclNames;

/// How a [`Guard`] compares a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "their names say it")]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Comparison {
    Less,
    AtMost,
    Equal,
    NotEqual,
    AtLeast,
    Greater,
}

/// A condition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guard(v1::Guard);

impl Guard {
    fn new(guard: WireGuard) -> Self {
        Self(v1::Guard { guard: Some(guard) })
    }

    /// The node exists.
    pub fn exists(path: impl Into<String>) -> Self {
        Self::new(WireGuard::Exists(path.into()))
    }

    /// The node does not exist.
    pub fn absent(path: impl Into<String>) -> Self {
        Self::new(WireGuard::Absent(path.into()))
    }

    /// The node has this content generation. 0 means that it does not exist.
    pub fn generation(path: impl Into<String>, generation: u64) -> Self {
        Self::new(WireGuard::Generation(v1::GenerationIs { path: path.into(), generation }))
    }

    /// The sequencer is still valid (guarantee L-4).
    #[must_use]
    pub fn held(sequencer: &Sequencer) -> Self {
        Self::new(WireGuard::Held(sequencer.into()))
    }

    /// The counter's value satisfies `comparison` with `value`.
    pub fn counter(path: impl Into<String>, comparison: Comparison, value: i64) -> Self {
        use v1::counter_compares::Comparison as Wire;
        let comparison = match comparison {
            Comparison::Less => Wire::Less,
            Comparison::AtMost => Wire::AtMost,
            Comparison::Equal => Wire::Equal,
            Comparison::NotEqual => Wire::NotEqual,
            Comparison::AtLeast => Wire::AtLeast,
            Comparison::Greater => Wire::Greater,
        };
        let comparison = comparison.into();
        Self::new(WireGuard::Counter(v1::CounterCompares { path: path.into(), comparison, value }))
    }
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct TxnOp(v1::TxnOperation);

impl TxnOp {
    fn new(operation: WireOp) -> Self {
        Self(v1::TxnOperation { operation: Some(operation) })
    }

    /// Like [`Client::set`].
    pub fn set(path: impl Into<String>, contents: impl Into<Bytes>) -> Self {
        let path = path.into();
        let contents = contents.into();
        Self::new(WireOp::SetContents(v1::SetContents { path, contents, ..Default::default() }))
    }

    /// Like [`TxnOp::set`], and creates missing ancestors.
    pub fn set_with_parents(path: impl Into<String>, contents: impl Into<Bytes>) -> Self {
        let path = path.into();
        let contents = contents.into();
        Self::new(WireOp::SetContents(v1::SetContents {
            path,
            contents,
            parents: true,
            ..Default::default()
        }))
    }

    /// Like [`Client::mkdir`].
    pub fn mkdir(path: impl Into<String>) -> Self {
        Self::new(WireOp::CreateDirectory(v1::CreateDirectory { path: path.into(), parents: false }))
    }

    /// Like [`Client::mkdir_all`].
    pub fn mkdir_all(path: impl Into<String>) -> Self {
        Self::new(WireOp::CreateDirectory(v1::CreateDirectory { path: path.into(), parents: true }))
    }

    /// Like [`Client::delete`].
    pub fn delete(path: impl Into<String>) -> Self {
        Self::new(WireOp::Delete(v1::Delete { path: path.into(), if_generation: None }))
    }

    /// Like [`Client::delete_tree`].
    pub fn delete_tree(path: impl Into<String>) -> Self {
        Self::new(WireOp::DeleteTree(v1::DeleteTree { path: path.into() }))
    }

    /// Like [`Counter::increment`](crate::Counter::increment): creates the counter if it does not exist.
    pub fn increment(path: impl Into<String>, delta: i64) -> Self {
        let increment = v1::Increment { path: path.into(), delta, create: true, ..Default::default() };
        Self::new(WireOp::Increment(increment))
    }

    /// Like [`Counter::set`](crate::Counter::set): creates the counter if it does not exist.
    pub fn set_counter(path: impl Into<String>, value: i64) -> Self {
        let set = v1::ResetCounter { path: path.into(), value, create: true, expect: None };
        Self::new(WireOp::ResetCounter(set))
    }

    /// Like [`TxnOp::set_counter`].
    #[deprecated(note = "renamed to `set_counter`")]
    pub fn reset_counter(path: impl Into<String>, value: i64) -> Self {
        Self::set_counter(path, value)
    }

    /// Like [`Client::set_acl_names`].
    pub fn set_acl(path: impl Into<String>, names: AclNames) -> Self {
        let names = Some(names.into());
        Self::new(WireOp::SetAcl(v1::SetAcl { path: path.into(), names, if_generation: None }))
    }
}

/// The result of one operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TxnOutcome {
    /// The contents of a file were set, or a directory was created.
    Written(Written),
    /// The node was deleted.
    Deleted(Deleted),
    /// The new value of the counter.
    Counter(i64),
    /// The ACL names were set.
    AclSet(AclSet),
    /// The operation succeeded, and has no result.
    Done,
}

/// The result of a transaction.
#[must_use = "`held` says whether the guards held: if not, the `then` operations were not executed"]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TxnResult {
    /// Whether all guards held. If so, the [`Txn::then`] operations were executed. If not, the
    /// [`Txn::otherwise`] operations were.
    pub held: bool,
    /// The results of the operations that were executed.
    pub outcomes: Vec<TxnOutcome>,
}

/// An uncommitted transaction, created by [`Client::txn`]. Its size is limited to 272 KiB, including all
/// names and contents.
#[derive(Clone, Debug)]
#[must_use = "a transaction does nothing until it is committed"]
pub struct Txn {
    client: Client,
    txn: v1::Txn,
}

impl Txn {
    /// Adds guards, up to 128. All of them must hold.
    pub fn when(mut self, guards: impl IntoIterator<Item = Guard>) -> Self {
        self.txn.guards.extend(guards.into_iter().map(|guard| guard.0));
        self
    }

    /// Adds up to 128 operations, which are executed in order if all guards hold.
    pub fn then(mut self, operations: impl IntoIterator<Item = TxnOp>) -> Self {
        self.txn.then.extend(operations.into_iter().map(|operation| operation.0));
        self
    }

    /// Adds up to 128 operations, which are executed in order if any guard fails. Default: none.
    pub fn otherwise(mut self, operations: impl IntoIterator<Item = TxnOp>) -> Self {
        self.txn.otherwise.extend(operations.into_iter().map(|operation| operation.0));
        self
    }

    /// Commits the transaction. A failed guard is not an error: see [`TxnResult::held`].
    ///
    /// # Errors
    /// [`Error::InTransaction`] if an operation was refused, in which case none took effect;
    /// [`Error::TooLarge`] if the transaction exceeds 272 KiB; [`Error::InvalidArgument`].
    pub async fn commit(self) -> Result<TxnResult, Error> {
        match self.client.call(Operation::Txn(self.txn)).await? {
            Outcome::Txn(v1::TxnDone { held, outcomes }) => {
                let outcomes = outcomes.into_iter().map(outcome).collect::<Option<_>>();
                outcomes
                    .map(|outcomes| TxnResult { held, outcomes })
                    .ok_or_else(|| Error::unexpected("a transaction"))
            }
            _ => Err(Error::unexpected("a transaction")),
        }
    }
}

fn outcome(outcome: v1::Outcome) -> Option<TxnOutcome> {
    Some(match outcome.outcome? {
        Outcome::Written(v1::Written { generation, revision, created }) => {
            TxnOutcome::Written(Written { generation, revision, created })
        }
        Outcome::Deleted(v1::Deleted { revision }) => TxnOutcome::Deleted(Deleted { revision }),
        Outcome::Counter(counter) => TxnOutcome::Counter(counter.value),
        Outcome::AclSet(v1::AclSet { generation, revision }) => {
            TxnOutcome::AclSet(AclSet { generation, revision })
        }
        Outcome::Done(v1::Done {}) => TxnOutcome::Done,
        _ => return None,
    })
}

impl Client {
    /// Begins a transaction on any nodes of the cell.
    ///
    /// ```no_run
    /// # async fn example(client: bramah_client::Client) -> Result<(), bramah_client::Error> {
    /// use bramah_client::{Comparison, Guard, TxnOp};
    ///
    /// let sold = client
    ///     .txn()
    ///     .when([Guard::counter("/shop/pears", Comparison::AtLeast, 2)])
    ///     .then([TxnOp::increment("/shop/pears", -2), TxnOp::increment("/shop/sold", 2)])
    ///     .commit()
    ///     .await?;
    /// println!("{}", if sold.held { "sold" } else { "not so many left" });
    /// # Ok(())
    /// # }
    /// ```
    pub fn txn(&self) -> Txn {
        Txn { client: self.clone(), txn: v1::Txn::default() }
    }
}
