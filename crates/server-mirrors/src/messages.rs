//! Translates between the protocol for mirrors and the types of the state.

use std::error::Error;

use bramah_machine::mirror::{
    Declaration, End, EndedMirror, Holding, MAX_SCOPE_BYTES, Mirror, Pause, Scope, SourceError, Tenure,
};
use bramah_machine::{Path, QuotaKind, Refusal};
use bramah_server_front::dialer::root_cause;
use bramah_server_front::reports::warnings::mirror_status::{Now, age_ms, state_of};
use bramah_server_front::translate::{self, failure, invalid, unavailable};
use bramah_wire::mirrors as wire;
use bramah_wire::mirrors::holding::Tenure as WireTenure;
use bramah_wire::v1::Failure;
use bramah_wire::v1::failure::Code;
use bytes::Bytes;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;

/// Reads a scope of the cell with this name.
pub(crate) fn scope(scope: Option<wire::Scope>, cell: &str) -> Result<Scope, Failure> {
    let wire::Scope { name, keys } = scope.ok_or_else(|| invalid("the request names no path or prefix"))?;
    if keys {
        return Ok(Scope::Keys(name));
    }
    let text = str::from_utf8(&name).map_err(|_| invalid("a path must be UTF-8"))?;
    Path::parse_in_cell(text, cell).map(Scope::Tree).map_err(|error| invalid(&error.to_string()))
}

pub(crate) fn source(source: Option<wire::Source>) -> Result<(String, Scope), Failure> {
    let source = source.ok_or_else(|| invalid("the request names no source"))?;
    let scope = scope(source.scope, &source.cell)?;
    if scope.as_bytes().len().max(source.cell.len()) > MAX_SCOPE_BYTES {
        return Err(invalid(&format!(
            "the path or prefix of a source can have at most {MAX_SCOPE_BYTES} bytes"
        )));
    }
    Ok((source.cell, scope))
}

pub(crate) fn wire_scope(scope: &Scope) -> wire::Scope {
    wire::Scope { name: Bytes::copy_from_slice(scope.as_bytes()), keys: matches!(scope, Scope::Keys(_)) }
}

pub(crate) fn wire_source(cell: &str, scope: &Scope) -> wire::Source {
    wire::Source { cell: cell.to_owned(), scope: Some(wire_scope(scope)) }
}

pub(crate) fn status(mirror: &Mirror, now: Now) -> wire::MirrorStatus {
    wire::MirrorStatus {
        target: Some(wire_scope(&mirror.target)),
        source: Some(wire_source(&mirror.cell, &mirror.source)),
        state: state_of(mirror, now).into(),
        revision: mirror.revision,
        age_ms: age_ms(mirror, now),
        trouble: mirror.trouble.clone(),
        paused: mirror.pause.is_some(),
        id: mirror.id,
        handed_over: mirror.is_handed_over(),
        restored: mirror.pause == Some(Pause::Restore),
    }
}

pub(crate) fn ended(
    EndedMirror { target, cell, source, revision, end, .. }: &EndedMirror,
    gone: bool,
) -> wire::EndedMirror {
    wire::EndedMirror {
        target: Some(wire_scope(target)),
        source: Some(wire_source(cell, source)),
        revision: *revision,
        switched: *end == End::Switch,
        promoted: matches!(end, End::Promotion | End::FailOver),
        gone,
    }
}

pub(crate) fn wire_declaration(
    Declaration { cell, history, holdings, .. }: &Declaration,
) -> wire::Declaration {
    let holding = |Holding { source, history, target, tenure }: &Holding| {
        let (tenure, revision) = match *tenure {
            Tenure::Mirrored => (WireTenure::Mirrored, 0),
            Tenure::Mounted => (WireTenure::Mounted, 0),
            Tenure::Promoted(revision) => (WireTenure::Promoted, revision),
            Tenure::FailedOver(revision) => (WireTenure::FailedOver, revision),
            Tenure::Switched(revision) => (WireTenure::Switched, revision),
        };
        let source = Some(wire_scope(source));
        let target = Some(wire_scope(target));
        wire::Holding { source, history: *history, target, tenure: tenure.into(), revision }
    };
    wire::Declaration {
        cell: cell.clone(),
        history: *history,
        holdings: holdings.iter().map(holding).collect(),
        seen: None,
    }
}

/// Reads a declaration to the cell with this name.
pub(crate) fn declaration(
    wire::Declaration { cell, history, holdings, .. }: wire::Declaration,
    name: &str,
) -> Result<Declaration, Failure> {
    let holding = |it: wire::Holding| {
        let tenure = match it.tenure() {
            WireTenure::Mirrored => Tenure::Mirrored,
            WireTenure::Mounted => Tenure::Mounted,
            WireTenure::Promoted => Tenure::Promoted(it.revision),
            WireTenure::FailedOver => Tenure::FailedOver(it.revision),
            WireTenure::Switched => Tenure::Switched(it.revision),
        };
        Ok(Holding {
            source: scope(it.source, name)?,
            history: it.history,
            target: scope(it.target, &cell)?,
            tenure,
        })
    };
    let holdings = holdings.into_iter().map(holding).collect::<Result<_, Failure>>()?;
    Ok(Declaration { cell, history, holdings, seen: None })
}

pub(crate) fn encode(value: &impl Serialize) -> Result<Bytes, Failure> {
    postcard::to_stdvec(value).map(Bytes::from).map_err(|error| failure(Code::Internal, error.to_string()))
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    postcard::from_bytes(bytes).map_err(|error| invalid(&format!("the answer is malformed: {error}")))
}

pub(crate) fn refused(refusal: &Refusal) -> Failure {
    let Refusal::QuotaExceeded { path, directory, what, allowed, .. } = refusal else {
        return translate::refused(refusal);
    };
    let unit = if *what == QuotaKind::Nodes { "nodes" } else { "bytes" };
    let memory =
        if directory.is_root() && *what == QuotaKind::Bytes { " or the memory of the replicas" } else { "" };
    // The keyspace has no quota of its own, but gets what the tree leaves.
    let limit =
        if path.is_root() { "the room for keys".to_owned() } else { format!("the quota of {directory}") };
    let why = format!(
        "the source does not fit into {limit}, {allowed} {unit}; raise the quota of {directory}{memory}, or mirror less"
    );
    failure(Code::QuotaExceeded, why)
}

pub(crate) fn unservable(error: &SourceError) -> Failure {
    let code = match error {
        SourceError::Denied(..) => Code::PermissionDenied,
        SourceError::Compacted | SourceError::Importing | SourceError::StaleCopy => Code::Unavailable,
        _ => Code::InvalidArgument,
    };
    failure(code, error.to_string())
}

/// Whether another attempt may succeed without an operator.
pub(crate) fn is_transient(failure: &Failure) -> bool {
    matches!(failure.code(), Code::Unavailable | Code::Overloaded | Code::DeadlineExceeded)
}

/// A status with the whole failure in its details.
pub(crate) fn to_status(failure: Failure) -> Status {
    let code = match failure.code() {
        Code::Unauthenticated => tonic::Code::Unauthenticated,
        Code::PermissionDenied => tonic::Code::PermissionDenied,
        Code::NotFound => tonic::Code::NotFound,
        Code::DeadlineExceeded => tonic::Code::DeadlineExceeded,
        _ if is_transient(&failure) => tonic::Code::Unavailable,
        _ => tonic::Code::FailedPrecondition,
    };
    let details = failure.encode_to_vec().into();
    Status::with_details(code, failure.message, details)
}

pub(crate) fn from_status(status: Status) -> Failure {
    match Failure::decode(status.details()) {
        Ok(failure) if !status.details().is_empty() => failure,
        _ if status.code() == tonic::Code::Unimplemented => {
            unavailable("it does not serve mirrors; check that this is the client port of a current Bramah")
        }
        _ => unavailable(status.source().map_or_else(|| status.message().to_owned(), root_cause)),
    }
}

#[cfg(test)]
mod tests {
    use bramah_machine::mirror::OVERTAKEN;
    use bramah_wire::v1::failure::Reason;

    use super::*;

    #[test]
    fn a_status_keeps_the_reason() {
        let overtaken = refused(&Refusal::InvalidArgument { why: OVERTAKEN.into() });
        assert_eq!(from_status(to_status(overtaken)).reason(), Reason::MirrorOvertaken);
    }

    /// A lasting refusal would stop the mirror for up to a minute after a fail-over.
    #[test]
    fn an_overtaken_step_is_tried_again_soon() {
        let is_retried = |why: &str| is_transient(&refused(&Refusal::InvalidArgument { why: why.into() }));
        assert!(is_retried(OVERTAKEN) && !is_retried("the step is malformed"));
    }
}
