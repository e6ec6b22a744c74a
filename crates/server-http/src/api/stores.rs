//! The same questions to each store: who fills it, who holds what, and which quotas it has. Also who floods the cell.

use std::sync::Arc;

use bramah_cell::internal::propose_tagged;
use bramah_machine::internal::{SHARING_VERSION, SetPrefixQuota};
use bramah_machine::{Quota, State};
use bramah_server_front::audit::Change;
use bramah_server_front::reports::metrics::RequestKind;
use bramah_server_front::reports::overview::BusiestCallers;
use bramah_server_front::reports::stores;
use bramah_server_front::reports::stores::{
    Inventory, LockSummary, Page, Part, SessionSummary, Store, StoreUsage,
};
use bramah_server_front::translate::propose_failure;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::keyspace::MAX_PAGE;
use crate::call::Call;
use crate::headers::ETCD_TOKEN;
use crate::problem::{Problem, Result};
use crate::route::{Empty, Json, Route};

const DEFAULT_PARTS: u32 = 20;

pub(super) fn routes() -> Vec<Route> {
    let of_stores = [
        Route::new("GET /v1/stores/usage", usage)
            .named("store_usage", "Find the largest directories or prefixes of a store"),
        Route::new("GET /v1/stores/locks", locks).named("store_locks", "List the locks of a store"),
        Route::new("GET /v1/stores/sessions", sessions)
            .named("store_sessions", "List the sessions or leases of a store"),
        Route::new("GET /v1/stores/quotas", quotas).named("store_quotas", "List the quotas of a store"),
        Route::new("PUT /v1/stores/quotas", set_quota)
            .named("set_prefix_quota", "Set the quota of a prefix of etcd's or Consul's keys"),
    ];
    let callers = Route::new("GET /v1/callers", callers)
        .named("list_callers", "List the busiest callers of the last minute");
    of_stores.into_iter().map(|route| route.with(&[ETCD_TOKEN])).chain([callers]).collect()
}

#[derive(Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
enum StoreName {
    Tree,
    Etcd,
    Consul,
}

impl From<StoreName> for Store {
    fn from(name: StoreName) -> Store {
        match name {
            StoreName::Tree => Store::Tree,
            StoreName::Etcd => Store::Etcd,
            StoreName::Consul => Store::Consul,
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct UsageOptions {
    store: StoreName,
    /// A directory, or a prefix of keys. In keys, `\xNN` stands for any byte, and `\\` for a backslash.
    #[serde(default)]
    prefix: String,
    /// How many levels below it to report. Default: 1.
    depth: Option<u8>,
    /// Maximum number of parts. The default is 20, and there are never more than 1000.
    limit: Option<u32>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RowOptions {
    store: StoreName,
    /// Only the rows whose name or id begins with this.
    #[serde(default)]
    prefix: String,
    /// The name or id of the last row on the previous page.
    after: Option<String>,
    /// Maximum number of rows. A page never has more than 1000.
    limit: Option<u32>,
}

/// A limit that is left out is removed.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PrefixQuota {
    store: StoreName,
    /// `\xNN` stands for any byte, and `\\` for a backslash.
    prefix: String,
    max_entries: Option<u64>,
    max_bytes: Option<u64>,
}

impl RowOptions {
    fn page<T: Serialize>(&self, rows: impl Iterator<Item = T>, name: fn(&T) -> &String) -> Page<T> {
        let is_wanted =
            |row: &T| name(row).starts_with(&self.prefix) && Some(name(row)) != self.after.as_ref();
        let (rows, more) = super::consul::page(rows.filter(is_wanted), self.limit);
        Page { rows, more }
    }

    fn sorted_page<T: Serialize>(&self, mut rows: Vec<T>, name: fn(&T) -> &String) -> Page<T> {
        rows.retain(|row| Some(name(row)) > self.after.as_ref());
        rows.sort_by(|one, other| name(one).cmp(name(other)));
        self.page(rows.into_iter(), name)
    }
}

async fn usage(
    call: Call,
    UsageOptions { store, prefix, depth, limit }: UsageOptions,
    (): (),
) -> Result<StoreUsage> {
    let limit = limit.unwrap_or(DEFAULT_PARTS).min(MAX_PAGE) as usize;
    look(&call, store, move |store| stores::usage(store, &prefix, depth.unwrap_or(1).into(), limit)).await
}

async fn locks(call: Call, options: RowOptions, (): ()) -> Result<Page<LockSummary>> {
    look(&call, options.store, move |store| Ok(options.sorted_page(store.locks(), |lock| &lock.name))).await
}

async fn sessions(call: Call, options: RowOptions, (): ()) -> Result<Page<SessionSummary>> {
    look(&call, options.store, move |store| {
        Ok(options.page(store.sessions(options.after.as_deref())?, |it| &it.id))
    })
    .await
}

async fn quotas(call: Call, options: RowOptions, (): ()) -> Result<Page<Part>> {
    look(&call, options.store, move |store| Ok(options.sorted_page(store.quotas(), |part| &part.name))).await
}

async fn set_quota(call: Call, _: Empty, Json(wanted): Json<PrefixQuota>) -> Result<Empty> {
    let PrefixQuota { store, prefix: text, max_entries, max_bytes } = wanted;
    let change = Change {
        operation: "set_prefix_quota",
        prefix: Some((Store::from(store).name(), text.clone())),
        ..Change::default()
    };
    let prefix =
        look(&call, store, move |store| Ok(Some(store.prefix(&text)).filter(|it| store.may_administer(it))))
            .await?;
    // A tenant may have all rights in its store, and must still not raise its own quota.
    permit_administration(&call)?;
    let why = "this needs the role root in etcd's Auth, or the right to change the ACL of the keys' directory in /consul";
    let prefix = prefix.ok_or_else(|| Problem::new(Code::PermissionDenied, why))?.into();
    if call.cell().read(State::version) < SHARING_VERSION {
        return Err(Problem::invalid(format!(
            "quotas of prefixes need cell version {SHARING_VERSION}: upgrade all replicas, and remove `hold_version`"
        )));
    }
    let command =
        SetPrefixQuota { store: store.into(), prefix, quota: Quota { nodes: max_entries, bytes: max_bytes } };
    propose_tagged(call.cell(), &command, call.deadline())
        .await
        .map_err(|error| propose_failure(&error))??;
    call.front().observer.done(&Arc::new(call.sender()), change);
    Ok(Empty {})
}

async fn callers(call: Call, _: Empty, (): ()) -> Result<BusiestCallers> {
    call.barrier().await?;
    permit_administration(&call)?;
    Ok(BusiestCallers::ask(call.front()).await)
}

fn permit_administration(call: &Call) -> Result<()> {
    Ok(call.cell().read(|state| state.permissions(call.principal()).permit_administration())?)
}

/// Reads a store linearizably, from a view and on another thread, so that no write waits for it.
fn etcd_token(call: &Call) -> Result<Option<&str>> {
    ETCD_TOKEN.read(call.headers(), |text| {
        Some(text).filter(|it| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_graphic()))
    })
}

async fn look<T: Send + 'static>(
    call: &Call,
    store: StoreName,
    read: impl FnOnce(&dyn Inventory) -> stores::Result<T> + Send + 'static,
) -> Result<T> {
    call.counted(RequestKind::List, call.barrier()).await?;
    let token = match etcd_token(call)? {
        Some(text) => Some(
            call.context
                .etcd
                .verify(text)
                .await
                .map_err(|it| Problem::new(Code::Unavailable, it.to_string()))?,
        ),
        None => None,
    };
    let principal = call.principal().clone();
    let read = move |state: &State| read(&*stores::open(store.into(), state, &principal, token.as_ref())?);
    Ok(call
        .front()
        .admission
        .long_reads
        .run(call.cell(), call.deadline(), read)
        .await
        .map_err(v1::Failure::from)??)
}
