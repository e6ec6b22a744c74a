//! `bramah acl`: who may do what.

mod lists;
mod subtree;
mod audit;
mod set;
mod init;
mod grant;

use crate::cli::{AclCommand, Shared};
use crate::command::helpers::connect::client;
use crate::output::Failure;

/// Runs the command.
pub async fn run(shared: &Shared, command: AclCommand) -> Result<(), Failure> {
    let client = client(shared).await?;
    let done = match command {
        AclCommand::Get { path } => set::show(shared, &client, &path).await,
        AclCommand::Set(args) => set::run(shared, &client, &args).await,
        AclCommand::Init(args) => init::run(shared, &client, &args).await,
        AclCommand::Grant(args) => grant::run(shared, &client, &args).await,
        AclCommand::Audit { principal } => audit::run(shared, &client, &principal.unwrap_or_default()).await,
    };
    client.close().await;
    done
}
