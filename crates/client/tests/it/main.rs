//! Tests of the client with a scripted cell, a network in memory and a paused clock.

mod calls;
mod copies;
mod discovery;
mod ends;
mod fake;
mod garbage;
mod handles;
mod jeopardy;
mod locks;
mod network;
mod outside;
mod places;
mod reasons;
mod silent_leader;
mod spreading;
mod watches;
mod world;
