//! `bramah acl grant`: admits an application or a colleague. It only adds rights, and can be repeated.

use std::collections::BTreeSet;
use std::path::Path;

use bramah_client::Client;
use bramah_server::internal::rights::{Privilege, PrivilegeKind, SERVICES};
use serde_json::json;

use super::audit::Audit;
use super::editor::{Editor, is_of_etcd};
use super::privileges::{self, is_of_services};
use super::token_file::TokenFile;
use crate::cli::{GrantArgs, Shared};
use crate::command::helpers::etcd_connection::read_secret;
use crate::command::secure::token;
use crate::output::{Failure, Printer, shell_word};

/// etcd's Auth hashes passwords with bcrypt, which takes no more.
const MAX_PASSWORD_BYTES: usize = 72;

pub(super) async fn run(shared: &Shared, client: &Client, args: &GrantArgs) -> Result<(), Failure> {
    let name = args.principal.name();
    if args.key_file.is_none() && !args.no_token {
        return Err(Failure::usage("a token needs the cell's key: give --key-file, or --no-token"));
    }
    let key = args.key_file.as_deref().filter(|_| !args.no_token).map(token::key).transpose()?;
    let password = args.password_file.as_deref().map(read_password).transpose()?;
    let mut granted = privileges::named_by(&args.flags).map_err(Failure::usage)?;
    let services = privileges::services_named_by(&args.flags);
    if args.flags.public && services.is_empty() {
        return Err(Failure::usage("--public needs --service or --all-services"));
    }
    if granted.iter().any(is_of_services) {
        granted.insert(Privilege::of(PrivilegeKind::Discovery));
    }
    let grants = Vec::from_iter(granted.iter().map(|privilege| (name.to_owned(), privilege.clone())));

    let mut editor = Editor::new(shared, client).await?;
    editor.check(&grants, password.is_some()).await?;
    let token_file = match key {
        Some(key) => Some(TokenFile::plan(shared, client, args, &key).await?),
        None => None,
    };
    editor.give(&grants, password.as_deref().map(|password| (name, password))).await?;
    for service in &services {
        let path = service.directory().unwrap_or_else(|| SERVICES.to_owned());
        if args.flags.public {
            editor.tree.publish(service).await?;
        } else if client.stat(&path).await.is_ok_and(|stat| stat.acl.read.is_empty()) {
            editor.tree.warnings.push(format!("a wider right remains: everybody may read {path}"));
        }
    }
    let about_token = token_file.as_ref().map(TokenFile::write).transpose()?;

    let audit = Audit::of(shared, client, &args.principal).await;
    let wider = BTreeSet::from_iter(granted.iter().filter_map(|it| audit.as_ref().ok()?.wider_than(it)));
    editor
        .tree
        .warnings
        .extend(wider.iter().map(|rights| format!("a wider right remains: {name} may {rights}")));
    let rights = audit
        .as_ref()
        .map_or_else(|error| format!("granted, but the result cannot be shown: {error}"), Audit::text);
    let needs_certificate = about_token.is_some() && password.is_none() && granted.iter().any(is_of_etcd);
    let about_certificate = needs_certificate.then(|| {
        format!("most clients of etcd need a certificate instead: `bramah cert user {}`", shell_word(name))
    });
    let answer = json!({
        "principal": name,
        "changed": editor.has_changed() || token_file.as_ref().is_some_and(TokenFile::is_written),
        "token_file": token_file.as_ref().map(|file| &file.path),
        "token_expires": token_file.as_ref().and_then(|file| file.expires),
        "audit": audit.ok().map(|it| it.as_json()),
        "warnings": editor.report_warnings(),
    });
    let text = Vec::from_iter([rights].into_iter().chain(about_token).chain(about_certificate)).join("\n");
    Printer { json: shared.is_json() }.answer(text, answer)?;
    if let Some(file) = token_file {
        token::tell_end(shared, "the token", file.expires);
    }
    Ok(())
}

fn read_password(file: &Path) -> Result<String, Failure> {
    let text = read_secret(file)?;
    let password = text.trim_end_matches('\n');
    match (1..=MAX_PASSWORD_BYTES).contains(&password.len()) && !password.contains('\n') {
        true => Ok(password.to_owned()),
        false => Err(Failure::usage(format!(
            "{} must have a password of 1 to {MAX_PASSWORD_BYTES} bytes, on one line",
            file.display()
        ))),
    }
}
