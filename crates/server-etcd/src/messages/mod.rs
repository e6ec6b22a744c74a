//! etcd's requests, responses and errors: how they are checked, translated and encoded. Nothing here calls the cell.

pub(crate) mod failures;
pub(crate) mod exchange;
pub(crate) mod pieces;
pub(crate) mod translate;
pub(crate) mod long_responses;
pub(crate) mod listed;
