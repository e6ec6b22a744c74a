//! What a live move does with etcd (docs/etcd-moving.md).
//!
//! **Unstable.** This is not part of the public API.
#![allow(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    clippy::missing_errors_doc,
    reason = "internal"
)]

mod order;
mod version;
mod token;
mod upstream;
mod cell_user;
mod auth_changes;
pub mod fence;
mod standing;
mod direct_clients;
mod members;

pub use bramah_machine::internal::moving::Phase;
pub use cell_user::CellUser;
pub use direct_clients::{direct_clients, direct_clients_at, is_used_by_cell, open_streams};
pub use members::{address_of, advertised};
pub use order::{Order, SwitchChecks};
pub use standing::{Standing, abandon, block_writes, clean_up, is_prepared, standing};
pub use upstream::{Failed, Login, Upstream, is_denial, unless};
