//! The mirrors of this cell.

use bramah_wire::mirrors::{self as wire, MirrorStatus};
use bramah_wire::v1::failure::Code;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::problem::{Problem, Result};
use crate::route::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/mirrors", list)
            .named("list_mirrors", "List the mirrors, or wait until one has a revision of its source"),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct MirrorOptions {
    /// Return only the mirror that contains this node, once it has `revision`.
    path: Option<String>,
    /// The same for a key of the etcd API.
    key: Option<String>,
    /// The revision of the source to wait for. Without it, `path` and `key` wait for the first copy.
    revision: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
struct Mirrors {
    mirrors: Vec<Mirror>,
    /// The cells that mirror data of this one. It is empty if the request names a mirror.
    followers: Vec<Follower>,
}

#[derive(Serialize, JsonSchema)]
struct Follower {
    cell: String,
    /// What it mirrored when it was last heard.
    mirrors: Vec<Mirrored>,
    /// Whether it is in the list of cells.
    listed: bool,
}

fn follower(wire::Follower { cell, scopes, listed }: wire::Follower) -> Follower {
    Follower { cell, mirrors: scopes.into_iter().map(Some).map(mirrored).collect(), listed }
}

#[derive(Serialize, JsonSchema)]
struct Mirror {
    /// Where the copy is.
    target: Mirrored,
    /// The source cell.
    cell: String,
    source: Mirrored,
    /// `copying`, `following`, `interrupted`, `paused` or `stopped`.
    state: String,
    /// The revision of the source that the mirror shows; null before the first copy.
    revision: Option<u64>,
    /// The mirror has all writes that the source had acknowledged this long ago.
    age_ms: u64,
    /// Why it is not being updated, or empty.
    trouble: String,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Mirrored {
    /// A node and everything below it.
    Path(String),
    /// The keys of the etcd API with this prefix.
    Prefix(String),
}

fn mirrored(scope: Option<wire::Scope>) -> Mirrored {
    let wire::Scope { name, keys } = scope.unwrap_or_default();
    let name = String::from_utf8_lossy(&name).into_owned();
    if keys { Mirrored::Prefix(name) } else { Mirrored::Path(name) }
}

fn mirror(status: MirrorStatus) -> Mirror {
    let state = if status.paused { "paused".to_owned() } else { status.state().as_str_name().to_lowercase() };
    let MirrorStatus { target, source, revision, age_ms, trouble, .. } = status;
    let wire::Source { cell, scope } = source.unwrap_or_default();
    Mirror { target: mirrored(target), cell, source: mirrored(scope), state, revision, age_ms, trouble }
}

async fn list(call: Call, MirrorOptions { path, key, revision }: MirrorOptions, (): ()) -> Result<Mirrors> {
    let mirrors = &call.context.mirrors;
    let keys = key.is_some();
    let found = match (path, key) {
        (None, None) if revision.is_none() => mirrors.list(&call.identity, call.deadline()).await?,
        (Some(name), None) | (None, Some(name)) => {
            call.permit_waiting()?;
            let within = wire::Scope { name: name.into(), keys };
            let mirror = mirrors.wait(&call.identity, within, revision.unwrap_or(0), call.deadline()).await?;
            wire::MirrorList { mirrors: vec![mirror], ..Default::default() }
        }
        _ => return Err(Problem::new(Code::InvalidArgument, "name one mirror, with either `path` or `key`")),
    };
    Ok(Mirrors {
        mirrors: found.mirrors.into_iter().map(mirror).collect(),
        followers: found.followers.into_iter().map(follower).collect(),
    })
}
