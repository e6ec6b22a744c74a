//! `bramah acl init`: restricts who may decide about access, which everybody may do in a new cell.

use bramah_client::{AclNames, Client, Code, Error, Guard, Kind, ReplicaStatus, Stat, TxnOp};
use bramah_etcd::keyspace::ACL as ETCD;
use bramah_server::internal::access::{ADMINS, AGENTS, DISCOVERY};
use bramah_server::internal::rights::SERVICES;
use bramah_server::internal::{GROUPS_VERSION, Principal};
use serde_json::json;

use super::audit::Audit;
use super::convert::Conversion;
use super::directories::{NODES, RUNNING_AGENTS};
use super::lists;
use super::set::etcd_needs_acl;
use super::subtree::{self, Walked, find};
use crate::cli::{AclInitArgs, Shared};
use crate::output::{Failure, Printer};

const ADMINS_FILE: &str = "/acl/admins";

/// Once a cell has ACLs, only those in this file may use etcd's protocol, unless its Auth is enabled.
const ETCD_FILE: &str = "/acl/etcd";

/// Number of files whose ACLs are changed in one step.
const FILES_AT_ONCE: usize = 100;

pub(super) async fn run(shared: &Shared, client: &Client, args: &AclInitArgs) -> Result<(), Failure> {
    let status = client.status().await?;
    let mut admins =
        if args.close { lists::members(client, ADMINS, |_| status.uses_groups).await? } else { Vec::new() };
    let mut keeps_etcd = false;
    let mut warnings = Vec::new();
    if args.admins.iter().any(|name| !admins.contains(name)) {
        keeps_etcd = appoint(client, &status, &args.admins).await? && !args.close;
        admins.clone_from(&args.admins);
        if status.cell_version >= GROUPS_VERSION {
            warnings.extend(convert(shared, client).await);
        }
    } else if admins.is_empty() {
        return Err(Failure::usage("the cell has no administrators yet: name them with --admin"));
    }
    let uses_groups = client.status().await?.uses_groups;
    let mut lines = vec![format!(
        "{} may write /acl, and change the ACL of / and the members; nobody else may",
        admins.join(", ")
    )];
    if keeps_etcd {
        lines.push(format!(
            "etcd clients use this cell, so {ETCD_FILE} allows everybody: list their principals there"
        ));
    }
    if status.consul.is_some() || !args.agents.is_empty() {
        match reserve_nodes(client, args, &admins, uses_groups).await {
            Ok(done) => lines.push(done),
            Err(failure) => {
                warnings.push(format!("Consul's nodes are not reserved for agents: {}", failure.message))
            }
        }
    }
    if status.consul.is_some() && status.uses_acls != Some(true) {
        warnings
            .push("Consul's API no longer ignores tokens that are not Bramah's, but refuses them".to_owned());
    }
    let walked = if args.close { close(client, uses_groups).await? } else { Walked::default() };
    if args.close && uses_groups {
        // This opens to the readers what has just been left to the administrators.
        warnings.extend(convert(shared, client).await);
    }
    let open = Audit::of(shared, client, &Principal::anonymous()).await;
    match &open {
        Ok(open) => lines.push(open.text()),
        Err(error) => warnings.push(format!("cannot tell what stays open: {error}")),
    }
    let next = match args.close {
        true => "`bramah acl grant` admits applications; DNS names only the services that it makes --public",
        false => "this stays open until you run `bramah acl init --close`",
    };
    lines.push(next.to_owned());
    let completion = walked.complete();
    let is_closed = open.as_ref().is_ok_and(|open| !open.allows_changes());
    // Nodes that their owners have already closed to the administrators are no failure.
    warnings.extend(completion.as_ref().err().filter(|_| is_closed).map(|failure| failure.message.clone()));
    lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
    let anonymous = open.ok().map(|open| open.as_json());
    let answer = json!({ "acl": ADMINS, "admins": admins, "keyspace_left_open": keeps_etcd, "anonymous": anonymous, "warnings": warnings });
    Printer { json: shared.is_json() }.answer(lines.join("\n"), answer)?;
    if is_closed { Ok(()) } else { completion }
}

/// Gives the cell groups. Returns a warning if that fails, because the cell works without them.
async fn convert(shared: &Shared, client: &Client) -> Option<String> {
    let converting = async { Conversion::plan(shared, client).await?.make().await };
    converting
        .await
        .err()
        .map(|failure| format!("run `bramah acl convert`, which has failed here: {}", failure.message))
}

/// Lists the administrators in `/acl/admins`, and allows only them to write `/acl` and to change the ACL of
/// `/`. The caller must be one of them, so that it does not lock itself out.
///
/// Clients of etcd and Consul that use the cell keep their access. Returns whether [`ETCD_FILE`] was created for that.
async fn appoint(client: &Client, status: &ReplicaStatus, admins: &[String]) -> Result<bool, Failure> {
    admins.iter().try_for_each(|name| check(name))?;
    let list = || format!("{}\n", admins.join("\n"));
    let root = client.stat("/").await?.acl;
    let mut steps = vec![
        TxnOp::mkdir_all("/acl"),
        TxnOp::set(ADMINS_FILE, list()),
        TxnOp::set_acl(ADMINS_FILE, closed(AclNames::default())),
        TxnOp::set_acl("/acl", closed(AclNames::default())),
        TxnOp::set_acl("/", AclNames { change_acl: ADMINS.to_owned(), ..root }),
        // A caller that is not one of them may not do this any more, so the whole transaction is refused.
        TxnOp::set(ADMINS_FILE, list()),
    ];
    let keeps_etcd = etcd_needs_acl(client, status).await;
    if keeps_etcd {
        steps.extend([TxnOp::set(ETCD_FILE, "*\n"), TxnOp::set_acl(ETCD_FILE, closed(AclNames::default()))]);
    }
    steps.extend(for_consul(client, status).await);
    steps.extend(open_files(client).await?.into_iter().take(FILES_AT_ONCE));
    let done = client.txn().when([Guard::absent(ADMINS_FILE)]).then(steps).commit().await.map_err(refused)?;
    if !done.held {
        let why = format!("the cell already has administrators: {ADMINS_FILE} exists");
        return Err(Failure::refused(why).with_next(format!(
            "`bramah get {ADMINS_FILE}` shows who they are, and `bramah acl init --close` closes what is open"
        )));
    }
    // The files for which the transaction had no room, or that were created meanwhile.
    for files in open_files(client).await?.chunks(FILES_AT_ONCE) {
        // Without a guard, the transaction is done or returns an error.
        let _ = client.txn().then(files.to_vec()).commit().await?;
    }
    Ok(keeps_etcd)
}

/// If the cell serves Consul's API: keeps its keys open, which they are not without `/consul`, and reserves the ACLs of the
/// nodes that the cell has made by itself.
async fn for_consul(client: &Client, status: &ReplicaStatus) -> Vec<TxnOp> {
    let mut steps = Vec::new();
    if status.consul.is_none() {
        return steps;
    }
    if matches!(find(client, "/consul").await, Ok(None)) {
        steps.push(TxnOp::mkdir_all("/consul"));
    }
    // A registry that is a mirror has no such node, and cannot be changed.
    let own = format!("{NODES}/{}", status.cell);
    if client.stat(&own).await.is_ok() {
        for path in [SERVICES, NODES, RUNNING_AGENTS, &own] {
            if let Some(stat) = client.stat(path).await.ok().filter(|stat| stat.acl.change_acl.is_empty()) {
                steps.push(TxnOp::set_acl(path, AclNames { change_acl: ADMINS.to_owned(), ..stat.acl }));
            }
        }
    }
    steps
}

/// Takes Consul's nodes from those who may register services, because the right to a node reaches all services on it.
/// Returns what to tell the user.
async fn reserve_nodes(
    client: &Client,
    args: &AclInitArgs,
    admins: &[String],
    uses_groups: bool,
) -> Result<String, Failure> {
    let mut lines = lists::lines_for(client, &[ADMINS], uses_groups).await?;
    lines.extend(args.agents.iter().map(|agent| lists::name(agent.name())));
    lists::edit(client, AGENTS, &[], &lines).await?;
    let agents_run = find(client, RUNNING_AGENTS).await?.is_some_and(|directory| directory.children > 0);
    if agents_run && !args.close {
        return Err(Failure::refused(
            "agents are running; list their principals in /acl/agents, and run `bramah acl init --close`",
        ));
    }
    let of_applications = find(client, SERVICES).await?.map(|stat| stat.acl.write).unwrap_or_default();
    for directory in [NODES, RUNNING_AGENTS] {
        let reserve = |name: &String| {
            if name.is_empty() || *name == of_applications { AGENTS.to_owned() } else { name.clone() }
        };
        let rename = |_: &str, old: &AclNames| {
            // An agent reads its own file back.
            let read = if directory == RUNNING_AGENTS { reserve(&old.read) } else { old.read.clone() };
            closed(AclNames { read, write: reserve(&old.write), ..old.clone() })
        };
        subtree::create(client, directory).await?;
        subtree::change(client, directory, &rename, false).await?.complete()?;
    }
    let writers = client.stat(NODES).await?.acl.write;
    if writers != AGENTS {
        return Err(Failure::refused(format!(
            "{NODES} keeps its write ACL {writers}; if that lists applications, run `bramah acl set --recursive --write agents` on it and on {RUNNING_AGENTS}"
        )));
    }
    let mut agents = lists::members(client, AGENTS, |_| uses_groups).await?;
    agents.sort_by_key(|agent| !admins.contains(agent));
    let mut done =
        format!("only those in /acl/agents may run an agent or change Consul's nodes: {}", agents.join(", "));
    if agents_run && agents.iter().all(|agent| admins.contains(agent)) {
        done += "\nwarning: agents are running; unless they are administrators, repeat this with --agent NAME, or their nodes turn critical";
    }
    Ok(done)
}

/// Gives the administrators each right that everybody has. Rights of named principals stay.
async fn close(client: &Client, uses_groups: bool) -> Result<Walked, Failure> {
    for acl in [ETCD, DISCOVERY] {
        lists::edit(client, acl, &[], &lists::lines_for(client, lists::groups_of(acl), uses_groups).await?)
            .await?;
    }
    for directory in ["/consul", SERVICES] {
        subtree::create(client, directory).await?;
    }
    let rename = |path: &str, old: &AclNames| {
        let read = match &*old.read {
            "" if lists::is_within(path, SERVICES) => DISCOVERY,
            "" => ADMINS,
            named => named,
        };
        closed(AclNames { read: read.to_owned(), ..old.clone() })
    };
    let mut walked = subtree::change(client, "/", &rename, false).await?;
    let admins = lists::lines_for(client, &[ADMINS], uses_groups).await?;
    // This comes last, because the walk may need the rights of everybody.
    for acl in client.list("/acl").await?.iter().filter(|entry| entry.stat.kind == Kind::File) {
        if let Err(error) = lists::narrow(client, &acl.name, &admins).await {
            walked.left_out.push((lists::file(&acl.name), error.to_string()));
        }
    }
    Ok(walked)
}

/// Checks that a line of the file would list this principal alone.
fn check(name: &str) -> Result<(), Failure> {
    let is_a_line = !name.is_empty() && name.trim() == name && !name.chars().any(char::is_control);
    match is_a_line && name != "*" && !name.contains('#') {
        true => Ok(()),
        false => Err(Failure::usage(format!("{name:?} is not a single principal name"))),
    }
}

fn refused(error: Error) -> Failure {
    let is_of_others = error.code() == Code::PermissionDenied;
    let failure = Failure::from(error);
    if !is_of_others {
        return failure;
    }
    failure.with_next(
        "nothing was changed: only one of the new administrators can do this, so that you do not lock \
         yourself out; create a token for one with `bramah token create`, and pass it with --token-file",
    )
}

/// The operations that protect those files in `/acl` that everybody may write, or may give themselves the
/// right to write.
async fn open_files(client: &Client) -> Result<Vec<TxnOp>, Failure> {
    let entries = match client.list("/acl").await {
        Err(error) if error.code() == Code::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let is_open = |stat: &Stat| {
        let AclNames { write, change_acl, .. } = &stat.acl;
        stat.kind == Kind::File && !stat.is_hidden() && (write.is_empty() || change_acl.is_empty())
    };
    let open = entries.into_iter().filter(|entry| is_open(&entry.stat));
    Ok(open.map(|entry| TxnOp::set_acl(format!("/acl/{}", entry.name), closed(entry.stat.acl))).collect())
}

fn closed(acl: AclNames) -> AclNames {
    let or_admins = |name: String| if name.is_empty() { ADMINS.to_owned() } else { name };
    AclNames { read: acl.read, write: or_admins(acl.write), change_acl: or_admins(acl.change_acl) }
}
