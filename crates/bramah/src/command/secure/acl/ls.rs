//! `bramah acl ls`: each principal, and what it was granted in all stores.

use bramah_server::internal::access::EVERYBODY;
use bramah_server::internal::rights::{Holder, Principals, Privilege, PrivilegeKind};
use serde_json::json;

use crate::cli::{EtcdUser, Shared};
use crate::command::helpers::stores::Api;
use crate::command::helpers::table;
use crate::output::{Failure, Printer};

const PARTIAL: &str = "some ACL files, or etcd's users, are hidden from you";

pub(super) async fn run(shared: &Shared) -> Result<(), Failure> {
    let all: Principals = connect(shared).await?.get("principals").await?;
    let mut table = table::new(["principal", "store", "part", "may"]);
    for Holder { name, privileges, other, .. } in &all.principals {
        for privilege in privileges {
            let (part, may) = described(privilege);
            table.add_row([name.as_str(), privilege.store().map_or("all", |store| store.name()), &part, may]);
        }
        for source in other {
            table.add_row([name.as_str(), "other", source, "do what that allows"]);
        }
    }
    for services in &all.public {
        table.add_row([EVERYBODY, "tree", &described(services).0, "look it up"]);
    }
    let mut text = if table.is_empty() {
        "no ACL file and no user of etcd names a principal".to_owned()
    } else {
        table.trim_fmt()
    };
    if all.partial {
        text += &format!("\nThis list is incomplete: {PARTIAL}.");
    }
    Printer { json: shared.is_json() }.answer(text, json!(all))
}

pub(super) async fn connect(shared: &Shared) -> Result<Api, Failure> {
    Api::connect(shared, &EtcdUser::default()).await
}

/// All principals, for a command that would go wrong with only some of them.
pub(super) async fn complete(api: &Api) -> Result<Principals, Failure> {
    let all: Principals = api.get("principals").await?;
    if all.partial {
        return Err(Failure::refused(PARTIAL)
            .with_next("repeat this with a token from `bramah token create --superuser`"));
    }
    Ok(all)
}

/// The part of its store, and what the holder may do there.
fn described(privilege: &Privilege) -> (String, &'static str) {
    let name = &privilege.name;
    let access = if privilege.read_only { "read" } else { "read, write" };
    match privilege.kind {
        PrivilegeKind::Directory => (name.clone(), access),
        PrivilegeKind::Keys => (format!("{name}*"), access),
        PrivilegeKind::Consul => (format!("{}*", name.trim_start_matches('/')), access),
        PrivilegeKind::AllKeys if privilege.read_only => ("*".to_owned(), access),
        PrivilegeKind::AllKeys | PrivilegeKind::Admin => ("*".to_owned(), "read, write, administer"),
        PrivilegeKind::Service => (format!("the service {name}"), "register it"),
        PrivilegeKind::AllServices => ("any service".to_owned(), "register it"),
        PrivilegeKind::Discovery => ("any service".to_owned(), "look it up"),
        PrivilegeKind::Reader => ("* without secrets".to_owned(), "read"),
    }
}
