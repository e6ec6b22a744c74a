//! The cell as a whole: its status, its members and backups.

use bramah_server_front::backups::Pieces;
use bramah_server_front::members::members;
use bramah_server_front::reports::overview::{CellStatus, Member, Sample};
use bramah_wire::v1;
use bramah_wire::v1::change_members_request::Change;
use futures_util::stream;
use schemars::JsonSchema;
use schemars::SchemaGenerator;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::call::Call;
use crate::problem::Result;
use crate::response::{BYTES, Response, streamed};
use crate::route::{Empty, Json, Output, Raw, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/status", status)
            .named("status", "Read the cell status; works without a leader")
            .public(),
        Route::new("GET /v1/history", history)
            .named("history", "Read the leaders, throughput and latency of the last 15 minutes")
            .public(),
        Route::new("GET /v1/members", list_members)
            .named("list_members", "List the members that this replica knows"),
        Route::new("POST /v1/members", change_members)
            .named("change_members", "Change the membership; safe to retry"),
        Route::new("GET /v1/cells", cells)
            .named("cells", "List the other cells and the mounts that this replica knows"),
        Route::new("GET /v1/backup", backup)
            .named("backup", "Download a backup, for `bramah backup restore`"),
    ]
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct HistoryOptions {
    /// Return only samples after this `time_ms`.
    after_ms: u64,
}

#[derive(Serialize, JsonSchema)]
struct History {
    /// The samples, oldest first. None is older than the start of the responding replica.
    samples: Vec<Sample>,
}

#[derive(Serialize, JsonSchema)]
struct Cells {
    cells: Vec<OtherCell>,
    mounts: Vec<Mount>,
}

#[derive(Serialize, JsonSchema)]
struct OtherCell {
    name: String,
    addresses: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct Mount {
    path: String,
    /// The cell in which the mount was added.
    home: String,
    /// The cells that store the children of the directory.
    cells: Vec<String>,
    /// `active`, `closed` or `removed`.
    state: &'static str,
}

#[derive(Serialize, JsonSchema)]
struct Members {
    members: Vec<Member>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[serde(rename_all = "snake_case")]
pub(super) enum MemberChange {
    /// Adds a learner.
    Add(MemberAddresses),
    /// Adds a learner that replaces a voter which stays dead.
    AddSpare(MemberAddresses),
    /// Promotes learners to voters once they have caught up.
    Promote(Vec<u64>),
    /// Demotes voters to learners.
    Demote(Vec<u64>),
    /// Removes members permanently.
    Remove(Vec<u64>),
    /// Transfers a member's vote to another replica, and removes the member.
    Replace { old: u64, new: MemberAddresses },
    /// Changes the addresses of a member.
    SetAddress(MemberAddresses),
    /// Makes exactly these members voters.
    Voters(Vec<u64>),
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MemberAddresses {
    replica: u64,
    peer_address: String,
    client_address: String,
}

impl From<MemberAddresses> for v1::MemberAddresses {
    fn from(MemberAddresses { replica, peer_address, client_address }: MemberAddresses) -> Self {
        Self { replica, peer_address, client_address }
    }
}

async fn status(call: Call, _: Empty, (): ()) -> Result<CellStatus> {
    Ok(call.context.overview.status().await.with_notices(call.front().notices_for(call.principal())))
}

async fn history(call: Call, options: HistoryOptions, (): ()) -> Result<History> {
    Ok(History { samples: call.context.overview.samples_after(options.after_ms) })
}

async fn cells(call: Call, _: Empty, (): ()) -> Result<Cells> {
    let map = call.cell().read(|state| state.cell_map().clone());
    let cells = map.cells.iter().cloned().map(|it| OtherCell { name: it.name, addresses: it.addresses });
    let mounts = map.mounts.iter().cloned().map(|it| Mount {
        path: it.path.to_string(),
        home: it.home,
        cells: it.cells,
        state: it.state.name(),
    });
    Ok(Cells { cells: cells.collect(), mounts: mounts.collect() })
}

async fn list_members(call: Call, _: Empty, (): ()) -> Result<Members> {
    Ok(Members { members: members(call.cell()).into_iter().map(Member::from).collect() })
}

async fn change_members(call: Call, query: Empty, Json(change): Json<MemberChange>) -> Result<Members> {
    let spare = matches!(change, MemberChange::AddSpare(_));
    let change = match change {
        MemberChange::Add(new) | MemberChange::AddSpare(new) => Change::Add(new.into()),
        MemberChange::Promote(replicas) => Change::Promote(v1::ReplicaNumbers { replicas }),
        MemberChange::Demote(replicas) => Change::Demote(v1::ReplicaNumbers { replicas }),
        MemberChange::Remove(replicas) => Change::Remove(v1::ReplicaNumbers { replicas }),
        MemberChange::Voters(replicas) => Change::Voters(v1::ReplicaNumbers { replicas }),
        MemberChange::Replace { old, new } => {
            Change::Replace(v1::ReplaceMember { old, new: Some(new.into()) })
        }
        MemberChange::SetAddress(moved) => Change::SetAddress(moved.into()),
    };
    let request = v1::ChangeMembersRequest {
        deadline_ms: call.timeout.as_millis() as u32,
        change: Some(change),
        spare,
        suspend_spares_ms: None,
    };
    call.front().change_members(&call.identity, call.sender(), request).await?;
    list_members(call, query, ()).await
}

async fn backup(call: Call, _: Empty, (): ()) -> Result<Backup> {
    Ok(Backup(call.front().backup(&call.identity, call.sender(), call.deadline()).await?))
}

struct Backup(Pieces);

impl Output for Backup {
    fn into_response(self) -> Response {
        streamed(
            BYTES,
            stream::unfold(self.0, |mut pieces| async move { Some((pieces.next().await?, pieces)) }),
        )
    }

    fn describe(schemas: &mut SchemaGenerator) -> Value {
        Raw::describe(schemas)
    }
}
