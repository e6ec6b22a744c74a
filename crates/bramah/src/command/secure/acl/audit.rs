//! `bramah acl audit`: what a principal may do in each store, and what it was refused.

use bramah_client::internal::{AuditReply, Entitlement, Refusal, Store, audit};
use bramah_client::{Client, Error};
use bramah_server::backup::utc_text;
use bramah_server::internal::Principal;
use bramah_server::internal::rights::{Privilege, PrivilegeKind, SERVICES};
use serde_json::{Value, json};

use super::lists::is_within;
use crate::cli::Shared;
use crate::command::helpers::connect::builder;
use crate::command::helpers::table;
use crate::output::{Failure, Printer};

/// How many entitlements a warning names.
const MOST_NAMED: usize = 5;

pub(super) struct Audit {
    principal: Principal,
    reply: AuditReply,
}

pub(super) async fn run(shared: &Shared, client: &Client, principal: &Principal) -> Result<(), Failure> {
    let audit = Audit::ask(shared, client, principal, true).await?;
    let AuditReply { refusals, missing_replicas, .. } = &audit.reply;
    let mut text = audit.text();
    if !refusals.is_empty() {
        text += "\n\nThe latest refusals:";
        text.extend(refusals.iter().map(|it| {
            let time = utc_text(it.time_ms);
            let calls = if it.calls > 1 { format!(" ({} calls)", it.calls) } else { String::new() };
            format!("\n{time}  may not {} {}{calls}\n  {}", it.right, place(it.store(), &it.part), it.remedy)
        }));
    }
    text.extend(
        missing_replicas.iter().map(|replica| format!("\nThe refusals at replica {replica} are missing.")),
    );
    let refusal = |it: &Refusal| json!({ "store": store(it.store()), "part": it.part, "right": it.right, "remedy": it.remedy, "calls": it.calls, "time_ms": it.time_ms });
    let mut answer = audit.as_json();
    answer["refusals"] = refusals.iter().map(refusal).collect();
    answer["missing_replicas"] = json!(missing_replicas);
    Printer { json: shared.is_json() }.answer(text, answer)
}

fn store(store: Store) -> &'static str {
    match store {
        Store::Tree => "tree",
        Store::Etcd => "etcd",
        Store::Consul => "consul",
    }
}

fn place(store: Store, part: &str) -> String {
    match store {
        Store::Tree => part.to_owned(),
        Store::Etcd => format!("{part} in etcd's keys"),
        Store::Consul => format!("{part} in Consul's keys"),
    }
}

fn rights(it: &Entitlement) -> String {
    let all = [(it.read, "read"), (it.write, "write"), (it.administer, "administer")];
    Vec::from_iter(all.into_iter().filter_map(|(has, right)| has.then_some(right))).join(", ")
}

/// Such as "read /apps/shop; read, write /b/* in etcd's keys". `None` if there is nothing.
fn described<'a>(found: impl Iterator<Item = &'a Entitlement>) -> Option<String> {
    let mut texts = Vec::from_iter(
        found.take(MOST_NAMED + 1).map(|it| format!("{} {}", rights(it), place(it.store(), &it.part))),
    );
    if let Some(further) = texts.get_mut(MOST_NAMED) {
        "and more".clone_into(further);
    }
    (!texts.is_empty()).then(|| texts.join("; "))
}

/// The beginning of all names in the part of an entitlement.
fn prefix_of(it: &Entitlement) -> String {
    match it.store() {
        Store::Tree => format!("{}/", it.part.trim_end_matches('/')),
        Store::Etcd | Store::Consul => it.part.strip_suffix('*').unwrap_or(&it.part).to_owned(),
    }
}

/// The store of a privilege, and the beginning of its names in the form of [`prefix_of`].
fn extent_of(privilege: &Privilege) -> (Store, String) {
    match privilege.kind {
        PrivilegeKind::Keys | PrivilegeKind::AllKeys => {
            (Store::Etcd, privilege.name.escape_debug().to_string())
        }
        PrivilegeKind::Consul => (Store::Consul, privilege.name.trim_start_matches('/').to_owned()),
        PrivilegeKind::Directory | PrivilegeKind::Service => {
            (Store::Tree, privilege.directory().unwrap_or_default() + "/")
        }
        PrivilegeKind::AllServices | PrivilegeKind::Discovery => (Store::Tree, format!("{SERVICES}/")),
        PrivilegeKind::Reader | PrivilegeKind::Admin => (Store::Tree, "/".to_owned()),
    }
}

/// Whether an entitlement has a right that the privilege is about.
fn has_right_of(it: &Entitlement, privilege: &Privilege) -> bool {
    match privilege.kind {
        PrivilegeKind::Admin => it.administer,
        PrivilegeKind::Service | PrivilegeKind::AllServices => it.write,
        PrivilegeKind::Reader | PrivilegeKind::Discovery => it.read,
        _ => it.read || (it.write && !privilege.read_only),
    }
}

impl Audit {
    pub(super) async fn of(shared: &Shared, client: &Client, principal: &Principal) -> Result<Audit, Error> {
        Audit::ask(shared, client, principal, false).await
    }

    /// Asks the replica that the client has found.
    async fn ask(
        shared: &Shared,
        client: &Client,
        principal: &Principal,
        with_refusals: bool,
    ) -> Result<Audit, Error> {
        let address = client.session().map_or_else(|| shared.addresses[0].clone(), |session| session.address);
        let reply = audit(&builder(shared, ""), &address, principal.name(), with_refusals).await?;
        Ok(Audit { principal: principal.clone(), reply })
    }

    pub(super) fn allows_changes(&self) -> bool {
        self.reply.entitlements.iter().any(|it| it.write || it.administer)
    }

    fn in_store(&self, store: Store) -> impl Iterator<Item = &Entitlement> {
        self.reply.entitlements.iter().filter(move |it| it.store() == store)
    }

    /// The entitlements that decide about the names with a prefix. With `is_above`, those that decide about the names around it.
    fn governing(&self, store: Store, prefix: &str, is_above: bool) -> Vec<&Entitlement> {
        let applies = |own: String| prefix.starts_with(&own) && !(is_above && own == prefix);
        let around = self.in_store(store).filter(|it| applies(prefix_of(it)));
        match store {
            Store::Etcd => around.collect(),
            Store::Tree | Store::Consul => around.max_by_key(|it| prefix_of(it).len()).into_iter().collect(),
        }
    }

    /// What the principal may do around this privilege that goes beyond it.
    pub(super) fn wider_than(&self, privilege: &Privilege) -> Option<String> {
        let (store, prefix) = extent_of(privilege);
        let mut wider = self.governing(store, &prefix, true);
        wider.retain(|it| has_right_of(it, privilege) && privilege.kind != PrivilegeKind::Discovery);
        if (privilege.read_only || privilege.kind == PrivilegeKind::Reader) && wider.is_empty() {
            wider.extend(self.governing(store, &prefix, false).into_iter().filter(|it| it.write));
        }
        described(wider.into_iter())
    }

    /// What the principal may still do of a privilege, or at all.
    pub(super) fn remaining_of(&self, privilege: Option<&Privilege>) -> Option<String> {
        let Some(privilege) = privilege else {
            // A principal that is in no ACL file reads only those services that are public on purpose.
            let is_service = |it: &Entitlement| it.store() == Store::Tree && is_within(&it.part, SERVICES);
            let remains = |it: &&Entitlement| it.write || it.administer || (it.read && !is_service(it));
            return described(self.reply.entitlements.iter().filter(remains));
        };
        let (store, prefix) = extent_of(privilege);
        // Any grant lies below `/`, and a public service below the registry, but neither is a rest of these privileges.
        let has_parts = !matches!(
            privilege.kind,
            PrivilegeKind::Admin | PrivilegeKind::Reader | PrivilegeKind::Discovery
        );
        let is_below = |own: String| has_parts && own.starts_with(&prefix) && own != prefix;
        let below = self.in_store(store).filter(|it| is_below(prefix_of(it)));
        described(
            self.governing(store, &prefix, false)
                .into_iter()
                .chain(below)
                .filter(|it| has_right_of(it, privilege)),
        )
    }

    pub(super) fn text(&self) -> String {
        let AuditReply { entitlements, incomplete, requires_identity, .. } = &self.reply;
        let is_anonymous = self.principal.name().is_empty();
        let who = if is_anonymous { "anonymous callers" } else { self.principal.name() };
        if !incomplete && !self.allows_changes() && entitlements.iter().all(|it| !it.read) {
            return format!("{who} may do nothing in the tree, in etcd's keys and in Consul's keys");
        }
        let mut table = table::new(["store", "part", &format!("{who} may")]);
        for it in entitlements {
            let rights = rights(it);
            table.add_row([
                store(it.store()),
                &it.part,
                if rights.is_empty() { "do nothing" } else { &rights },
            ]);
        }
        let mut text = table.trim_fmt();
        if *incomplete {
            text += "\nThis list is incomplete: it is too long, or has names that you may not see.";
        }
        if is_anonymous && *requires_identity {
            text += "\nThis replica has `require_identity`, so only DNS and callers with any token or certificate can use these rights.";
        }
        text
    }

    pub(super) fn as_json(&self) -> Value {
        let rights = |it: &Entitlement| json!({ "store": store(it.store()), "part": it.part, "read": it.read, "write": it.write, "administer": it.administer });
        json!({
            "principal": Some(self.principal.name()).filter(|name| !name.is_empty()),
            "rights": Value::from_iter(self.reply.entitlements.iter().map(rights)),
            "incomplete": self.reply.incomplete,
            "require_identity": self.reply.requires_identity,
        })
    }
}
