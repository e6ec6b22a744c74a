//! Files that end with the session that has written them.

use std::time::Duration;

use bramah_machine::{HandleId, Path, Stat};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::on_handle::Verb;
use bramah_wire::v1::operation::Operation;
use bytes::Bytes;

use super::handles::{Handles, Purpose, new_file};
use crate::call::Call;
use crate::problem::Result;

/// What happens to the ephemeral file of another session.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OfOthers {
    Replace,
    Refuse,
}

/// Creates or changes the file. Returns its metadata, and whether this request has created it.
pub(super) async fn write(
    call: &Call,
    path: Path,
    contents: Bytes,
    of_others: OfOthers,
) -> Result<(Stat, bool)> {
    let mut handles = Handles::of(call, path, Purpose::EphemeralFile, Duration::ZERO).await?;
    let mut created = false;
    loop {
        match handles.look().await?.first() {
            None if let Ok(stat) = handles.state.stat(&handles.path)
                && stat.ephemeral
                && of_others == OfOthers::Replace =>
            {
                let delete = v1::Delete {
                    path: handles.path.as_str().to_owned(),
                    if_generation: Some(stat.content_generation),
                };
                match handles.step(Operation::Delete(delete)).await {
                    Err(problem) if matches!(problem.code(), Code::NotFound | Code::GenerationMismatch) => {}
                    deleted => deleted?,
                }
            }
            None => {
                let create = Some(v1::Creation { must: true, contents: contents.clone(), ..new_file(true) });
                handles.open(v1::OpenNode { create, ..v1::OpenNode::default() }).await?;
                created = true;
            }
            Some((id, handle)) if handles.is_deleted(handle) => handles.close(&[*id]).await?,
            Some(_) if handles.state.get_contents(&handles.path)?.contents == contents => {
                if handles.claim().await? {
                    return Ok((handles.state.stat(&handles.path)?, created));
                }
            }
            Some((id, _)) => {
                let set = v1::SetContents { contents: contents.clone(), ..v1::SetContents::default() };
                handles.step(on_handle(*id, Verb::SetContents(set))).await?;
            }
        }
    }
}

/// Deletes the file. Returns whether the session had it.
pub(super) async fn delete(call: &Call, path: Path) -> Result<bool> {
    let mut handles = Handles::of(call, path, Purpose::EphemeralFile, Duration::ZERO).await?;
    let mut existed = false;
    loop {
        let Some((id, handle)) = handles.look().await?.into_iter().next() else {
            if handles.claim().await? {
                return Ok(existed);
            }
            continue;
        };
        existed = true;
        if handles.is_deleted(&handle) {
            handles.close(&[id]).await?;
        } else {
            // Closing alone would leave the file while another session has it open.
            handles.step(on_handle(id, Verb::Delete(v1::Delete::default()))).await?;
        }
    }
}

fn on_handle(handle: HandleId, verb: Verb) -> Operation {
    Operation::OnHandle(v1::OnHandle { handle: handle.0, verb: Some(verb) })
}
