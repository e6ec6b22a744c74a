//! Files, whose contents travel as they are.

use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::ephemeral::{self, OfOthers};
use super::yes;
use crate::call::Call;
use crate::headers::{CALL, EXACTLY_ONCE, IF_MATCH, IF_NONE_MATCH, SEQUENCER, required_generation};
use crate::problem::{Problem, Result, answer};
use crate::route::{Empty, Raw, Route, Tagged};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/files/{path}", read).named("read_file", "Read a file"),
        Route::new("PUT /v1/files/{path}", write)
            .named("write_file", "Create or overwrite a file")
            .with(&[IF_MATCH, IF_NONE_MATCH, SEQUENCER])
            .with(EXACTLY_ONCE),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CreateOptions {
    /// Create missing parent directories.
    #[serde(default = "yes")]
    pub(super) parents: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WriteOptions {
    /// Create missing parent directories.
    #[serde(default = "yes")]
    parents: bool,
    /// The file belongs to the session in `Bramah-Session`, and is deleted when that session ends.
    #[serde(default)]
    ephemeral: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Written {
    generation: u64,
    /// The cell revision that includes this change.
    revision: u64,
    created: bool,
}

impl TryFrom<Outcome> for Written {
    type Error = Problem;

    fn try_from(outcome: Outcome) -> Result<Self> {
        let v1::Written { generation, revision, created } = answer!(Written, outcome)?;
        Ok(Self { generation, revision, created })
    }
}

async fn read(call: Call, _: Empty, (): ()) -> Result<Tagged<Raw>> {
    let file = read_file(&call, &call.path).await?;
    let revision = file.stat.as_ref().map_or(0, |stat| stat.modified_revision);
    Ok(Tagged::of(&call, generation(&file), revision, Raw(file.contents)))
}

pub(super) async fn read_file(call: &Call, path: &str) -> Result<v1::FileContents> {
    answer!(Contents, call.execute(Operation::GetContents(v1::GetContents { path: path.to_owned() })).await?)
}

fn generation(file: &v1::FileContents) -> u64 {
    file.stat.as_ref().map_or(0, |stat| stat.content_generation)
}

async fn write(call: Call, options: WriteOptions, contents: Bytes) -> Result<Tagged<Written>> {
    let if_generation = required_generation(call.headers())?;
    let written = if options.ephemeral {
        if if_generation.is_some()
            || !options.parents
            || [SEQUENCER, CALL].iter().any(|it| call.headers().contains_key(it.name))
        {
            return Err(Problem::invalid(
                "an ephemeral file takes only `Bramah-Session`, and no condition or `parents=false`",
            ));
        }
        let (stat, created) =
            Box::pin(ephemeral::write(&call, call.node()?, contents, OfOthers::Refuse)).await?;
        Written { generation: stat.content_generation, revision: stat.modified_revision, created }
    } else {
        let set =
            v1::SetContents { path: call.path.clone(), contents, if_generation, parents: options.parents };
        Written::try_from(call.write(Operation::SetContents(set)).await?)?
    };
    Ok(Tagged::of(&call, written.generation, written.revision, written))
}

/// Replaces the contents of a file, depending on what it is now. A missing one counts as empty.
pub(super) async fn update(
    call: &Call,
    path: &str,
    change: impl Fn(&v1::FileContents) -> Result<Bytes>,
) -> Result<()> {
    let deadline = call.deadline();
    loop {
        let file = match read_file(call, path).await {
            Err(problem) if problem.code() == Code::NotFound => v1::FileContents::default(),
            file => file?,
        };
        let contents = change(&file)?;
        let if_generation = Some(generation(&file));
        let set = v1::SetContents { path: path.to_owned(), contents, if_generation, parents: true };
        match call.execute(Operation::SetContents(set)).await {
            Err(problem) if problem.code() == Code::GenerationMismatch && Instant::now() < deadline => {}
            written => return written.map(drop),
        }
    }
}
