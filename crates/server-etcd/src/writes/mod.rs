//! The way of a write into the cell: whether it fits, and when it is sent. Reads never come here.

pub(crate) mod writer;
pub(crate) mod lease_pacing;
pub(crate) mod write_delay;
pub(crate) mod room;
