//! What a refused call lacked, and which grant would help (guarantee A-14).
//!
//! The advice follows from the request alone. It therefore reveals nothing of the cell, and may miss a narrower grant.

use bramah_machine::internal::access::{Store, describe_keys};
use bramah_machine::keyspace::KeyRange;
use bramah_machine::{Principal, Right};
use bramah_wire::v1;

/// A right that a caller lacks on something that it has named.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    pub(crate) store: Store,
    /// A path, a key or a range of keys.
    pub(crate) part: String,
    pub(crate) right: Right,
    remedy: Remedy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Remedy {
    /// These flags of `bramah acl grant`.
    Grant(String),
    /// No application should have the right.
    Administrator,
    Agent,
}

impl Denial {
    pub fn of_node(path: &str, right: Right) -> Denial {
        let names = Vec::from_iter(path.split('/').filter(|name| !name.is_empty()));
        let remedy = match (&names[..], right) {
            ([] | ["acl", ..], _) | (_, Right::ChangeAcl) => Remedy::Administrator,
            (["services", ".agents", ..], _) | (["services", ".nodes", ..], Right::Write) => Remedy::Agent,
            (["services", ".checks", ..], _) => grant("--directory", "/services/.checks", right),
            (["services", ..], Right::Read) => Remedy::Grant("--discovery".to_owned()),
            (["services"], _) => Remedy::Grant("--all-services".to_owned()),
            (["services", service, ..], _) => grant("--service", service, right),
            // A name such as /apps/shop is probably the directory of a team, which a reader wants to list.
            ([_], _) | ([_, _], Right::Read) => grant("--directory", path, right),
            ([directory @ .., _], _) => grant("--directory", &format!("/{}", directory.join("/")), right),
        };
        Denial { store: Store::Tree, part: path.to_owned(), right, remedy }
    }

    /// `None` unless an ACL has caused the failure.
    pub fn of_failure(failure: &v1::Failure) -> Option<Denial> {
        let right = match failure.denied_right() {
            v1::failure::Right::Unspecified => return None,
            v1::failure::Right::Read => Right::Read,
            v1::failure::Right::Write => Right::Write,
            v1::failure::Right::ChangeAcl => Right::ChangeAcl,
        };
        Some(Denial::of_node(&failure.denied_path, right))
    }

    pub fn of_etcd_keys(range: &KeyRange, right: Right) -> Denial {
        let prefix = match range {
            _ if *range == KeyRange::prefix(range.start.clone()) => &range.start[..],
            _ if range.is_key() => folder_of(&range.start),
            _ => {
                &range.start
                    [..range.start.iter().zip(&range.end).take_while(|(start, end)| start == end).count()]
            }
        };
        let remedy = match str::from_utf8(prefix) {
            Ok(prefix) if !prefix.is_empty() && !prefix.contains(char::is_control) => {
                grant("--keys", prefix, right)
            }
            _ => Remedy::Grant(format!("--all-keys{}", only_reading(right))),
        };
        Denial { store: Store::Etcd, part: describe_keys(range), right, remedy }
    }

    /// For a caller that may use no lease, because it has no key at all.
    pub fn of_etcd_leases() -> Denial {
        let remedy = Remedy::Grant("--keys PREFIX".to_owned());
        Denial { store: Store::Etcd, part: "leases".to_owned(), right: Right::Write, remedy }
    }

    pub fn of_consul_key(key: &str, right: Right) -> Denial {
        let folder = String::from_utf8_lossy(folder_of(key.as_bytes()));
        let folder = if key.is_empty() { "/".to_owned() } else { folder.escape_debug().to_string() };
        let remedy = grant("--consul", &folder, right);
        Denial { store: Store::Consul, part: key.escape_debug().to_string(), right, remedy }
    }

    /// What would help this caller, as a clause.
    pub fn remedy(&self, caller: &str) -> String {
        match &self.remedy {
            _ if caller == Principal::anonymous().name() => "send a token or a certificate".to_owned(),
            Remedy::Grant(flags) => {
                format!(
                    "an administrator can allow it with `bramah acl grant {} {flags}`",
                    shell_word(caller)
                )
            }
            Remedy::Administrator => {
                format!(
                    "this is for administrators; `bramah acl audit {}` shows what it may use",
                    shell_word(caller)
                )
            }
            Remedy::Agent => "this is for the agents that /acl/agents lists".to_owned(),
        }
    }
}

fn grant(flag: &str, name: &str, right: Right) -> Remedy {
    Remedy::Grant(format!("{flag} {}{}", shell_word(name), only_reading(right)))
}

fn only_reading(right: Right) -> &'static str {
    if right == Right::Read { " --read-only" } else { "" }
}

/// A key up to its last slash, or all of it if that would leave no name.
fn folder_of(key: &[u8]) -> &[u8] {
    key.iter().rposition(|byte| *byte == b'/').filter(|at| *at > 0).map_or(key, |at| &key[..=at])
}

/// A text as one word of a shell command.
pub fn shell_word(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./:@=,".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use Right::{ChangeAcl, Read, Write};

    use super::*;

    #[test]
    fn each_denial_names_the_grant_that_helps() {
        let range =
            |start: &'static str, end: &'static str| KeyRange { start: start.into(), end: end.into() };
        for (denial, flags) in [
            (Denial::of_node("/apps/shpo/orders", Write), "--directory /apps/shpo"),
            (Denial::of_node("/apps/shop", Read), "--directory /apps/shop --read-only"),
            (Denial::of_node("/a b/$(c)/d", Write), "--directory '/a b/$(c)'"),
            (Denial::of_node("/services/web", Read), "--discovery"),
            (Denial::of_node("/services/web/one", Write), "--service web"),
            (Denial::of_etcd_keys(&range("traefik", "traefil"), Read), "--keys traefik --read-only"),
            (Denial::of_etcd_keys(&range("/service/pg/leader", ""), Write), "--keys /service/pg/"),
            (Denial::of_etcd_keys(&range("compact_rev_key", ""), Write), "--keys compact_rev_key"),
            (Denial::of_etcd_keys(&range("/a/k", "/a0"), Write), "--keys /a"),
            (Denial::of_etcd_keys(&range("\0", "\0"), Read), "--all-keys --read-only"),
            (Denial::of_etcd_keys(&range("", "\0"), ChangeAcl), "--all-keys"),
            (Denial::of_consul_key("vault/core/lock", Write), "--consul vault/core/"),
        ] {
            assert!(denial.remedy("app").ends_with(&format!("`bramah acl grant app {flags}`")), "{denial:?}");
        }
        for (path, right) in
            [("/", Read), ("/acl/admins", Write), ("/apps/shop", ChangeAcl), ("/services/.nodes/a", Write)]
        {
            assert!(!Denial::of_node(path, right).remedy("app").contains("grant"), "{path}");
        }
    }
}
