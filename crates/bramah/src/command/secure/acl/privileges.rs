//! Turns what people write, as flags or in a file, into privileges.

use std::collections::BTreeSet;

use bramah_server::internal::rights::{Privilege, PrivilegeKind};
use bramah_server::internal::service_directory;

use crate::cli::PrivilegeFlags;
use crate::input;

/// The privileges that these flags name.
pub(super) fn named_by(flags: &PrivilegeFlags) -> Result<BTreeSet<Privilege>, String> {
    let read_only = flags.read_only;
    let mut privileges = BTreeSet::new();
    let of_consul = flags.consul.iter().map(|folder| format!("/consul/{}", folder.trim_start_matches('/')));
    for path in flags.directory.iter().cloned().chain(of_consul) {
        privileges.insert(Privilege::of_directory(&grantable(&path)?, read_only));
    }
    privileges
        .extend(flags.keys.iter().map(|prefix| Privilege::named(PrivilegeKind::Keys, prefix, read_only)));
    let service =
        |name: &String| Privilege::named(PrivilegeKind::Service, &service_directory(name), read_only);
    privileges.extend(flags.service.iter().map(service));
    privileges.extend(flags.all_keys.then(|| Privilege::named(PrivilegeKind::AllKeys, "", read_only)));
    let switches = [
        (flags.all_services && !read_only, PrivilegeKind::AllServices),
        (flags.discovery || (flags.all_services && read_only), PrivilegeKind::Discovery),
        (flags.reader, PrivilegeKind::Reader),
        (flags.admin, PrivilegeKind::Admin),
    ];
    privileges
        .extend(switches.into_iter().filter(|(is_set, _)| *is_set).map(|(_, kind)| Privilege::of(kind)));
    Ok(privileges)
}

/// The services that these flags name, in the form in which they can be public.
pub(super) fn services_named_by(flags: &PrivilegeFlags) -> BTreeSet<Privilege> {
    let single = flags
        .service
        .iter()
        .map(|name| Privilege::named(PrivilegeKind::Service, &service_directory(name), false));
    single.chain(flags.all_services.then(|| Privilege::of(PrivilegeKind::AllServices))).collect()
}

/// Whether it is about registering services. A grant of that comes with the right to look them up.
pub(super) fn is_of_services(privilege: &Privilege) -> bool {
    matches!(privilege.kind, PrivilegeKind::Service | PrivilegeKind::AllServices)
}

/// Refuses a directory that would make an application an administrator, or whose ACLs are in another cell.
fn grantable(path: &str) -> Result<String, String> {
    let path = path.trim_end_matches('/');
    if matches!(path.split('/').nth(1), None | Some("acl" | "ls")) {
        return Err("an application cannot be given /, /acl or a path with /ls; choose a directory such as /apps/NAME, \
                    or make a colleague an administrator or a reader"
            .to_owned());
    }
    if path.ends_with('*') {
        return Err(format!("write {path} without *, because a grant includes all below it"));
    }
    input::node(path)
}
