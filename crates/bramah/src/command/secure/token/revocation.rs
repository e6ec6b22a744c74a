//! `bramah token revoke`: adds a token, or all tokens of a principal, to the list in this cell and in those that it knows.

use std::time::Duration;

use bramah_client::{Client, Error};
use bramah_server::internal::access::{generation_line, token_generation};
use bramah_server::internal::{ACCESS_VERSION, Principal, text_lines};
use bramah_server::{REVOKED_TOKENS, TokenId, TokenInfo, revoke};
use futures_util::future::join_all;
use serde_json::json;

use super::expires;
use crate::cli::Shared;
use crate::command::helpers::connect::{client, status_builder, status_of_all};
use crate::command::helpers::edited_file;
use crate::output::{Failure, Printer, shell_word};

enum Revoked {
    /// Only its id is known if the token itself is lost.
    Token { id: TokenId, expires: Option<u64>, principal: Option<String> },
    /// All tokens of a principal below a generation.
    Below { principal: Principal, generation: u64 },
}

/// The list of one cell.
struct List {
    cell: String,
    path: String,
    addresses: Vec<String>,
}

pub(super) async fn run(
    shared: &Shared,
    token: Option<String>,
    principal: Option<Principal>,
) -> Result<(), Failure> {
    let now = expires(Duration::ZERO)?;
    let mut revoked = match principal {
        // Tokens are made offline, so one may have a generation that was meant for another principal or cell. The time is
        // beyond all of those.
        Some(principal) => Revoked::Below { principal, generation: now },
        None => Revoked::parse(&token.unwrap_or_default())?,
    };
    let client = client(shared).await?;
    // The client may be about to revoke its own token. A replica that is too old knows no other cells.
    let others = client.cell_map().await.map(|map| map.cells).unwrap_or_default();
    let own =
        List { cell: String::new(), path: REVOKED_TOKENS.to_owned(), addresses: shared.addresses.clone() };
    let others = others.into_iter().map(|cell| List {
        path: format!("/ls/{}{REVOKED_TOKENS}", cell.name),
        cell: cell.name,
        addresses: cell.addresses,
    });
    let lists = Vec::from_iter(std::iter::once(own).chain(others));
    if let Revoked::Below { principal, generation } = &mut revoked {
        let known = join_all(lists.iter().map(|list| generation_in(&client, &list.path, principal))).await;
        *generation =
            known.into_iter().flatten().fold(*generation, |next, known| next.max(known.saturating_add(1)));
    }
    let mut outcomes = join_all(lists.iter().map(|list| revoked.add(shared, &client, list, now))).await;
    client.close().await;
    outcomes.remove(0)?;
    report(shared, &revoked, &lists[1..], outcomes)
}

/// The generation that a new token of a principal needs, by the list at this path.
async fn generation_in(client: &Client, list: &str, principal: &Principal) -> Result<u64, Error> {
    Ok(token_generation(&edited_file::read(client, list).await?.0, principal))
}

impl Revoked {
    fn parse(text: &str) -> Result<Self, Failure> {
        if let Ok(id) = text.trim().parse() {
            return Ok(Self::Token { id, expires: None, principal: None });
        }
        let info = TokenInfo::of(text).map_err(|error| {
            Failure::usage(error.to_string())
                .with_next("give the token, its id from `bramah token create --json`, or --principal NAME")
        })?;
        Ok(Self::Token { id: info.id, expires: info.expires, principal: Some(info.principal) })
    }

    async fn add(&self, shared: &Shared, client: &Client, list: &List, now: u64) -> Result<(), Failure> {
        if matches!(self, Self::Below { .. }) {
            require_generations(shared, &list.addresses).await?;
        }
        edited_file::edit(client, &list.path, |contents| Some(self.added_to(contents, now))).await?;
        Ok(())
    }

    fn added_to(&self, list: &[u8], now: u64) -> String {
        match self {
            Self::Token { id, expires, principal } => {
                revoke(list, *id, *expires, principal.as_deref().unwrap_or_default(), now)
            }
            Self::Below { principal, generation } => {
                let mut lines = text_lines(list);
                lines.retain(|line| {
                    !(1..=*generation).contains(&token_generation(line.as_bytes(), principal))
                });
                lines.push(generation_line(principal, *generation));
                lines.join("\n") + "\n"
            }
        }
    }
}

/// An older cell would store the line, and go on accepting the tokens.
async fn require_generations(shared: &Shared, addresses: &[String]) -> Result<(), Failure> {
    let replies =
        status_of_all(&status_builder(shared).expect_cell(""), addresses, false, shared.timeout).await;
    match replies.iter().filter_map(|(_, reply)| Some(reply.as_ref().ok()?.cell_version)).max() {
        Some(ACCESS_VERSION..) => Ok(()),
        Some(version) => Err(Failure::refused(format!(
            "a revocation by name needs cell version {ACCESS_VERSION}, but the cell has {version}"
        ))
        .with_next("upgrade all replicas, or revoke the token by its id, or replace the token key")),
        None => Err(Failure::refused("no replica tells the version of the cell")),
    }
}

fn report(
    shared: &Shared,
    revoked: &Revoked,
    others: &[List],
    outcomes: Vec<Result<(), Failure>>,
) -> Result<(), Failure> {
    let (what, it, mut answer) = match revoked {
        Revoked::Token { id, principal, .. } => {
            (format!("the token {id}"), "it", json!({ "id": id.to_string(), "principal": principal }))
        }
        Revoked::Below { principal, generation } => (
            format!("all tokens of {principal}"),
            "them",
            json!({ "principal": principal.name(), "generation": generation }),
        ),
    };
    let mut text = match outcomes.iter().all(Result::is_ok) {
        true => format!("revoked {what}: no replica accepts {it} any more"),
        false => format!("revoked {what} in this cell"),
    };
    let mut cells = Vec::new();
    let mut remaining = Vec::new();
    for (List { cell, .. }, outcome) in others.iter().zip(outcomes) {
        match outcome {
            Ok(()) => {
                text += &format!("\nalso revoked {it} in the cell {cell}");
                cells.push(cell);
            }
            Err(Failure { message, .. }) => {
                text += &format!(
                    "\nthe cell {cell} may still accept {it}, so repeat the command there: {message}"
                );
                remaining.push(cell);
            }
        }
    }
    if let Revoked::Below { principal, generation } = revoked {
        let key = if std::env::var_os("BRAMAH_KEY_FILE").is_some() { "" } else { " --key-file cell.key" };
        let command =
            format!("bramah token create {} --generation {generation}{key}", shell_word(principal.name()));
        text += &format!("\ncreate a replacement with the cell's token key:\n  {command}");
        answer["replacement"] = json!(command);
    }
    answer["cells"] = json!(cells);
    answer["remaining"] = json!(remaining);
    Printer { json: shared.is_json() }.answer(text, answer)
}
