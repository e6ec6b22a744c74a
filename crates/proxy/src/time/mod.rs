//! The proxy's clock, and the timers that requests share. The length of a timeout is never decided here.

pub(crate) mod clock;
pub(crate) mod timer;
pub(crate) mod idle_timeout;
