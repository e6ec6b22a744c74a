//! The rows of Bramah's own protocol: its methods, and the operations that two of them carry.

use std::path::Path;

use bramah_wire::v1::operation::Operation;
use bramah_wire::{mirrors, sessions, v1};
use prost::Message;

use super::Allowed::{self, Admins, Everybody, Filtered, Owner, Readers};
use super::{SECRET, Seen, Table, Verdict, http2};
use crate::docs::repository;

const CALL: &str = "/bramah.v1.Bramah/Call";

/// An operation with some of its fields, and its name.
macro_rules! operation {
    ($name:ident $(, $field:ident: $value:expr)*) => {{
        #[allow(clippy::needless_update)]
        let operation = Operation::$name(v1::$name { $($field: $value.into(),)* ..Default::default() });
        (stringify!($name), v1::Operation { operation: Some(operation) })
    }};
}

impl Table<'_> {
    fn grpc(&mut self, allowed: Allowed, method: &str, request: impl Message) {
        let site = self.site;
        self.row(method, allowed, |caller| http2::call(site, caller, method, &request));
    }
}

pub(super) fn rows(table: &mut Table<'_>) {
    let site = table.site;
    let pay = site.signed(&site.consul.native(0), "pay");
    let open = |lease_ms: u32| pay.send("POST", &format!("/v1/sessions?lease_ms={lease_ms}"), "").json();
    let about = |opened: &serde_json::Value| sessions::SessionRequest {
        session: opened["id"].to_string().trim_matches('"').parse().unwrap(),
        deadline_ms: 0,
    };
    let holder = open(60_000);
    pay.with(&format!("Bramah-Session: {}", holder["session"].as_str().unwrap()))
        .send("POST", &format!("/v1/locks/pay/{SECRET}"), "")
        .ok();
    operations(table);

    let history = u64::from_str_radix(site.admin("status")["history"].as_str().unwrap(), 16).unwrap();
    let scope = mirrors::Scope { name: "/pay".into(), keys: false };
    let source = mirrors::Source { cell: "test".into(), scope: Some(scope.clone()) };
    let add = mirrors::ChangeRequest {
        verb: mirrors::change_request::Verb::Add.into(),
        target: Some(scope.clone()),
        source: Some(source.clone()),
        ..Default::default()
    };
    table.grpc(Readers, "/bramah.mirrors.v1.Mirrors/Summarize", source.clone());
    table.grpc(
        Readers,
        "/bramah.mirrors.v1.Mirrors/Follow",
        mirrors::FollowRequest { source: Some(source), history, checksums: vec![0], ..Default::default() },
    );
    table.grpc(Admins, "/bramah.mirrors.v1.Mirrors/Change", add);
    table.grpc(
        Everybody,
        "/bramah.mirrors.v1.Mirrors/Wait",
        mirrors::WaitRequest { target: Some(scope), ..Default::default() },
    );
    table.grpc(Filtered, "/bramah.sessions.v1.Sessions/Show", about(&holder));
    table.grpc(Owner, "/bramah.sessions.v1.Sessions/End", about(&open(4_000)));
    for method in ["v1.Bramah/ChangeMembers", "backup.v1.Backup/Fetch", "access.v1.Access/Audit"] {
        table.grpc(Admins, &format!("/bramah.{method}"), ());
    }
    for method in [
        "v1.Bramah/Call",
        "v1.Bramah/Status",
        "mirrors.v1.Mirrors/List",
        "leader.v1.Leadership/Follow",
        "leases.v1.Leases/Renew",
    ] {
        table.grpc(Everybody, &format!("/bramah.{method}"), ());
    }
    for method in ["Check", "Watch"] {
        table.grpc(Everybody, &format!("/grpc.health.v1.Health/{method}"), ());
    }
    // A lock opens a handle in a session, and all further operations need that handle.
    table.row("/bramah.v1.Bramah/Session", Owner, |caller| {
        let output = site.by(caller, "lock /pay/job -- true");
        let error = crate::support::stderr(&output);
        let failure = if error.contains("may not") { Verdict::Denied } else { Verdict::Failed };
        Seen(if output.status.success() { Verdict::Done } else { failure }, error)
    });
    table.cover(methods(&repository().join("crates/wire/proto")));
}

fn operations(table: &mut Table<'_>) {
    let site = table.site;
    let sequencer = v1::Sequencer { path: "/pay/file".into(), ..Default::default() };
    let step = v1::txn_operation::Operation::Delete(v1::Delete {
        path: "/pay/counter".into(),
        ..Default::default()
    });
    for (allowed, (name, operation)) in [
        (Owner, operation!(SetContents, path: "/pay/file", contents: SECRET)),
        (Readers, operation!(GetContents, path: "/pay/file")),
        (Readers, operation!(GetStat, path: "/pay/file")),
        (Readers, operation!(CheckSequencer, sequencer: sequencer)),
        (Admins, operation!(SetAcl, path: "/pay/file", names: v1::AclNames::default())),
        (Owner, operation!(Delete, path: "/pay/file")),
        (Owner, operation!(CreateDirectory, path: "/pay/directory")),
        (Owner, operation!(DeleteTree, path: "/pay/directory")),
        (Readers, operation!(ReadDirectory, path: "/pay")),
        (Readers, operation!(GetQuota, path: "/pay")),
        (Admins, operation!(SetQuota, path: "/pay")),
        (Owner, operation!(Increment, path: "/pay/counter", create: true)),
        (Owner, operation!(ResetCounter, path: "/pay/counter")),
        (Readers, operation!(GetCounter, path: "/pay/counter")),
        (Owner, operation!(Txn, then: [v1::TxnOperation { operation: Some(step) }])),
        (Readers, operation!(DeclareCache, path: "/pay")),
        (Filtered, operation!(ListLocks, below: "/")),
        (Everybody, operation!(ListSessions)),
        // These need a session, so here they must only have no effect.
        (Everybody, operation!(OpenNode, path: "/pay")),
        (Everybody, operation!(CloseHandles)),
        (Everybody, operation!(Acquire)),
        (Everybody, operation!(CancelAcquire)),
        (Everybody, operation!(Release)),
        (Everybody, operation!(SetSequencer)),
        (Everybody, operation!(OnHandle)),
        (Everybody, operation!(ReadOnHandle)),
    ] {
        let request = v1::CallRequest { operation: Some(operation), ..Default::default() };
        table.row(name, allowed, |caller| http2::call(site, caller, CALL, &request));
    }
    let proto =
        std::fs::read_to_string(repository().join("crates/wire/proto/bramah/v1/bramah.proto")).unwrap();
    let lines =
        proto.lines().skip_while(|line| *line != "message Operation {").take_while(|line| *line != "}");
    table.cover(
        lines
            .filter(|line| line.ends_with(';'))
            .map(|line| line.split_whitespace().next().unwrap().to_owned()),
    );
}

/// The methods in all `.proto` files below a path, except those of the peer port.
fn methods(path: &Path) -> Vec<String> {
    if path.is_dir() {
        let below = path.read_dir().unwrap().map(|entry| entry.unwrap().path());
        return below.filter(|it| !it.ends_with("peer.proto")).flat_map(|it| methods(&it)).collect();
    }
    let text = std::fs::read_to_string(path).unwrap();
    let [mut package, mut service] = [""; 2];
    let mut found = Vec::new();
    for line in text.lines() {
        match Vec::from_iter(line.trim().split([' ', ';', '(']))[..] {
            ["package", name, ..] => package = name,
            ["service", name, ..] => service = name,
            ["rpc", name, ..] => found.push(format!("/{package}.{service}/{name}")),
            _ => {}
        }
    }
    found
}
