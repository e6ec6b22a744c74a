//! Who has which rights, and the groups that carry them.

use std::sync::Arc;

use bramah_cell::internal::propose_tagged;
use bramah_machine::internal::access::{ADMINS, members};
use bramah_machine::internal::{EnableGroups, GROUPS_VERSION};
use bramah_machine::{Principal, State};
use bramah_server_front::audit::Change;
use bramah_server_front::reports::rights::{Principals, principals};
use bramah_server_front::translate::propose_failure;
use bramah_wire::access::{self, AuditReply, Store};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::problem::{Problem, Result};
use crate::route::{Empty, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/principals", list)
            .named("list_principals", "List the principals and what each was granted"),
        Route::new("GET /v1/rights", rights)
            .named("read_rights", "Read what a principal may do, and its latest refusals"),
        Route::new("POST /v1/groups", enable_groups)
            .named("enable_groups", "Let ACL files include others; this is one step of `bramah acl convert`"),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RightsOptions {
    /// The default is the caller. Only administrators may ask about others.
    principal: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct Rights {
    /// It is empty for anonymous callers.
    principal: String,
    /// Each applies to all of its part, except where a later one names less of it. Those in etcd's keys add up instead.
    rights: Vec<Entitlement>,
    /// Some rights are left out, because there are too many, or the caller may not know their names.
    incomplete: bool,
    /// The latest come first.
    refusals: Vec<RefusedCalls>,
    /// The replicas whose refusals are missing, because they are down or too old.
    missing_replicas: Vec<u64>,
}

#[derive(Serialize, JsonSchema)]
struct Entitlement {
    /// `tree`, `etcd` or `consul`.
    store: String,
    /// A directory, or keys such as `vault/*`.
    part: String,
    read: bool,
    write: bool,
    administer: bool,
}

#[derive(Serialize, JsonSchema)]
struct RefusedCalls {
    store: String,
    part: String,
    /// `read`, `write` or `administer`.
    right: String,
    /// What would help, for people.
    remedy: String,
    calls: u64,
    /// The time of the latest one, in milliseconds since 1970.
    time_ms: u64,
}

async fn list(call: Call, _: Empty, (): ()) -> Result<Principals> {
    call.barrier().await?;
    let caller = call.principal().clone();
    let reading = call
        .front()
        .admission
        .long_reads
        .run(call.cell(), call.deadline(), move |state| principals(state, &caller));
    Ok(reading.await.map_err(v1::Failure::from)??)
}

async fn rights(call: Call, options: RightsOptions, (): ()) -> Result<Rights> {
    let principal =
        options.principal.map_or_else(|| Ok(call.principal().clone()), |name| Principal::named(&name))?;
    let AuditReply { entitlements, incomplete, refusals, missing_replicas, .. } =
        call.front().audit(&call.identity, &principal, true, call.deadline()).await?;
    let name = |store: Store| store.as_str_name().to_ascii_lowercase();
    let rights = entitlements.into_iter().map(|it| {
        let store = name(it.store());
        let access::Entitlement { part, read, write, administer, .. } = it;
        Entitlement { store, part, read, write, administer }
    });
    let refusals = refusals.into_iter().map(|it| {
        let store = name(it.store());
        let access::Refusal { part, right, remedy, calls, time_ms, .. } = it;
        RefusedCalls { store, part, right, remedy, calls, time_ms }
    });
    Ok(Rights {
        principal: principal.name().to_owned(),
        rights: rights.collect(),
        incomplete,
        refusals: refusals.collect(),
        missing_replicas,
    })
}

async fn enable_groups(call: Call, _: Empty, (): ()) -> Result<Empty> {
    call.barrier().await?;
    call.cell().read(|state| permit_groups(state, call.principal()))?;
    propose_tagged(call.cell(), &EnableGroups, call.deadline())
        .await
        .map_err(|error| propose_failure(&error))??;
    call.front()
        .observer
        .done(&Arc::new(call.sender()), Change { operation: "enable_groups", ..Change::default() });
    Ok(Empty {})
}

fn permit_groups(state: &State, caller: &Principal) -> Result<()> {
    state.permissions(caller).permit_administration()?;
    // Groups give etcd's keys to the administrators. Where only Auth protects the keys, anybody could be one.
    if state.keyspace().auth().is_enabled() && state.permit_import(caller, None).is_err() {
        let why = "with etcd's Auth, this also needs the role root, or a token from `bramah token create --superuser`";
        return Err(Problem::new(Code::PermissionDenied, why));
    }
    if state.version() < GROUPS_VERSION {
        return Err(Problem::invalid(format!(
            "groups need cell version {GROUPS_VERSION}: upgrade all replicas, and remove `hold_version`"
        )));
    }
    if !state.uses_acls() || members(state, ADMINS).is_empty() {
        return Err(Problem::invalid("the cell has no administrators yet: run `bramah acl init` first"));
    }
    Ok(())
}
