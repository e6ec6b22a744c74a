//! Which task uses a lock, so that a closing client waits for the work of other tasks, but not for its own caller.

use std::thread::{self, ThreadId};

use tokio::task;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum User {
    Task(task::Id),
    /// Code that runs outside the tasks of tokio, as `main` does.
    Thread(ThreadId),
    Several,
}

impl User {
    pub(crate) fn current() -> User {
        task::try_id().map_or_else(|| User::Thread(thread::current().id()), User::Task)
    }

    pub(crate) fn and(self, other: User) -> User {
        if self == other { self } else { User::Several }
    }
}
