//! The live move from etcd (docs/etcd-moving.md, guarantee V-6).
//!
//! Every replica passes its clients' calls on while etcd is in charge (`forward`), and serves watches from its copy, so these do not
//! notice a switch. The leader keeps that copy (`copy`), or keeps etcd current (`standby`), and takes the `steps` of a switch.
//!
//! The rest of the front knows no phase. It asks `Etcd::in_charge`, and unless that is the cell, it hands the call to `forward`.

mod messages;
mod record;
mod credentials;
mod yielding;
mod readiness;
mod members;
mod leases;
mod fence_checks;
mod pauses;
mod passage;
mod keep_alives;
mod comparison;
mod forward;
mod copy;
mod burst;
mod standby;
mod steps;
mod finish;
mod orders;

pub(crate) use steps::carry_out_move;
