//! The live move from etcd (docs/etcd-moving.md, guarantee V-6).
//!
//! Every replica passes its clients' calls on while etcd is in charge (`forward`), and serves watches from its copy, so these do not
//! notice a switch. The leader keeps that copy (`copy`), or keeps etcd current (`standby`), and takes the `steps` of a switch.
//!
//! The rest of the front knows no phase. It asks `Etcd::in_charge`, and unless that is the cell, it hands the call to `forward`.
//!
//! # Invariants
//!
//! ```text
//! Copying ─▶ Following ─▶ Preparing ─▶ Switching ─▶ Leading ─▶ Alone
//!                ▲            │            │           │
//!                └── Opening ◀┴────────────┴─ Draining ◀┘
//! ```
//!
//! - **One side takes writes.** The cell enters `Leading` only after it has closed the fence, and lifts the fence only in
//!   `Opening`, after it has stopped to write. In between, calls wait.
//! - **Both sides have the same revision when the charge changes.** The state machine refuses the step otherwise. For example, if
//!   etcd is at revision 900 when the fence closes and the copy at 897, the leader copies three more revisions. The first write
//!   of the cell is then 901, so no watch notices the switch.
//! - **The phase is replicated, and each has a turn.** A step names its turn, so that of a deposed leader is refused. The leader
//!   also confirms its turn before it changes the fence. Whatever a phase does, the next leader can repeat.
//! - **No lease ends early on the side that is in charge next.** During a switch, a keep-alive is renewed on both.
//! - **No write waits for the standby.** It gets the revisions in their order, or it ends and says why (guarantee V-9).
//! - **A cell that cannot know who is in charge does not serve.** After a restore it waits for an operator. After a restart of all
//!   replicas it first looks at the fence, for a limited time (guarantees M-4, V-7).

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
