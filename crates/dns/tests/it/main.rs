//! What the server answers: by somebody else's library and tools, and against a slow second opinion. Guarantee F-3.

mod consul;
mod dig;
mod forwarding;
mod fuzz;
mod limits;
mod properties;
mod reference;
mod registry;
mod resolver;
mod tcp;
