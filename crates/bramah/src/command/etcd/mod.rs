//! `bramah etcd …`: shows the keyspace, and fills it from etcd.

mod connection;
mod keys;
mod copy;
mod source;
mod comparison;
mod losses;
mod import;
mod status;

pub(super) use self::copy::copy_keys;
use crate::cli::{EtcdCommand, Shared};
use crate::output::Failure;

/// Runs the command.
pub async fn run(shared: &Shared, command: EtcdCommand) -> Result<(), Failure> {
    match command {
        EtcdCommand::Status => status::run(shared).await,
        EtcdCommand::Ls { prefix, long, limit, user } => keys::ls(shared, &user, &prefix, long, limit).await,
        EtcdCommand::Get { key, revision, user } => keys::get(shared, &user, &key, revision).await,
        EtcdCommand::Import(args) => import::run(shared, &args).await,
    }
}
