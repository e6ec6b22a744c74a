//! Reads and changes the lines of the files in `/acl`. Comments stay as they are.

use std::cell::Cell;
use std::collections::BTreeSet;

use bramah_client::{Client, Error, Kind};
use bramah_etcd::keyspace::ACL as ETCD;
use bramah_server::REVOKED_TOKENS;
use bramah_server::internal::access::{
    ADMINS, ADMINS_AND_READERS, AGENTS, AclLine, DISCOVERY, EVERYBODY, MAX_INCLUDE_DEPTH, READERS,
    SECRET_DIRECTORIES,
};
use bramah_server::internal::rights::{ALL_SERVICES, SERVICES, parse_acl};
use bramah_server::internal::{Right, text_lines};

use crate::command::helpers::edited_file;
use crate::output::Failure;

pub(super) fn file(acl: &str) -> String {
    format!("/acl/{acl}")
}

pub(super) fn name(principal: &str) -> AclLine {
    AclLine::Name(principal.to_owned())
}

pub(super) fn include(acl: &str) -> AclLine {
    AclLine::Include(acl.to_owned())
}

/// Whether a path is a directory or below it.
pub(super) fn is_within(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(super) fn is_secret(path: &str) -> bool {
    SECRET_DIRECTORIES.iter().any(|directory| is_within(path, directory))
}

/// The groups that belong into a file which `init` or a grant writes. Other files have none.
pub(super) fn groups_of(acl: &str) -> &'static [&'static str] {
    let is_of_services = |path: &str| {
        path == SERVICES
            || path
                .strip_prefix("/services/")
                .is_some_and(|name| !name.contains('/') && !name.starts_with('.'))
    };
    match (acl, parse_acl(acl)) {
        (DISCOVERY | ADMINS_AND_READERS, _) => &[ADMINS, READERS],
        (_, Some((Right::Read, path))) if !is_secret(&path) => &[ADMINS, READERS],
        (_, Some((Right::Write, path))) if is_of_services(&path) => &[ADMINS, ALL_SERVICES],
        (ETCD | AGENTS, _) | (_, Some(_)) => &[ADMINS],
        (_, None) => &[],
    }
}

/// The lines that stand for groups in a file. A cell without groups gets a copy of their names.
pub(super) async fn lines_for(
    client: &Client,
    groups: &[&str],
    uses_groups: bool,
) -> Result<Vec<AclLine>, Error> {
    let mut lines = Vec::new();
    for &group in groups {
        match group {
            _ if uses_groups => lines.push(include(group)),
            // There, a file with this name is an ACL like any other.
            READERS => {}
            _ => lines.extend(members(client, group, |_| false).await?.into_iter().map(AclLine::Name)),
        }
    }
    Ok(lines)
}

/// The names of all ACLs that the caller may read.
pub(super) async fn all(client: &Client) -> Result<Vec<String>, Error> {
    let files = client
        .list("/acl")
        .await?
        .into_iter()
        .filter(|it| it.stat.kind == Kind::File && !it.stat.is_hidden());
    Ok(files.map(|entry| entry.name).filter(|acl| file(acl) != REVOKED_TOKENS).collect())
}

pub(super) async fn lines(client: &Client, acl: &str) -> Result<Vec<AclLine>, Error> {
    if acl.is_empty() {
        return Ok(vec![name(EVERYBODY)]);
    }
    Ok(AclLine::all_in(&edited_file::read(client, &file(acl)).await?.0).collect())
}

/// Whom an ACL allows, by itself and through the included files that `follows` accepts.
pub(super) async fn members(
    client: &Client,
    acl: &str,
    follows: impl Fn(&str) -> bool,
) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    let mut known = BTreeSet::from([acl.to_owned()]);
    let mut level = vec![acl.to_owned()];
    for _ in 0..=MAX_INCLUDE_DEPTH {
        for acl in std::mem::take(&mut level) {
            for line in lines(client, &acl).await? {
                match line {
                    AclLine::Name(name) if !names.contains(&name) => names.push(name),
                    AclLine::Include(acl) if follows(&acl) && known.insert(acl.clone()) => level.push(acl),
                    AclLine::Name(_) | AclLine::Include(_) => {}
                }
            }
        }
    }
    Ok(names)
}

/// The text with some lines removed, and others added unless it has them. `None` if that changes nothing.
fn edited(contents: &[u8], removed: &[AclLine], added: &[AclLine]) -> Option<String> {
    let before = text_lines(contents);
    let mut lines = before.clone();
    lines.retain(|line| AclLine::parse(line).is_none_or(|line| !removed.contains(&line)));
    let mut present = BTreeSet::from_iter(lines.iter().filter_map(|line| AclLine::parse(line)));
    lines.extend(added.iter().filter(|line| present.insert((*line).clone())).map(AclLine::to_string));
    (lines != before).then(|| lines.iter().map(|line| format!("{line}\n")).collect())
}

/// Removes and adds lines in one step, and returns whether the file has changed. It is created if necessary.
pub(super) async fn edit(
    client: &Client,
    acl: &str,
    removed: &[AclLine],
    added: &[AclLine],
) -> Result<bool, Failure> {
    // Two administrators may remove each other at the same time, so this is checked on the contents that are replaced.
    let is_last = Cell::new(false);
    let change = |old: &[u8]| {
        let new = edited(old, removed, added)?;
        is_last.set(acl == ADMINS && AclLine::all_in(new.as_bytes()).next().is_none());
        (!is_last.get()).then_some(new)
    };
    let has_changed = edited_file::edit(client, &file(acl), change).await?;
    if is_last.get() { Err(last_administrator()) } else { Ok(has_changed) }
}

pub(super) fn last_administrator() -> Failure {
    Failure::refused("this would remove the last administrator")
        .with_next("appoint another one first, with `bramah acl grant NAME --admin`")
}

/// Lets an ACL have only these lines.
pub(super) async fn replace(client: &Client, acl: &str, lines: &[AclLine]) -> Result<(), Error> {
    client.set(file(acl), edited(b"", &[], lines).unwrap_or_default()).await.map(drop)
}

/// If an ACL allows everybody, these lines take the place of that one.
pub(super) async fn narrow(client: &Client, acl: &str, lines: &[AclLine]) -> Result<bool, Error> {
    let everybody = name(EVERYBODY);
    let narrow = |old: &[u8]| {
        let is_open = AclLine::all_in(old).any(|line| line == everybody);
        edited(old, std::slice::from_ref(&everybody), lines).filter(|_| is_open)
    };
    edited_file::edit(client, &file(acl), narrow).await
}
