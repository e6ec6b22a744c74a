//! Ready-made building blocks from locks, files and watches. Each says what it guarantees.

mod barrier;
mod election;
mod ephemeral;
mod ephemeral_node;
mod latch;
mod once_per;
mod queue;
mod semaphore;
mod tree_cache;
mod work_queue;

pub use barrier::{Barrier, Entered};
pub use election::{Elected, Election, Leadership, Observer};
pub use ephemeral::EphemeralLock;
pub use ephemeral_node::{EphemeralNode, EphemeralNodeState};
pub use latch::Latch;
pub use once_per::JobTurn;
pub use queue::{Item, Queue};
pub use semaphore::{Permit, Semaphore};
pub use tree_cache::{CachedNode, Tree, TreeCache, TreeCacheRequest, TreeChange, TreeChanges, TreeState};
pub use work_queue::{Delivery, WorkQueue, WorkQueueStatus};
