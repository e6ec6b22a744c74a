//! What only released callers, old logs and old snapshots need (guarantee G-10). You can follow today's rules without it.
//!
//! No other module imports from here. Where an old version behaves differently, they call a method that is defined here.

pub(crate) mod disguise;
mod responses;
mod version_6;
mod entry_points;
pub(crate) mod old_names;
