//! Until when a strict proxy may forward to an elected leader. Nothing here asks the cell; `source` does.

pub(crate) mod term;
pub(crate) mod gate;
