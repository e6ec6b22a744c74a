//! Reads and changes the principals in the files of `/acl`.

use bramah_client::{Client, Error};
use bramah_server::internal::text_lines;

use crate::command::helpers::edited_file;

/// The line that stands for all callers.
pub(super) const EVERYBODY: &str = "*";

pub(super) fn file(acl: &str) -> String {
    format!("/acl/{acl}")
}

/// A line without its comment.
fn name(line: &str) -> &str {
    let comment =
        line.match_indices('#').find(|(at, _)| line[..*at].chars().last().is_none_or(char::is_whitespace));
    line[..comment.map_or(line.len(), |(at, _)| at)].trim_end()
}

/// Whom an ACL allows.
pub(super) async fn members(client: &Client, acl: &str) -> Result<Vec<String>, Error> {
    if acl.is_empty() {
        return Ok(vec![EVERYBODY.to_owned()]);
    }
    let lines = text_lines(&edited_file::read(client, &file(acl)).await?.0);
    Ok(lines.iter().map(|line| name(line).to_owned()).filter(|name| !name.is_empty()).collect())
}

fn with(mut lines: Vec<String>, principals: &[String]) -> String {
    for principal in principals {
        if lines.iter().all(|line| name(line) != principal) {
            lines.push(principal.clone());
        }
    }
    lines.join("\n") + "\n"
}

/// Adds those that an ACL lacks, and creates it if necessary.
pub(super) async fn add(client: &Client, acl: &str, principals: &[String]) -> Result<(), Error> {
    let add = |old: &[u8]| Some(with(text_lines(old), principals)).filter(|new| new.as_bytes() != old);
    edited_file::edit(client, &file(acl), add).await
}

/// Lets an ACL list only these principals.
pub(super) async fn replace(client: &Client, acl: &str, principals: &[String]) -> Result<(), Error> {
    client.set(file(acl), with(Vec::new(), principals)).await.map(drop)
}

/// If an ACL allows everybody, these principals take the place of that line.
pub(super) async fn narrow(client: &Client, acl: &str, principals: &[String]) -> Result<(), Error> {
    let narrow = |old: &[u8]| {
        let (open, others): (Vec<_>, _) =
            text_lines(old).into_iter().partition(|line| name(line) == EVERYBODY);
        (!open.is_empty()).then(|| with(others, principals))
    };
    edited_file::edit(client, &file(acl), narrow).await
}
