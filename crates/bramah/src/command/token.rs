//! `bramah token`: creates keys and tokens without asking the cell, and revokes tokens.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bramah_client::{Client, Code};
use bramah_server::{REVOKED_TOKENS, TokenId, TokenInfo, TokenKey, revoke};
use futures_util::future::join_all;
use rand::RngExt;
use serde_json::json;

use super::connect::client;
use crate::cli::{Shared, TokenCommand};
use crate::output::{Failure, Printer};

/// Length of a key in bytes.
const KEY_BYTES: usize = 32;

/// How long the token of a superuser is valid by default.
const SUPERUSER_FOR: Duration = Duration::from_secs(3_600);

/// How often to try to revoke a token while others change the list.
const REVOKE_TRIES: u32 = 10;

/// Runs the command.
pub async fn run(shared: &Shared, command: TokenCommand) -> Result<(), Failure> {
    let printer = Printer { json: shared.is_json() };
    match command {
        TokenCommand::Key { file } => {
            make_key(&file)?;
            let text = format!(
                "created the key {0}; set it as token_key_file on every replica, or as --acme-key-file on every proxy",
                file.display()
            );
            printer.answer(text, json!({ "key_file": file }))
        }
        TokenCommand::Create { principal: Some(principal), key_file, valid, .. } => {
            let expires = valid.map(expires).transpose()?;
            let token = key(&key_file)?.create(&principal, expires);
            let token = token.map_err(|error| Failure::usage(error.to_string()))?;
            let id = id(&token)?;
            let answer = json!({ "token": token, "id": id, "principal": principal, "expires": expires });
            printer.answer(&token, answer)
        }
        TokenCommand::Create { principal: None, key_file, valid, .. } => {
            let expires = expires(valid.unwrap_or(SUPERUSER_FOR))?;
            let token = key(&key_file)?.create_superuser(expires);
            let id = id(&token)?;
            let answer = json!({ "token": token, "id": id, "superuser": true, "expires": expires });
            printer.answer(&token, answer)
        }
        TokenCommand::Revoke { token } => {
            let revoked = Revoked::parse(&token)?;
            let client = client(shared).await?;
            let done = revoked.add_everywhere(&client).await;
            client.close().await;
            let (cells, remaining) = done?;
            let mut text = match remaining.is_empty() {
                true => format!("revoked the token {}: no replica accepts it any more", revoked.id),
                false => format!("revoked the token {} in this cell", revoked.id),
            };
            text.extend(cells.iter().map(|cell| format!("\nalso revoked it in the cell {cell}")));
            text.extend(remaining.iter().map(|(cell, why)| {
                format!("\nthe cell {cell} may still accept it, so repeat the command there: {why}")
            }));
            let remaining: Vec<&String> = remaining.iter().map(|(cell, _)| cell).collect();
            let answer = json!({ "id": revoked.id.to_string(), "principal": revoked.principal, "cells": cells, "remaining": remaining });
            printer.answer(text, answer)
        }
    }
}

fn id(token: &str) -> Result<String, Failure> {
    let info = TokenInfo::of(token).map_err(|error| Failure::refused(error.to_string()))?;
    Ok(info.id.to_string())
}

/// A token to revoke. Only its id is known if the token itself is lost.
struct Revoked {
    id: TokenId,
    expires: Option<u64>,
    principal: Option<String>,
}

impl Revoked {
    fn parse(text: &str) -> Result<Self, Failure> {
        if let Ok(id) = text.trim().parse() {
            return Ok(Self { id, expires: None, principal: None });
        }
        let info = TokenInfo::of(text).map_err(|error| {
            Failure::usage(error.to_string())
                .with_next("give the token, or its id from `bramah token create --json`")
        })?;
        Ok(Self { id: info.id, expires: info.expires, principal: Some(info.principal) })
    }

    /// Revokes it in this cell, and in the cells that it knows. Returns those, and the ones that failed with the reasons.
    async fn add_everywhere(&self, client: &Client) -> Result<(Vec<String>, Vec<(String, String)>), Failure> {
        // The client may be about to revoke its own token. A replica that is too old has no list.
        let others = client.cell_map().await.map(|map| map.cells).unwrap_or_default();
        let paths: Vec<String> =
            others.iter().map(|cell| format!("/ls/{}{REVOKED_TOKENS}", cell.name)).collect();
        let (own, outcomes) = tokio::join!(
            self.add(client, REVOKED_TOKENS),
            join_all(paths.iter().map(|path| self.add(client, path)))
        );
        let (mut cells, mut remaining) = (Vec::new(), Vec::new());
        for (cell, outcome) in others.into_iter().zip(outcomes) {
            match outcome {
                Ok(()) => cells.push(cell.name),
                Err(failure) => remaining.push((cell.name, failure.message)),
            }
        }
        own.map(|()| (cells, remaining))
    }

    /// Adds it to the list at this path.
    async fn add(&self, client: &Client, path: &str) -> Result<(), Failure> {
        let mut tries = 1;
        loop {
            let (file, generation) = match client.get(path).await {
                Ok(file) => (file.contents, file.stat.content_generation),
                Err(error) if error.code() == Code::NotFound => (bytes::Bytes::new(), 0),
                Err(error) => return Err(error.into()),
            };
            let comment = self.principal.as_deref().unwrap_or_default();
            let list = revoke(&file, self.id, self.expires, comment, expires(Duration::ZERO)?);
            match client.set(path, list).if_generation(generation).parents().await {
                // Somebody else revokes another one at the same time.
                Err(error) if error.code() == Code::GenerationMismatch && tries < REVOKE_TRIES => tries += 1,
                written => return Ok(written.map(drop)?),
            }
        }
    }
}

fn key(file: &Path) -> Result<TokenKey, Failure> {
    TokenKey::read(file).map_err(|error| match file.exists() {
        true => Failure::usage(error.to_string()),
        false => Failure::usage(error.to_string())
            .with_next("use the replicas' key, or create the first one with `bramah token key`"),
    })
}

/// Creates a key that only its owner can read.
fn make_key(file: &Path) -> Result<(), Failure> {
    let key: [u8; KEY_BYTES] = rand::rng().random();
    let made = OpenOptions::new().write(true).create_new(true).mode(0o600).open(file);
    made.and_then(|mut made| made.write_all(&key).and_then(|()| made.sync_all()))
        .map_err(|error| Failure::usage(format!("cannot create the key {}: {error}", file.display())))
}

/// The time of expiry in seconds since 1970.
fn expires(valid: Duration) -> Result<u64, Failure> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_err(|_| Failure::refused("the system clock is set before 1970; correct it"))?;
    Ok((now + valid).as_secs())
}
