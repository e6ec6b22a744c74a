//! Finds out whether any member of an etcd still runs version 3.4.

use crate::methods::STATUS;
use crate::{Client, Code, Status, pb};

const DOWNGRADE: &str = "/etcdserverpb.Maintenance/Downgrade";

/// What one member runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    /// etcd 3.4.
    Oldest,
    /// etcd 3.5, in a cluster whose version is still 3.4.
    AheadOfOthers,
    /// etcd 3.5 or newer, like all other members.
    Newer,
}

/// A request for a downgrade that has no action, which etcd only validates.
#[derive(prost::Message)]
struct Validation {
    #[prost(string, tag = "2")]
    version: String,
}

/// etcd 3.5 tells the version of its cluster only indirectly: it offers a downgrade to the one before. That covers members that are down.
pub(super) async fn version_at(member: &Client) -> Result<Version, Status> {
    let version = member.call(STATUS, &pb::Empty {}).await?.version;
    if version.starts_with("3.4.") {
        return Ok(Version::Oldest);
    } else if !version.starts_with("3.5.") {
        return Ok(Version::Newer);
    }
    match member.call_at(DOWNGRADE, &Validation { version: "3.4".to_owned() }).await {
        Ok(pb::Empty {}) => Ok(Version::Newer),
        Err(status) if is_refused_downgrade(&status) => Ok(Version::AheadOfOthers),
        Err(status) => Err(status),
    }
}

fn is_refused_downgrade(status: &Status) -> bool {
    matches!(status.code, Code::InvalidArgument | Code::FailedPrecondition)
        && status.message.contains("downgrade")
}
