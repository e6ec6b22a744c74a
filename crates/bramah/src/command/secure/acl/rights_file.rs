//! The file of `bramah acl export` and `bramah acl apply`. Its keys are the flags of `bramah acl grant`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::path::Path;

use bramah_client::QuotaLimits;
use bramah_etcd::escape;
use bramah_server::internal::rights::{Privilege, PrivilegeKind};
use bramah_server::internal::stores::Store;
use serde::de::{self, Deserializer, SeqAccess, Visitor};
use serde::{Deserialize, Serialize, Serializer};

use super::privileges::{self, is_of_services};
use crate::cli::{PrivilegeFlags, granted_name};
use crate::input;
use crate::output::Failure;

/// This is room for the grants of about 100,000 principals.
const MAX_BYTES: u64 = 16 << 20;

/// What a file says, or what it would say of a cell.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Rights {
    pub(super) principals: BTreeMap<String, BTreeSet<Privilege>>,
    pub(super) public: BTreeSet<Privilege>,
    /// For each of [`Store::ALL`], by the directory or the escaped prefix.
    pub(super) quotas: [BTreeMap<String, QuotaLimits>; 3],
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Document {
    #[serde(skip_serializing_if = "is_default")]
    principals: BTreeMap<String, Grants>,
    #[serde(skip_serializing_if = "is_default")]
    public: Public,
    #[serde(skip_serializing_if = "is_default")]
    quotas: Quotas,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table with keys such as `directory` and `admin`")]
struct Grants {
    #[serde(skip_serializing_if = "is_default")]
    admin: bool,
    #[serde(skip_serializing_if = "is_default")]
    reader: bool,
    #[serde(skip_serializing_if = "is_default")]
    directory: Names,
    #[serde(skip_serializing_if = "is_default")]
    keys: Names,
    #[serde(skip_serializing_if = "is_default", alias = "all-keys")]
    all_keys: bool,
    #[serde(skip_serializing_if = "is_default")]
    consul: Names,
    #[serde(skip_serializing_if = "is_default")]
    service: Names,
    #[serde(skip_serializing_if = "is_default", alias = "all-services")]
    all_services: bool,
    /// By default, it comes with any service.
    #[serde(skip_serializing_if = "is_default")]
    discovery: Option<bool>,
    #[serde(skip_serializing_if = "is_default", alias = "read-only")]
    read_only: ReadOnly,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "what may only be read, as in `read_only.directory = [\"/routes\"]`"
)]
struct ReadOnly {
    #[serde(skip_serializing_if = "is_default")]
    directory: Names,
    #[serde(skip_serializing_if = "is_default")]
    keys: Names,
    #[serde(skip_serializing_if = "is_default", alias = "all-keys")]
    all_keys: bool,
    #[serde(skip_serializing_if = "is_default")]
    consul: Names,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table with `service` or `all_services`")]
struct Public {
    #[serde(skip_serializing_if = "is_default")]
    service: Names,
    #[serde(skip_serializing_if = "is_default", alias = "all-services")]
    all_services: bool,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table with `directory`, `keys` or `consul`")]
struct Quotas {
    #[serde(skip_serializing_if = "is_default")]
    directory: BTreeMap<String, Limits>,
    #[serde(skip_serializing_if = "is_default")]
    keys: BTreeMap<String, Limits>,
    #[serde(skip_serializing_if = "is_default")]
    consul: BTreeMap<String, Limits>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table with `entries` or `bytes`")]
struct Limits {
    #[serde(skip_serializing_if = "is_default", alias = "nodes")]
    entries: Option<Amount<false>>,
    #[serde(skip_serializing_if = "is_default")]
    bytes: Option<Amount<true>>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A list, which may be written as its only item.
#[derive(Default, PartialEq, Serialize)]
struct Names(Vec<String>);

impl<'de> Deserialize<'de> for Names {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Names, D::Error> {
        input.deserialize_any(Names::default())
    }
}

impl<'de> Visitor<'de> for Names {
    type Value = Names;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a name in quotes, or a list of names")
    }

    fn visit_str<E: de::Error>(mut self, name: &str) -> Result<Names, E> {
        // Unlike a flag, a string of TOML has exactly the blanks and quotes that its writer means.
        granted_name(name).map_err(|why| E::custom(format!("{:?}: {why}", input::shortened(name))))?;
        self.0.push(name.to_owned());
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Names, A::Error> {
        while let Some(name) = items.next_element::<String>()? {
            self = self.visit_str(&name)?;
        }
        Ok(self)
    }
}

/// A number, or a text as the flags of `bramah quota set` take it.
#[derive(Clone, Copy, PartialEq)]
struct Amount<const IS_SIZE: bool>(u64);

impl<'de, const IS_SIZE: bool> Deserialize<'de> for Amount<IS_SIZE> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let text = match toml::Value::deserialize(input)? {
            toml::Value::String(text) => text,
            other => other.to_string(),
        };
        if IS_SIZE { input::bytes(&text) } else { input::number(&text) }
            .map(Amount)
            .map_err(de::Error::custom)
    }
}

impl<const IS_SIZE: bool> Serialize for Amount<IS_SIZE> {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        let is_exact =
            |(_, bytes): &(&str, u64)| IS_SIZE && self.0 >= *bytes && self.0.is_multiple_of(*bytes);
        match (
            [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)].into_iter().find(is_exact),
            i64::try_from(self.0),
        ) {
            (Some((unit, bytes)), _) => output.collect_str(&format_args!("{}{unit}", self.0 / bytes)),
            (None, Ok(number)) => output.serialize_i64(number),
            // TOML has no larger numbers.
            (None, Err(_)) => output.collect_str(&self.0),
        }
    }
}

impl Rights {
    pub(super) fn read(path: &Path) -> Result<Rights, Failure> {
        let name = path.display();
        let cannot = |why: &str| Failure::usage(format!("cannot read {name}: {why}"));
        let bytes = File::open(path).and_then(|file| input::read_at_most(file, MAX_BYTES));
        let bytes = bytes.map_err(|error| cannot(&error.to_string()))?;
        let bytes = bytes.ok_or_else(|| cannot("it is larger than 16 MiB; is it the right file?"))?;
        Rights::parse(&input::text(&bytes).map_err(|why| cannot(&why))?)
            .map_err(|why| Failure::usage(format!("{name}: {why}")))
    }

    fn parse(text: &str) -> Result<Rights, String> {
        let document: Document = toml::from_str(text).map_err(|error| {
            let line = error
                .span()
                .map_or(0, |span| text.bytes().take(span.start).filter(|byte| *byte == b'\n').count());
            let cause = text.lines().nth(line).and_then(input::not_toml);
            format!("line {}: {}", line + 1, cause.as_deref().unwrap_or(error.message()))
        })?;
        let mut rights = Rights::default();
        for (name, grants) in document.principals {
            let principal = input::principal(&name)?;
            if principal.name() != name {
                return Err(format!("write the principal {name:?} without the blanks or quotes around it"));
            }
            let privileges = grants.privileges().map_err(|why| format!("the principal {name}: {why}"))?;
            rights.principals.insert(name, privileges);
        }
        let Public { service, all_services } = document.public;
        rights.public = privileges::services_named_by(&PrivilegeFlags {
            service: service.0,
            all_services,
            ..Default::default()
        });
        let Quotas { directory, keys, consul } = document.quotas;
        for ((store, quotas), written) in
            Store::ALL.into_iter().zip(&mut rights.quotas).zip([directory, keys, consul])
        {
            for (name, Limits { entries, bytes }) in written {
                let limits = QuotaLimits { nodes: entries.map(|it| it.0), bytes: bytes.map(|it| it.0) };
                if quotas.insert(quota_name(store, &name)?, limits).is_some() {
                    return Err(format!("{name} has two quotas"));
                }
            }
        }
        Ok(rights)
    }

    pub(super) fn document(&self) -> Document {
        let names = |of: &BTreeSet<Privilege>, kind, read_only| {
            Names(
                of.iter()
                    .filter(|it| it.kind == kind && it.read_only == read_only)
                    .map(|it| it.name.clone())
                    .collect(),
            )
        };
        let grants = |of: &BTreeSet<Privilege>| {
            let has = |kind| of.contains(&Privilege::of(kind));
            Grants {
                admin: has(PrivilegeKind::Admin),
                reader: has(PrivilegeKind::Reader),
                directory: names(of, PrivilegeKind::Directory, false),
                keys: names(of, PrivilegeKind::Keys, false),
                all_keys: has(PrivilegeKind::AllKeys),
                consul: names(of, PrivilegeKind::Consul, false),
                service: names(of, PrivilegeKind::Service, false),
                all_services: has(PrivilegeKind::AllServices),
                discovery: Some(has(PrivilegeKind::Discovery))
                    .filter(|has| *has != of.iter().any(is_of_services)),
                read_only: ReadOnly {
                    directory: names(of, PrivilegeKind::Directory, true),
                    keys: names(of, PrivilegeKind::Keys, true),
                    all_keys: of.contains(&Privilege::named(PrivilegeKind::AllKeys, "", true)),
                    consul: names(of, PrivilegeKind::Consul, true),
                },
            }
        };
        let limits = |it: &QuotaLimits| Limits { entries: it.nodes.map(Amount), bytes: it.bytes.map(Amount) };
        let [directory, keys, consul] = self
            .quotas
            .each_ref()
            .map(|quotas| quotas.iter().map(|(name, it)| (name.clone(), limits(it))).collect());
        Document {
            principals: self.principals.iter().map(|(name, of)| (name.clone(), grants(of))).collect(),
            public: Public {
                service: names(&self.public, PrivilegeKind::Service, false),
                all_services: self.public.contains(&Privilege::of(PrivilegeKind::AllServices)),
            },
            quotas: Quotas { directory, keys, consul },
        }
    }
}

/// The one form in which a directory or a prefix is compared.
pub(super) fn quota_name(store: Store, name: &str) -> Result<String, String> {
    match store {
        Store::Tree if name == "/" => Ok(name.to_owned()),
        Store::Tree if name.starts_with("/ls/") => {
            Err(format!("write {name} without /ls, as a path of this cell"))
        }
        Store::Tree => input::node(name.trim_end_matches('/')),
        Store::Etcd | Store::Consul => Ok(escape::key(&escape::parse(name.as_bytes()))),
    }
}

impl Grants {
    fn privileges(self) -> Result<BTreeSet<Privilege>, String> {
        let Grants {
            admin,
            reader,
            directory,
            keys,
            all_keys,
            consul,
            service,
            all_services,
            discovery,
            read_only,
        } = self;
        let mut privileges = privileges::named_by(&PrivilegeFlags {
            admin,
            reader,
            directory: directory.0,
            keys: keys.0,
            all_keys,
            consul: consul.0,
            service: service.0,
            all_services,
            ..PrivilegeFlags::default()
        })?;
        let ReadOnly { directory, keys, all_keys, consul } = read_only;
        privileges.extend(privileges::named_by(&PrivilegeFlags {
            directory: directory.0,
            keys: keys.0,
            all_keys,
            consul: consul.0,
            read_only: true,
            ..PrivilegeFlags::default()
        })?);
        if discovery.unwrap_or_else(|| privileges.iter().any(is_of_services)) {
            privileges.insert(Privilege::of(PrivilegeKind::Discovery));
        }
        Ok(privileges)
    }
}

#[cfg(test)]
mod tests {
    use bramah_fuzz::{fuzz, within_bytes};

    use super::*;

    const EXAMPLE: &str = include_str!("../../../../__fuzz__/rights/corpus/example");

    fn written(rights: &Rights) -> String {
        toml::to_string(&rights.document()).unwrap()
    }

    #[test]
    fn a_file_says_what_the_flags_say() {
        let rights = Rights::parse(EXAMPLE).unwrap();
        let flags =
            |name: &str| Vec::from_iter(rights.principals[name].iter().map(Privilege::flags)).join(" ");
        assert_eq!(flags("ann@example.org"), "--admin");
        assert_eq!(flags("web"), "--directory /routes --read-only --consul web/ --service web --discovery");
        assert_eq!(flags("nomad"), "--all-services");
        assert_eq!(rights.quotas[0]["/apps/shop"], QuotaLimits { nodes: Some(1_000), bytes: Some(10 << 20) });
        assert!(written(&rights).contains("bytes = \"10MiB\""));
        assert_eq!(Rights::parse(&written(&rights)), Ok(rights));
    }

    #[test]
    fn a_mistake_is_named() {
        for (text, cause) in [
            (
                "[principals.a]\n\ndirectories = ['/a']",
                "line 3: unknown field `directories`, expected one of `admin`",
            ),
            ("[principal.a]\nadmin = true", "expected one of `principals`"),
            ("[principals.a]\nread_only = true", "read_only.directory"),
            ("[principals.a]\nkeys = ['']", "it is empty"),
            ("[principals.a]\nkeys = '/a/*'", "without *"),
            ("[principals.a]\ndirectory = '/'", "the principal a: an application cannot be given /"),
            ("[principals.a]\ndirectory = “/a”", "line 2"),
            ("[principals.'*']\nadmin = true", "not a valid name"),
            (
                "[quotas.keys]\n'/a' = { bytes = '10 apples' }",
                "line 2: \"10 apples\" is not a number of bytes",
            ),
            ("[quotas.keys]\n'/a' = { entries = -1 }", "line 2"),
            ("[quotas.directory]\n'/a' = {}\n'/a/' = {}", "two quotas"),
        ] {
            let error = Rights::parse(text).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }

    #[test]
    fn any_file_is_refused_or_written_again_with_the_same_meaning() {
        fuzz!("rights", |bytes| {
            let parsed =
                within_bytes((1 << 20) + 1_024 * bytes.len(), || Rights::parse(&input::text(bytes)?));
            if let Ok(rights) = parsed {
                assert_eq!(Rights::parse(&written(&rights)), Ok(rights));
            }
        });
    }
}
