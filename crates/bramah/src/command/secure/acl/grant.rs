//! `bramah acl grant`: admits an application. It only edits ordinary ACLs and etcd roles, and can be repeated.

use std::path::PathBuf;

use bramah_client::{AclNames, Client};
use bramah_etcd::keyspace::ACL as ETCD;
use bramah_server::internal::access::{ADMINS, DISCOVERY};
use bramah_server::internal::service_directory;
use bramah_server::{REVOKED_TOKENS, TokenKey};
use serde_json::json;

use super::audit::Audit;
use super::lists::{self, EVERYBODY};
use super::subtree;
use crate::cli::{GrantArgs, Shared};
use crate::command::helpers::new_file;
use crate::command::helpers::new_file::SECRET;
use crate::command::other_cells::etcd::Roles;
use crate::command::secure::cert::cannot_write;
use crate::command::secure::token;
use crate::command::secure::token::revocation::generation_in;
use crate::input;
use crate::output::{Failure, Printer};

struct Grant<'a> {
    client: &'a Client,
    args: &'a GrantArgs,
    /// The application alone.
    principal: [String; 1],
    admins: Vec<String>,
}

pub(super) async fn run(shared: &Shared, client: &Client, args: &GrantArgs) -> Result<(), Failure> {
    if args.key_file.is_none() && !args.no_token {
        return Err(Failure::usage("a token needs the cell's key: give --key-file, or --no-token"));
    }
    let key = args.key_file.as_deref().filter(|_| !args.no_token).map(token::key).transpose()?;
    let of_consul = args.consul.iter().map(|folder| format!("/consul/{}", folder.trim_start_matches('/')));
    let directories = args
        .directory
        .iter()
        .cloned()
        .chain(of_consul)
        .map(|path| grantable(&path))
        .collect::<Result<Vec<_>, _>>()?;
    let admins = lists::members(client, ADMINS).await?;
    if admins.is_empty() {
        return Err(
            Failure::refused("the cell has no administrators yet").with_next("run `bramah acl init` first")
        );
    }
    let grant = Grant { client, args, principal: [args.principal.name().to_owned()], admins };
    if !args.keys.is_empty() {
        grant.keys(shared).await?;
    }
    if args.discovery || !args.service.is_empty() {
        lists::add(client, DISCOVERY, &grant.principal).await?;
    }
    for directory in &directories {
        grant.directory(directory, false).await?;
    }
    for service in &args.service {
        grant.directory(&format!("/services/{}", service_directory(service)), true).await?;
    }
    let (token_file, said) = match key {
        Some(key) => Some(grant.token(&key).await?).unzip(),
        None => (None, None),
    };
    let audit = Audit::of(shared, client, &args.principal).await;
    let rights = audit
        .as_ref()
        .map_or_else(|error| format!("granted, but the result cannot be shown: {error}"), Audit::text);
    let answer = json!({ "principal": args.principal.name(), "token_file": token_file, "audit": audit.ok().map(|it| it.as_json()) });
    Printer { json: shared.is_json() }
        .answer(Vec::from_iter([rights].into_iter().chain(said)).join("\n"), answer)
}

/// Refuses a directory that would make an application an administrator, or whose ACLs are in another cell.
fn grantable(path: &str) -> Result<String, Failure> {
    let path = path.trim_end_matches('/');
    if matches!(path.split('/').nth(1), None | Some("acl" | "ls")) {
        return Err(Failure::usage(
            "an application cannot be given /, /acl or a path with /ls; choose a directory such as /apps/NAME",
        ));
    }
    if path.ends_with('*') {
        return Err(Failure::usage(format!("write {path} without *, because a grant includes all below it")));
    }
    input::node(path).map_err(Failure::usage)
}

impl Grant<'_> {
    async fn keys(&self, shared: &Shared) -> Result<(), Failure> {
        let roles = Roles::of(shared, self.args.principal.name()).await?;
        if !self.client.status().await?.keyspace.is_some_and(|keyspace| keyspace.auth_enabled) {
            if lists::members(self.client, ETCD).await?.iter().any(|name| name == EVERYBODY) {
                let failure = Failure::refused(
                    "a prefix needs etcd's Auth, which would shut out the anonymous clients that /acl/etcd allows",
                );
                return Err(failure.with_next(
                    "give them tokens or certificates, and list their principals there in place of *",
                ));
            }
            lists::add(self.client, ETCD, &self.admins).await?;
            roles.enable_auth(&lists::members(self.client, ETCD).await?).await?;
        }
        roles.grant(&self.args.keys, self.args.read_only).await
    }

    /// Gives a directory ACLs of its own, and lists the application in them. Nodes below it that have other ACLs keep those.
    async fn directory(&self, path: &str, is_service: bool) -> Result<(), Failure> {
        // Consul's keys exist without their directory.
        let is_unused = subtree::create(self.client, path).await? && !path.starts_with("/consul/");
        let old = self.client.stat(path).await?.acl;
        let read = match &*old.read {
            _ if is_service && self.args.public => String::new(),
            "" | DISCOVERY if is_service => old.read.clone(),
            former => self.own_acl("read", path, former, is_unused && !is_service).await?,
        };
        let write = match self.args.read_only {
            true => old.write.clone(),
            false => self.own_acl("write", path, &old.write, is_unused).await?,
        };
        let rename = |_: &str, own: &AclNames| AclNames {
            read: if own.read == old.read { &read } else { &own.read }.clone(),
            write: if own.write == old.write { &write } else { &own.write }.clone(),
            change_acl: if own.change_acl.is_empty() { ADMINS } else { &own.change_acl }.to_owned(),
        };
        subtree::change(self.client, path, &rename, false).await?.complete()
    }

    /// Lists the application in an ACL such as `write:apps:shop`, and returns that name. Unless the directory `is_exclusive`,
    /// all who had the right by the `former` ACL keep it, so that a grant causes no outage.
    async fn own_acl(
        &self,
        right: &str,
        path: &str,
        former: &str,
        is_exclusive: bool,
    ) -> Result<String, Failure> {
        let acl = format!("{right}{}", path.replace('%', "%25").replace(':', "%3A").replace('/', ":"));
        if acl == former {
            lists::add(self.client, &acl, &self.principal).await?;
        } else {
            let kept = if is_exclusive { Vec::new() } else { lists::members(self.client, former).await? };
            lists::replace(self.client, &acl, &[&self.admins[..], &kept, &self.principal].concat()).await?;
            if kept.iter().any(|name| !self.admins.contains(name) && !self.principal.contains(name)) {
                eprintln!(
                    "warning: all who could {right} {path} still can; {} lists them",
                    lists::file(&acl)
                );
            }
        }
        Ok(acl)
    }

    /// Returns the file, and what to say of it.
    async fn token(&self, key: &TokenKey) -> Result<(PathBuf, String), Failure> {
        let GrantArgs { principal, out, valid, .. } = self.args;
        let file =
            out.clone().unwrap_or_else(|| format!("{}.token", principal.name().replace('/', "_")).into());
        let generation = generation_in(self.client, REVOKED_TOKENS, principal).await?;
        let token =
            key.create_of_generation(principal.name(), valid.map(token::expires).transpose()?, generation);
        let line = token.map_err(|error| Failure::usage(error.to_string()))? + "\n";
        let said = match std::fs::read(&file) {
            Ok(present) if present == line.as_bytes() => format!("its token is in {}", file.display()),
            Ok(_) => format!(
                "wrote no token, because {} exists; for a new one, repeat this with --out",
                file.display()
            ),
            Err(_) => {
                new_file::create(&file, SECRET, line).map_err(|error| cannot_write(&file, &error))?;
                format!("wrote its token to {}", file.display())
            }
        };
        Ok((file, said))
    }
}
