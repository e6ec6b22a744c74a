//! `bramah acl audit`: what a principal may do in each store.

use bramah_client::internal::{AuditReply, Entitlement, Store, audit};
use bramah_client::{Client, Error};
use bramah_server::internal::Principal;
use serde_json::{Value, json};

use crate::cli::Shared;
use crate::command::helpers::connect::builder;
use crate::command::helpers::table;
use crate::output::{Failure, Printer};

pub(super) struct Audit {
    principal: Principal,
    reply: AuditReply,
}

pub(super) async fn run(shared: &Shared, client: &Client, principal: &Principal) -> Result<(), Failure> {
    let audit = Audit::of(shared, client, principal).await?;
    Printer { json: shared.is_json() }.answer(audit.text(), audit.as_json())
}

fn store(entitlement: &Entitlement) -> &'static str {
    match entitlement.store() {
        Store::Tree => "tree",
        Store::Etcd => "etcd",
        Store::Consul => "consul",
    }
}

impl Audit {
    /// Asks the replica that the client has found.
    pub(super) async fn of(shared: &Shared, client: &Client, principal: &Principal) -> Result<Audit, Error> {
        let address = client.session().map_or_else(|| shared.addresses[0].clone(), |session| session.address);
        let reply = audit(&builder(shared, ""), &address, principal.name()).await?;
        Ok(Audit { principal: principal.clone(), reply })
    }

    pub(super) fn allows_changes(&self) -> bool {
        self.reply.entitlements.iter().any(|it| it.write || it.administer)
    }

    pub(super) fn text(&self) -> String {
        let AuditReply { entitlements, incomplete, requires_identity } = &self.reply;
        let is_anonymous = self.principal.name().is_empty();
        let who = if is_anonymous { "anonymous callers" } else { self.principal.name() };
        if !incomplete && !self.allows_changes() && entitlements.iter().all(|it| !it.read) {
            return format!("{who} may do nothing in the tree, in etcd's keys and in Consul's keys");
        }
        let mut table = table::new(["store", "part", &format!("{who} may")]);
        for it in entitlements {
            let all = [(it.read, "read"), (it.write, "write"), (it.administer, "administer")];
            let rights =
                Vec::from_iter(all.into_iter().filter_map(|(has, right)| has.then_some(right))).join(", ");
            table.add_row([store(it), &it.part, if rights.is_empty() { "do nothing" } else { &rights }]);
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
        let rights = |it: &Entitlement| json!({ "store": store(it), "part": it.part, "read": it.read, "write": it.write, "administer": it.administer });
        json!({
            "principal": Some(self.principal.name()).filter(|name| !name.is_empty()),
            "rights": Value::from_iter(self.reply.entitlements.iter().map(rights)),
            "incomplete": self.reply.incomplete,
            "require_identity": self.reply.requires_identity,
        })
    }
}
