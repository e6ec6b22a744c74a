//! `bramah token`: creates keys and tokens without asking the cell, and revokes tokens.

mod revocation;

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bramah_server::backup::utc_text;
use bramah_server::{TokenInfo, TokenKey};
use rand::RngExt;
use serde_json::json;

use crate::cli::{Shared, TokenCommand};
use crate::command::helpers::new_file;
use crate::command::helpers::new_file::SECRET;
use crate::output::{Failure, Printer};

/// Length of a key in bytes.
const KEY_BYTES: usize = 32;

/// How long the token of a superuser is valid by default.
const SUPERUSER_FOR: Duration = Duration::from_secs(3_600);

/// Runs the command.
pub async fn run(shared: &Shared, command: TokenCommand) -> Result<(), Failure> {
    let printer = Printer { json: shared.is_json() };
    match command {
        TokenCommand::Key { file } => {
            make_key(&file)?;
            let text = format!(
                "created the key {0}; give it to every replica as token_key_file or in token_keys, or set it as --acme-key-file on every proxy",
                file.display()
            );
            printer.answer(text, json!({ "key_file": file }))
        }
        TokenCommand::Create { principal: Some(principal), key_file, valid, generation, .. } => {
            let expires = valid.map(expires).transpose()?;
            let token = key(&key_file)?.create_of_generation(&principal, expires, generation.unwrap_or(0));
            let token = token.map_err(|error| Failure::usage(error.to_string()))?;
            let id = id(&token)?;
            let answer = json!({ "token": token, "id": id, "principal": principal, "expires": expires });
            tell_end(shared, "the token", expires);
            printer.answer(&token, answer)
        }
        TokenCommand::Create { principal: None, key_file, valid, .. } => {
            let expires = expires(valid.unwrap_or(SUPERUSER_FOR))?;
            let token = key(&key_file)?.create_superuser(expires);
            let id = id(&token)?;
            let answer = json!({ "token": token, "id": id, "superuser": true, "expires": expires });
            tell_end(shared, "the token", Some(expires));
            printer.answer(&token, answer)
        }
        TokenCommand::Revoke { token, principal } => revocation::run(shared, token, principal).await,
    }
}

/// Says on standard error when a credential ends, so that it does not get into the file with a token. JSON has a field for this.
pub(crate) fn tell_end(shared: &Shared, credential: &str, expires: Option<u64>) {
    match expires {
        _ if shared.is_json() => {}
        Some(end) => eprintln!("{credential} expires at {}", utc_text(end.saturating_mul(1_000))),
        None => eprintln!("{credential} does not expire"),
    }
}

fn id(token: &str) -> Result<String, Failure> {
    let info = TokenInfo::of(token).map_err(|error| Failure::refused(error.to_string()))?;
    Ok(info.id.to_string())
}

pub(crate) fn key(file: &Path) -> Result<TokenKey, Failure> {
    TokenKey::read(file).map_err(|error| match file.exists() {
        true => Failure::usage(error.to_string()),
        false => Failure::usage(error.to_string())
            .with_next("use the replicas' key, or create the first one with `bramah token key`"),
    })
}

/// Creates a key that only its owner can read.
pub(crate) fn make_key(file: &Path) -> Result<(), Failure> {
    let key: [u8; KEY_BYTES] = rand::rng().random();
    new_file::create(file, SECRET, key)
        .map_err(|error| Failure::usage(format!("cannot create the key {}: {error}", file.display())))
}

/// The time of expiry in seconds since 1970.
pub(crate) fn expires(valid: Duration) -> Result<u64, Failure> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_err(|_| Failure::refused("the system clock is set before 1970; correct it"))?;
    Ok((now + valid).as_secs())
}
