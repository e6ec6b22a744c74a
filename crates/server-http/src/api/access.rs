//! ACL names and quotas.

use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::headers::{EXACTLY_ONCE, IF_MATCH, required_generation};
use crate::problem::{Result, answer};
use crate::route::{Empty, Json, Route, Tagged};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/acls/{path}", read_acl).named("read_acl", "Read the ACL names of a node"),
        Route::new("PUT /v1/acls/{path}", set_acl)
            .named("set_acl", "Set the ACL names of a node")
            .with(&[IF_MATCH])
            .with(EXACTLY_ONCE),
        Route::new("GET /v1/quotas/{path}", read_quota)
            .named("read_quota", "Read the quota and usage of a directory"),
        Route::new("PUT /v1/quotas/{path}", set_quota)
            .named("set_quota", "Set the quota of a directory")
            .with(EXACTLY_ONCE),
    ]
}

/// Names of files in `/acl`. An empty name allows everybody.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AclNames {
    read: String,
    write: String,
    change_acl: String,
}

impl From<v1::AclNames> for AclNames {
    fn from(v1::AclNames { read, write, change_acl }: v1::AclNames) -> Self {
        Self { read, write, change_acl }
    }
}

impl From<AclNames> for v1::AclNames {
    fn from(AclNames { read, write, change_acl }: AclNames) -> Self {
        Self { read, write, change_acl }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct AclSet {
    /// The ACL generation.
    pub(super) generation: u64,
    pub(super) revision: u64,
}

/// Limits for everything below a directory. A missing or null field means no limit.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Quota {
    nodes: Option<u64>,
    bytes: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
struct QuotaUse {
    nodes: Option<u64>,
    bytes: Option<u64>,
    used_nodes: u64,
    used_bytes: u64,
}

async fn read_acl(call: Call, _: Empty, (): ()) -> Result<Tagged<AclNames>> {
    let stat = call.stat().await?;
    Ok(Tagged::of(&call, stat.acl_generation, stat.modified_revision, stat.acl.unwrap_or_default().into()))
}

async fn set_acl(call: Call, _: Empty, Json(names): Json<AclNames>) -> Result<Tagged<AclSet>> {
    let if_generation = required_generation(call.headers())?;
    let set = v1::SetAcl { path: call.path.clone(), names: Some(names.into()), if_generation };
    let v1::AclSet { generation, revision } = answer!(AclSet, call.write(Operation::SetAcl(set)).await?)?;
    Ok(Tagged::of(&call, generation, revision, AclSet { generation, revision }))
}

async fn read_quota(call: Call, _: Empty, (): ()) -> Result<QuotaUse> {
    let outcome = call.execute(Operation::GetQuota(v1::GetQuota { path: call.path.clone() })).await?;
    let v1::QuotaState { nodes, bytes, used_nodes, used_bytes } = answer!(Quota, outcome)?;
    Ok(QuotaUse { nodes, bytes, used_nodes, used_bytes })
}

async fn set_quota(call: Call, _: Empty, Json(Quota { nodes, bytes }): Json<Quota>) -> Result<Empty> {
    let set = v1::SetQuota { path: call.path.clone(), nodes, bytes };
    answer!(Done, call.write(Operation::SetQuota(set)).await?)?;
    Ok(Empty {})
}
