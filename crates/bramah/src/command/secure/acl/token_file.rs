//! The file in which a grant leaves a token that works.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use bramah_client::{Client, Code};
use bramah_server::internal::access::token_generation;
use bramah_server::internal::text_lines;
use bramah_server::{REVOKED_TOKENS, TokenError, TokenId, TokenInfo, TokenKey};

use crate::cli::{GrantArgs, Shared};
use crate::command::helpers::connect::cell_builder;
use crate::command::helpers::{edited_file, new_file};
use crate::command::secure::cert::cannot_write;
use crate::command::secure::token;
use crate::input;
use crate::output::Failure;

/// How long the token lasts with which the key is tried. The clocks of the replicas may be ahead.
const TRIAL_VALID: Duration = Duration::from_secs(3_600);

/// What is to become of the file. This is decided before the grant, so that a failure changes nothing.
pub(super) struct TokenFile {
    pub(super) path: PathBuf,
    /// The token in the file has this end, once it is written.
    pub(super) expires: Option<u64>,
    action: Action,
}

enum Action {
    Keep,
    /// Its token works, but was signed with another of the cell's keys.
    KeepOfOtherKey,
    Create(String),
    /// Its token has expired, or was revoked.
    Replace(String),
}

impl TokenFile {
    pub(super) async fn plan(
        shared: &Shared,
        client: &Client,
        args: &GrantArgs,
        key: &TokenKey,
    ) -> Result<TokenFile, Failure> {
        let GrantArgs { principal, out, valid, .. } = args;
        let path =
            out.clone().unwrap_or_else(|| format!("{}.token", principal.name().replace('/', "_")).into());
        let revoked = edited_file::read(client, REVOKED_TOKENS).await?.0;
        let generation = token_generation(&revoked, principal);
        let is_revoked = |info: &TokenInfo| info.generation < generation || lists_token(&revoked, info.id);
        if !accepts(shared, &key.create_superuser(token::expires(TRIAL_VALID)?)).await? {
            let failure = Failure::refused("the cell does not accept tokens of this key");
            return Err(failure
                .with_next("give the replicas' key with --key-file, or create no token with --no-token"));
        }
        let present = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(cannot_write(&path, &error)),
            Ok(bytes) => Some(input::bare(&input::text(&bytes).unwrap_or_default()).to_owned()),
        };
        if let Some(present) = &present {
            // The file may be for another cell, or be the only copy of something else, so it is not overwritten.
            let foreign = |what: &str| {
                Failure::refused(format!("{} has {what}, so nothing was granted", path.display()))
                    .with_next("delete it, or choose another file with --out")
            };
            let info = TokenInfo::of(present).map_err(|_| foreign("no token"))?;
            if info.principal != principal.name() {
                return Err(foreign(&format!("the token of {}", info.principal.escape_debug())));
            }
            let action = match key.verify(present, token::expires(Duration::ZERO)?) {
                Ok(_) if !is_revoked(&info) => Some(Action::Keep),
                Ok(_) | Err(TokenError::Expired { .. }) => None,
                Err(_) if accepts(shared, present).await? => Some(Action::KeepOfOtherKey),
                Err(_) => return Err(foreign("a token that this cell does not accept")),
            };
            if let Some(action) = action {
                return Ok(TokenFile { path, expires: info.expires, action });
            }
        }
        let expires = valid.map(token::expires).transpose()?;
        let new = key.create_of_generation(principal.name(), expires, generation);
        let new = new.map_err(|error| Failure::usage(error.to_string()))?;
        if TokenInfo::of(&new).is_ok_and(|info| is_revoked(&info)) {
            let failure = Failure::refused(format!(
                "the token of {principal} was revoked, and a new one would be the same"
            ));
            return Err(failure
                .with_next("give it an end with --valid, or run `bramah token revoke --principal` first"));
        }
        let line = new + "\n";
        Ok(TokenFile {
            path,
            expires,
            action: if present.is_some() { Action::Replace(line) } else { Action::Create(line) },
        })
    }

    pub(super) fn is_written(&self) -> bool {
        matches!(self.action, Action::Create(_) | Action::Replace(_))
    }

    /// Returns what to tell the user.
    pub(super) fn write(&self) -> Result<String, Failure> {
        let name = self.path.display();
        let written = match &self.action {
            Action::Keep => Ok(format!("its token is in {name}")),
            Action::KeepOfOtherKey => Ok(format!(
                "its token in {name} works, but is of another key; for a new one, repeat this with --out"
            )),
            Action::Create(line) => new_file::create(&self.path, new_file::SECRET, line)
                .map(|()| format!("wrote its token to {name}")),
            Action::Replace(line) => new_file::replace_secret(&self.path, line)
                .map(|()| format!("replaced its token in {name}, which had expired or was revoked")),
        };
        written.map_err(|error| cannot_write(&self.path, &error))
    }
}

fn lists_token(revoked: &[u8], id: TokenId) -> bool {
    text_lines(revoked)
        .iter()
        .any(|line| line.split_whitespace().next().is_some_and(|word| word.parse() == Ok(id)))
}

/// Every principal may read the map of cells, so only the token decides about this call.
async fn accepts(shared: &Shared, token: &str) -> Result<bool, Failure> {
    let builder = cell_builder(shared).addresses(&shared.addresses[..]).deadline(shared.timeout).token(token);
    let trying = async {
        let client = builder.without_session().await?;
        let map = client.cell_map().await;
        client.close().await;
        map
    };
    match trying.await {
        Ok(_) => Ok(true),
        Err(error) if error.code() == Code::Unauthenticated => Ok(false),
        Err(error) => Err(error.into()),
    }
}
