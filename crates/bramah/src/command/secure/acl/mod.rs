//! `bramah acl`: who may do what.

mod lists;
mod subtree;
mod audit;
mod set;
mod privileges;
mod directories;
mod editor;
mod token_file;
mod grant;
mod ls;
mod revoke;
mod rights_file;
mod export;
mod difference;
mod apply;
mod convert;
mod init;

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
        AclCommand::Revoke(args) => revoke::run(shared, &client, &args).await,
        AclCommand::Ls => ls::run(shared).await,
        AclCommand::Export => export::run(shared).await,
        AclCommand::Apply(args) => apply::run(shared, &client, &args).await,
        AclCommand::Convert { yes, .. } => convert::run(shared, &client, yes).await,
        AclCommand::Audit { principal } => audit::run(shared, &client, &principal.unwrap_or_default()).await,
    };
    client.close().await;
    done
}
