//! Calls that can be refined before they are awaited: by a condition, or by a selection from a list. The refinements
//! are methods of `Request`, and are defined beside the type that the call returns.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bramah_wire::v1;
use bramah_wire::v1::on_handle::Verb;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use futures_util::future::BoxFuture;

use super::client::Client;
use crate::error::Error;
use crate::session::lock_state::LockState;

/// A call that has not been sent yet. Set its options, then await it to send it.
///
/// ```no_run
/// # async fn example(client: bramah_client::Client) -> Result<(), bramah_client::Error> {
/// let first = client.set("/shop/colour", "green").parents().await?;
/// client.set("/shop/colour", "blue").if_generation(first.generation).await?;
/// client.counter("/shop/stock").set(12).if_value(10).await?;
/// let page = client.directory_page("/shop").after("colour").limit(100).await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "the call is made when this is awaited"]
pub struct Request<'a, T> {
    through: Target<'a>,
    /// None: the call is running.
    operation: Option<Operation>,
    read: fn(Outcome) -> Result<T, Error>,
    running: BoxFuture<'a, Result<T, Error>>,
}

/// How a call names its node: by the path, or by a handle.
#[derive(Clone, Copy)]
pub(crate) enum Target<'a> {
    Client(&'a Client),
    Handle(&'a Client, &'a Arc<LockState>),
}

impl Target<'_> {
    async fn call(self, operation: Operation) -> Result<Outcome, Error> {
        match self {
            Self::Client(client) => client.call(operation).await,
            Self::Handle(client, lock_state) => {
                let listing =
                    if let Operation::ReadDirectory(read) = &operation { Some(read.clone()) } else { None };
                match (
                    client.call_through(lock_state, on_handle(lock_state.handle, operation)).await,
                    listing,
                ) {
                    // The handle is valid, but other cells have children of its directory.
                    (Err(error), Some(read)) if error.wrong_cell().is_some() => {
                        client
                            .call(Operation::ReadDirectory(v1::ReadDirectory {
                                path: lock_state.path.to_string(),
                                ..read
                            }))
                            .await
                    }
                    (outcome, _) => outcome,
                }
            }
        }
    }
}

/// The same call on the node of a handle. It has no path. The node exists, so there is nothing to create.
fn on_handle(handle: u64, operation: Operation) -> Operation {
    let verb = match operation {
        Operation::SetContents(set) => Verb::SetContents(v1::SetContents { parents: false, ..set }),
        Operation::ResetCounter(set) => Verb::ResetCounter(v1::ResetCounter { create: false, ..set }),
        Operation::SetAcl(set) => Verb::SetAcl(set),
        Operation::Delete(delete) => Verb::Delete(delete),
        Operation::ReadDirectory(read) => {
            let verb = Some(v1::read_on_handle::Verb::Directory(read));
            return Operation::ReadOnHandle(v1::ReadOnHandle { handle, verb });
        }
        // The other operations are not about a node.
        other => return other,
    };
    Operation::OnHandle(v1::OnHandle { handle, verb: Some(verb) })
}

impl<'a, T: 'a> Request<'a, T> {
    /// `read` turns the answer of the cell into the result.
    pub(crate) fn new(
        through: Target<'a>,
        operation: Operation,
        read: fn(Outcome) -> Result<T, Error>,
    ) -> Self {
        let running = Box::pin(std::future::pending());
        Self { through, operation: Some(operation), read, running }
    }

    pub(crate) fn refine(mut self, refine: impl FnOnce(&mut Operation)) -> Self {
        if let Some(operation) = &mut self.operation {
            refine(operation);
        }
        self
    }
}

impl<'a, T: 'a> Future for Request<'a, T> {
    type Output = Result<T, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        if let Some(operation) = this.operation.take() {
            let through = this.through;
            let read = this.read;
            this.running = Box::pin(async move { read(through.call(operation).await?) });
        }
        this.running.as_mut().poll(context)
    }
}

impl<T> fmt::Debug for Request<'_, T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Request").field("operation", &self.operation).finish_non_exhaustive()
    }
}
