//! What a cell knows of other cells and of its own earlier histories: its mirrors, its map, its timelines, and the locks
//! that it withholds because of them.
//!
//! These are tables, which the stores consult. They never change a store; `mirror` and `state` have the rules that do.

pub(crate) mod mirrors;
pub(crate) mod map;
pub(crate) mod timeline;
pub(crate) mod embargoes;
pub(crate) mod forgotten_leases;
