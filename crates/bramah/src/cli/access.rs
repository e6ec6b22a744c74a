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
    /// Give an application a token, and its own directory, key prefix or service
    Grant(GrantArgs),
    /// List what anonymous callers, or a principal, may read, write and administer in each store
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

/// `bramah acl grant`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("granted").required(true).multiple(true))]
pub struct GrantArgs {
    /// The application's principal
    #[arg(value_parser = input::principal)]
    pub principal: Principal,
    /// A directory of the tree, which is created if it is missing; may be repeated
    #[arg(long, group = "granted", value_name = "PATH", value_parser = input::node)]
    pub directory: Vec<String>,
    /// A prefix of etcd's keys, such as /service/; may be repeated. The first one enables etcd's Auth
    #[arg(long, group = "granted", value_name = "PREFIX", value_parser = granted)]
    pub keys: Vec<String>,
    /// A folder of Consul's keys, such as vault/; may be repeated
    #[arg(long, group = "granted", value_name = "FOLDER", value_parser = granted)]
    pub consul: Vec<String>,
    /// A service that it may register; may be repeated. This includes --discovery
    #[arg(long, group = "granted", value_name = "NAME", value_delimiter = ',', value_parser = granted)]
    pub service: Vec<String>,
    /// Let it look up services and nodes
    #[arg(long, group = "granted")]
    pub discovery: bool,
    /// Let everybody read its services, so that DNS names them
    #[arg(long, requires = "service")]
    pub public: bool,
    /// Give it only the right to read
    #[arg(long)]
    pub read_only: bool,
    /// File with the cell's token key
    #[arg(long, env = "BRAMAH_KEY_FILE", value_name = "FILE", value_parser = parse_path())]
    pub key_file: Option<PathBuf>,
    /// The file for the token. One that exists is kept [default: PRINCIPAL.token]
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
fn granted(text: &str) -> Result<String, &'static str> {
    match input::bare(text) {
        "" => Err("it is empty"),
        name if name.ends_with('*') => Err("write it without *, which would be a part of the name"),
        name => Ok(name.to_owned()),
    }
}
