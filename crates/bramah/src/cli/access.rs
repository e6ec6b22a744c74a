//! The flags of `bramah acl` and `bramah token`.

use std::path::PathBuf;
use std::time::Duration;

use bramah_server::internal::Principal;
use clap::{ArgGroup, Args, Subcommand};

use super::path::parse_path;
use crate::input;

/// `bramah acl …`.
#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// Show the names of a node's ACLs
    Get {
        /// The node
        #[arg(value_parser = input::node)]
        path: String,
    },
    /// Appoint the first administrators of a cell: from then on, only they can write /acl, change the ACL of /,
    /// and change the members of the cell
    Init(AclInitArgs),
    /// Set the names of a node's ACLs. An ACL is a file in /acl with one principal per line; '' allows
    /// everybody
    Set(AclSetArgs),
    /// Give an application its own directory, key prefix or service, or appoint an administrator or a reader. Also write a token
    Grant(GrantArgs),
    /// Take back the rights that the flags name. Without flags, take back all rights of the principal
    Revoke(RevokeArgs),
    /// List each principal with what it was granted, in all stores
    #[command(visible_alias = "list")]
    Ls,
    /// Print all grants and quotas, as a file for `bramah acl apply`
    Export,
    /// Make the grants and set the quotas of a file. This writes no tokens
    Apply(AclApplyArgs),
    /// Let the grants of an older cell follow /acl/admins, and make readers possible. Without --yes, only show who would gain or
    /// lose what
    Convert {
        /// Convert the cell
        #[arg(long, conflicts_with = "dry_run")]
        yes: bool,
        /// Change nothing, which is also the default
        #[arg(long)]
        dry_run: bool,
    },
    /// List what anonymous callers, or a principal, may read, write and administer in each store, and the latest refusals. A
    /// principal may audit itself
    Audit {
        /// The principal [default: anonymous callers]
        #[arg(value_parser = input::principal)]
        principal: Option<Principal>,
    },
}

/// `bramah acl init`.
#[derive(Debug, Args)]
pub struct AclInitArgs {
    /// A principal; may be repeated. Authenticate as one of them with --token-file
    #[arg(long = "admin", value_name = "PRINCIPAL", required_unless_present = "close")]
    pub admins: Vec<String>,
    /// A principal that may run `bramah agent`, and change Consul's nodes; may be repeated
    #[arg(long = "agent", value_name = "PRINCIPAL", value_parser = input::principal)]
    pub agents: Vec<Principal>,
    /// Also leave all that everybody may read or write to the administrators. This works in a cell that already has some
    #[arg(long)]
    pub close: bool,
}

/// `bramah acl set`.
#[derive(Debug, Args)]
pub struct AclSetArgs {
    /// The node
    #[arg(value_parser = input::node)]
    pub path: String,
    /// ACL for reading and watching the node
    #[arg(long, value_name = "ACL")]
    pub read: Option<String>,
    /// ACL for writing, locking and deleting the node, and for creating nodes in it
    #[arg(long, value_name = "ACL")]
    pub write: Option<String>,
    /// ACL for changing these names
    #[arg(long, value_name = "ACL")]
    pub change_acl: Option<String>,
    /// Also set them on all nodes below it
    #[arg(short, long)]
    pub recursive: bool,
    /// Only list the nodes that would change
    #[arg(long)]
    pub dry_run: bool,
    /// Set the first ACL of the cell although it shuts out the clients of etcd or Consul
    #[arg(long)]
    pub force: bool,
}

/// The rights that `bramah acl grant` gives, and `bramah acl revoke` takes back.
#[derive(Debug, Default, Args)]
#[command(group = ArgGroup::new("granted").multiple(true), group = ArgGroup::new("of_etcd").multiple(true))]
pub struct PrivilegeFlags {
    /// A directory of the tree, which a grant creates if it is missing; may be repeated
    #[arg(long, group = "granted", value_name = "PATH", value_parser = input::node)]
    pub directory: Vec<String>,
    /// A prefix of etcd's keys, such as /service/; may be repeated. The first one enables etcd's Auth
    #[arg(long, groups = ["granted", "of_etcd"], value_name = "PREFIX", value_parser = granted_name)]
    pub keys: Vec<String>,
    /// All of etcd's keys with their administration, as by etcd's role root
    #[arg(long, groups = ["granted", "of_etcd"])]
    pub all_keys: bool,
    /// A folder of Consul's keys, such as vault/; may be repeated
    #[arg(long, group = "granted", value_name = "FOLDER", value_parser = granted_name)]
    pub consul: Vec<String>,
    /// Registering a service; may be repeated. A grant includes --discovery
    #[arg(long, group = "granted", value_name = "NAME", value_delimiter = ',', value_parser = granted_name)]
    pub service: Vec<String>,
    /// Registering any service, also those to come. A grant includes --discovery
    #[arg(long, group = "granted")]
    pub all_services: bool,
    /// Looking up services and nodes
    #[arg(long, group = "granted")]
    pub discovery: bool,
    /// The right of everybody to read its services, so that DNS names them
    #[arg(long)]
    pub public: bool,
    /// Only the right to read
    #[arg(long)]
    pub read_only: bool,
    /// The rights of an administrator, in all stores
    #[arg(long, group = "granted", conflicts_with = "read_only")]
    pub admin: bool,
    /// Reading everything in all stores, except for the cell's secrets
    #[arg(long, group = "granted")]
    pub reader: bool,
}

/// `bramah acl revoke`.
#[derive(Debug, Args)]
pub struct RevokeArgs {
    /// The principal
    #[arg(value_parser = input::principal)]
    pub principal: Principal,
    /// The rights.
    #[command(flatten)]
    pub flags: PrivilegeFlags,
}

/// `bramah acl apply`.
#[derive(Debug, Args)]
pub struct AclApplyArgs {
    /// A file such as `bramah acl export` prints
    #[arg(value_parser = parse_path())]
    pub file: PathBuf,
    /// Also take back the grants, and remove the quotas, that the file lacks
    #[arg(long)]
    pub prune: bool,
    /// Only show the difference
    #[arg(long)]
    pub dry_run: bool,
}

/// `bramah acl grant`.
#[derive(Debug, Args)]
#[command(mut_group("granted", |group| group.required(true)))]
pub struct GrantArgs {
    /// The principal
    #[arg(value_parser = input::principal)]
    pub principal: Principal,
    /// The rights.
    #[command(flatten)]
    pub flags: PrivilegeFlags,
    /// File with a password, with which it can sign in to etcd's Auth. This enables that Auth
    #[arg(long, requires = "of_etcd", value_name = "FILE", value_parser = parse_path())]
    pub password_file: Option<PathBuf>,
    /// File with the cell's token key
    #[arg(long, env = "BRAMAH_KEY_FILE", value_name = "FILE", value_parser = parse_path())]
    pub key_file: Option<PathBuf>,
    /// The file for the token. One whose token works is kept [default: PRINCIPAL.token]
    #[arg(long, value_name = "FILE", value_parser = parse_path())]
    pub out: Option<PathBuf>,
    /// How long the token is valid [default: no expiry]
    #[arg(long, value_parser = input::duration)]
    pub valid: Option<Duration>,
    /// Create no token, because the application has one, or a certificate
    #[arg(long, conflicts_with_all = ["out", "valid"])]
    pub no_token: bool,
}

/// `bramah token …`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token key for a cell; every replica needs this file as `token_key_file`. Proxies need another one for --acme-key-file
    Key {
        /// The file to create; it must not exist
        #[arg(value_parser = parse_path())]
        file: PathBuf,
    },
    /// Create a bearer token that authenticates a principal
    Create {
        /// The principal, as written in ACLs
        #[arg(required_unless_present = "superuser")]
        principal: Option<String>,
        /// Create a token that no ACL restricts, for when everybody is locked out
        #[arg(long, conflicts_with = "principal")]
        superuser: bool,
        /// File with the cell's token key
        #[arg(long, env = "BRAMAH_KEY_FILE", value_parser = parse_path())]
        key_file: PathBuf,
        /// The number that `bramah token revoke --principal` has printed
        #[arg(long, value_name = "NUMBER", conflicts_with = "superuser", value_parser = input::number)]
        generation: Option<u64>,
        /// How long the token is valid [default: no expiry; 1h for a superuser]
        #[arg(long, value_parser = input::duration)]
        valid: Option<Duration>,
    },
    /// Revoke a token, so that no replica accepts it any more
    Revoke {
        /// The token, or its id from `bramah token create --json`
        #[arg(value_name = "TOKEN|ID", required_unless_present = "principal")]
        token: Option<String>,
        /// Revoke all tokens that this principal has so far. Its certificates stay valid
        #[arg(long, value_name = "NAME", conflicts_with = "token", value_parser = input::principal)]
        principal: Option<Principal>,
    },
}

/// An empty prefix would grant everything, and usually comes from a variable that is not set.
pub(crate) fn granted_name(text: &str) -> Result<String, &'static str> {
    match input::bare(text) {
        "" => Err("it is empty"),
        name if name.ends_with('*') => Err("write it without *, which would be a part of the name"),
        name => Ok(name.to_owned()),
    }
}
