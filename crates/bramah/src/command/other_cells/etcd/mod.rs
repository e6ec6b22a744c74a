//! `bramah etcd …`: shows the keyspace, and fills it from etcd.

pub(crate) mod keys;
mod roles;
mod administrators;
mod source;
mod paged;
mod comparison;
mod status;
mod losses;
mod import;
mod moving;
mod unfence;

pub(crate) use self::roles::Roles;
use bramah_etcd::moving::{Order, SwitchChecks};

use crate::cli::{EtcdCommand, Shared};
use crate::output::Failure;

/// Whether a live move is known to be under way.
pub(crate) async fn is_moving_from_etcd(shared: &Shared) -> bool {
    status::newest(shared).await.is_ok_and(|status| status.etcd_move.is_some())
}

/// Runs the command.
pub async fn run(shared: &Shared, command: EtcdCommand) -> Result<(), Failure> {
    match command {
        EtcdCommand::Status => status::run(shared).await,
        EtcdCommand::Ls { prefix, long, limit, user } => keys::ls(shared, &user, &prefix, long, limit).await,
        EtcdCommand::Get { key, revision, user } => keys::get(shared, &user, &key, revision).await,
        EtcdCommand::Import(args) => import::run(shared, &args).await,
        EtcdCommand::Follow(source) => moving::follow(shared, &source.from, &source.access).await,
        EtcdCommand::Switch { back: true, bcrypt_cost, user, .. } => {
            moving::order(shared, &user, Order::SwitchBack { bcrypt_cost }, SwitchChecks::default()).await
        }
        EtcdCommand::Switch {
            force, no_root_certificate, bcrypt_cost, user, accept_lag, metrics, ..
        } => {
            let checks = SwitchChecks { accepts_lag: accept_lag, metrics };
            moving::order(shared, &user, Order::Switch { force, no_root_certificate, bcrypt_cost }, checks)
                .await
        }
        EtcdCommand::Finish { discard, force, user } => {
            moving::order(shared, &user, Order::Finish { discard, force }, SwitchChecks::default()).await
        }
        EtcdCommand::Unfence(args) => unfence::run(shared, &args).await,
    }
}
