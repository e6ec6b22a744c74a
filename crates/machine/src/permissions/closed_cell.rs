//! The ACLs with which a closed cell begins (guarantee A-10).

use super::groups::{ADMINS_AND_READERS, SECRET_DIRECTORIES, uses_groups};
use crate::command::{Command, CreateDirectory, Guard, Request, SetAcl, SetContents, Txn, TxnOperation};
use crate::names::path::Path;
use crate::names::principal::{ACL_DIRECTORY, ADMINS, AclNames, Principal, READERS};
use crate::sessions::session::Identity;
use crate::state::State;
use crate::tree::acl_text::AclLine;
use crate::{consul, keyspace};

/// The ACL of those who may change the nodes of Consul's catalog.
pub const AGENTS: &str = "agents";
/// The ACL of those who may look up services.
pub const DISCOVERY: &str = "discovery";
/// The principal that [`AGENTS`] lists from the start, so that an agent's folder can be written offline.
pub const AGENT: &str = "agent";

/// Whether a cell has neither ACLs nor data, so that closing it shuts nobody out.
pub fn is_blank(state: &State) -> bool {
    let has_nodes = state.nodes().any(|(path, _)| !path.is_root() && !path.is_internal());
    !state.uses_acls() && !has_nodes && state.keyspace.bytes() == 0
}

/// The request that leaves all three stores of a blank cell to one administrator. A second one changes nothing.
pub fn closing(state: &State, administrator: &Principal) -> Request {
    let file = |acl: &str| Path::internal(&format!("{ACL_DIRECTORY}/{acl}"));
    let list = |acl: &str, contents: String| {
        TxnOperation::SetContents(SetContents {
            path: file(acl),
            contents: contents.into(),
            if_generation: None,
            parents: true,
        })
    };
    let create = |path: &str| {
        TxnOperation::CreateDirectory(CreateDirectory { path: Path::internal(path), parents: true })
    };
    let protect = |path: Path, read: &str, write: &str| {
        let names = AclNames { read: read.into(), write: write.into(), change_acl: ADMINS.into() };
        TxnOperation::SetAcl(SetAcl { path, names, if_generation: None })
    };
    let name = administrator.name();
    let has_groups = uses_groups(state);
    let include = |acl: &str| format!("{}\n", AclLine::Include(acl.to_owned()));
    let admins = if has_groups { include(ADMINS) } else { format!("{name}\n") };
    let admins_and_readers = if has_groups { include(ADMINS) + &include(READERS) } else { admins.clone() };
    let read = if has_groups { ADMINS_AND_READERS } else { ADMINS };
    let mut then = vec![
        list(ADMINS, format!("{name}\n")),
        protect(file(ADMINS), read, ADMINS),
        protect(Path::internal(ACL_DIRECTORY), read, ADMINS),
        protect(Path::root(), read, ADMINS),
        // The following nodes inherit these names.
        list(keyspace::ACL, admins.clone()),
        list(DISCOVERY, admins_and_readers.clone()),
        list(AGENTS, format!("{admins}{AGENT}\n")),
        create(consul::ROOT),
    ];
    if has_groups {
        then.extend([list(READERS, String::new()), list(ADMINS_AND_READERS, admins_and_readers)]);
        for path in SECRET_DIRECTORIES {
            then.extend([create(path), protect(Path::internal(path), ADMINS, ADMINS)]);
        }
    }
    for (path, read, write) in [
        ("/services", DISCOVERY, ADMINS),
        ("/services/.nodes", DISCOVERY, AGENTS),
        ("/services/.agents", AGENTS, AGENTS),
    ] {
        then.extend([create(path), protect(Path::internal(path), read, write)]);
    }
    Request {
        identity: Identity::sessionless(administrator.clone(), None),
        command: Command::Txn(Txn { guards: vec![Guard::Absent(file(ADMINS))], then, otherwise: Vec::new() }),
    }
}
