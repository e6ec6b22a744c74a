//! The routes in use, and which backend gets a request. Nothing here parses a table, or picks an instance.

pub(crate) mod catalog;
pub(crate) mod rate_limit;
pub(crate) mod active_route;
pub(crate) mod router;
