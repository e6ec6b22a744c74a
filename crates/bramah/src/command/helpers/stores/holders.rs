//! The locks, leases and sessions of etcd's and Consul's clients, as `lock ls`, `session ls` and `top` show them. The tree has
//! lists of its own, which also cover its mounts.

use bramah_server::internal::stores::{LockSummary, SessionSummary, Store};
use serde_json::{Value, json};

use super::api::{Answers, Api};
use crate::command::helpers::table;
use crate::numbers::{since, with_separators};
use crate::output::Failure;

const RECOGNISED: &str =
    "etcd's locks are recognised by their keys NAME/LEASE; `bramah session ls` shows other keys with a lease";

pub(crate) type Locks = Answers<Vec<LockSummary>>;
pub(crate) type Sessions = Answers<Vec<SessionSummary>>;

/// The stores that a list with this choice adds to the tree, or shows in its place.
pub(crate) fn beside_tree(chosen: Store) -> Vec<Store> {
    Store::ALL
        .into_iter()
        .filter(|store| *store != Store::Tree && (chosen == Store::Tree || *store == chosen))
        .collect()
}

/// What a store calls a session.
pub(crate) fn noun(store: Store) -> &'static str {
    match store {
        Store::Etcd => "lease",
        Store::Tree | Store::Consul => "session",
    }
}

impl Api {
    pub(crate) async fn locks(
        &self,
        store: Store,
        prefix: &str,
        enough: usize,
    ) -> Result<Vec<LockSummary>, Failure> {
        self.rows("locks", store, prefix, enough, |lock: &LockSummary| &lock.name).await
    }

    pub(crate) async fn sessions(
        &self,
        store: Store,
        prefix: &str,
        enough: usize,
    ) -> Result<Vec<SessionSummary>, Failure> {
        self.rows("sessions", store, prefix, enough, |session: &SessionSummary| &session.id).await
    }
}

pub(crate) fn holder(store: Store, lock: &LockSummary) -> String {
    let Some(id) = &lock.session else {
        return format!("nobody: lock-delay, {} left", since(lock.delay_left_ms.unwrap_or(0)));
    };
    let principal = lock.principal.iter().filter(|name| !name.is_empty()).map(|name| format!(", {name}"));
    let session = format!("{} {id}{}", noun(store), String::from_iter(principal));
    lock.holder.as_ref().map_or_else(|| session.clone(), |name| format!("{name} ({session})"))
}

/// Such as "backup on db1 (ops)", as far as the store knows it.
pub(crate) fn client(session: &SessionSummary) -> String {
    let known = |part: &Option<String>| part.clone().filter(|text| !text.is_empty());
    let node = known(&session.node).map(|node| format!("on {node}"));
    let principal = known(&session.principal).map(|principal| format!("({principal})"));
    Vec::from_iter([known(&session.name), node, principal].into_iter().flatten()).join(" ")
}

/// The first of the keys that a session holds.
pub(crate) fn holdings(session: &SessionSummary, named: usize) -> String {
    let named = &session.holds[..named.min(session.holds.len())];
    match session.holding - named.len() as u64 {
        0 if named.is_empty() => "nothing".to_owned(),
        0 => named.join(", "),
        more => format!("{} and {} more", named.join(", "), with_separators(more)),
    }
}

impl Locks {
    /// Adds them to the output of a command. An empty list shows only if it is the only one.
    pub(crate) fn report(&self, text: &mut String, json: &mut Value) {
        for (store, locks) in &self.shown {
            json[format!("{}_locks", store.name())] = json!(locks);
            if locks.is_empty() && !text.is_empty() {
                continue;
            }
            let mut table = table::new([&format!("{} lock", store.name()), "held by", "waiting"]);
            for lock in locks {
                table.add_row([
                    lock.name.clone(),
                    holder(*store, lock),
                    lock.waiters.map_or("unknown".into(), with_separators),
                ]);
            }
            *text += &format!("\n\n{}", table.trim_fmt());
            text.extend((*store == Store::Etcd).then(|| format!("\n{RECOGNISED}")));
        }
        self.report_missing(text, json);
    }
}

impl Sessions {
    /// Adds them to the output of a command. An empty list shows only if it is the only one.
    pub(crate) fn report(&self, text: &mut String, json: &mut Value) {
        for (store, sessions) in &self.shown {
            json[format!("{}_{}s", store.name(), noun(*store))] = json!(sessions);
            if sessions.is_empty() && !text.is_empty() {
                continue;
            }
            let mut table =
                table::new([&format!("{} {}", store.name(), noun(*store)), "client", "lifetime", "holds"]);
            for it in sessions {
                table.add_row([
                    it.id.clone(),
                    client(it),
                    it.lifetime_ms.map_or("no limit".into(), since),
                    holdings(it, 1),
                ]);
            }
            *text += &format!("\n\n{}", table.trim_fmt());
        }
        self.report_missing(text, json);
    }
}
