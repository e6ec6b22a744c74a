//! `bramah acl init`: restricts who may decide about access, which everybody may do in a new cell.

use bramah_client::{AclNames, Client, Code, Error, Guard, Kind, Stat, TxnOp};

use crate::output::Failure;

const ADMINS: &str = "admins";
const ADMINS_FILE: &str = "/acl/admins";

/// Once a cell has ACLs, only those in this file may use etcd's protocol, unless its Auth is enabled.
pub(super) const ETCD_FILE: &str = "/acl/etcd";

/// Number of files whose ACLs are changed in one step.
const FILES_AT_ONCE: usize = 100;

/// Lists the administrators in `/acl/admins`, and allows only them to write `/acl` and to change the ACL of
/// `/`. The caller must be one of them, so that it does not lock itself out.
///
/// Clients of etcd and Consul that use the cell keep their access. Returns whether [`ETCD_FILE`] was created for that.
pub(super) async fn init(client: &Client, admins: &[String]) -> Result<bool, Failure> {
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
    let is_used =
        client.status().await?.keyspace.is_some_and(|it| (it.keys > 0 || it.leases > 0) && !it.auth_enabled);
    let keeps_etcd =
        is_used && client.stat(ETCD_FILE).await.is_err_and(|error| error.code() == Code::NotFound);
    if keeps_etcd {
        steps.extend([TxnOp::set(ETCD_FILE, "*\n"), TxnOp::set_acl(ETCD_FILE, closed(AclNames::default()))]);
    }
    steps.extend(for_consul(client).await);
    steps.extend(open_files(client).await?.into_iter().take(FILES_AT_ONCE));
    let done = client.txn().when([Guard::absent(ADMINS_FILE)]).then(steps).commit().await.map_err(refused)?;
    if !done.held {
        let why = format!("the cell already has administrators: {ADMINS_FILE} exists");
        return Err(Failure::refused(why).with_next(format!("`bramah get {ADMINS_FILE}` shows who they are")));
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
async fn for_consul(client: &Client) -> Vec<TxnOp> {
    const NODES: &str = "/services/.nodes";
    let Ok(nodes) = client.list(NODES).await else { return Vec::new() };
    let cell = client.session().map(|session| session.cell).unwrap_or_default();
    let own = nodes
        .iter()
        .find(|node| node.name.eq_ignore_ascii_case(&cell))
        .map(|node| format!("{NODES}/{}", node.name));
    let mut steps = Vec::new();
    if client.stat("/consul").await.is_err_and(|error| error.code() == Code::NotFound) {
        steps.push(TxnOp::mkdir_all("/consul"));
    }
    for path in ["/services", NODES, "/services/.agents"].map(str::to_owned).into_iter().chain(own) {
        if let Some(stat) = client.stat(&path).await.ok().filter(|stat| stat.acl.change_acl.is_empty()) {
            steps.push(TxnOp::set_acl(path, AclNames { change_acl: ADMINS.to_owned(), ..stat.acl }));
        }
    }
    steps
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
