//! The cache of a client (guarantees C-1 to C-5, `docs/caching.md`). Callers read and fill the `store`; the session's task
//! runs the `protocol`, which decides what the store may contain, and for how long it may be used.

pub(crate) mod clock;
pub(crate) mod store;
pub(crate) mod protocol;
