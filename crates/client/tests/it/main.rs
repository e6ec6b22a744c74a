//! Tests of the client with a scripted cell, a network in memory and a paused clock.

mod calls;
mod copies;
mod discovery;
mod elections;
mod ends;
mod fake;
mod garbage;
mod handles;
mod jeopardy;
mod locks;
mod network;
mod other_cell;
mod outside;
mod places;
mod reasons;
mod revocation;
mod silent_leader;
mod slow_link;
mod spreading;
mod watches;
mod world;
