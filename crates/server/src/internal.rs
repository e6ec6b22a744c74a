//! What the other crates of Bramah need from this one. **It is unstable:** any release may change or remove any of it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

pub use bramah_cell::internal::BackupsEnd;
pub use bramah_machine::internal::{ACCESS_VERSION, GROUPS_VERSION, access, consul, descendants};
pub use bramah_machine::{Kind, Node, Principal, Right, State, text_lines};
pub use bramah_server_backups::store_of;
pub use bramah_server_consul::{AGENT_HEADER, MAY_HAVE_BEEN_DONE, consul_routes, service_directory};
pub use bramah_server_etcd::limit_history;
pub use bramah_server_front::denial::shell_word;
pub use bramah_server_front::identity::token_keys::TokenKeys;
pub use bramah_server_front::reports::overview::BusiestCallers;
pub use bramah_server_front::reports::process::{memory_limit_of, raise_low_default_of_open_files};
pub use bramah_server_front::reports::shared_settings::NOT_SET;
pub use bramah_server_front::reports::{rights, stores};

use crate::options::ServerOptions;
pub use crate::replica::{roll_call, start_with_consul};

/// The settings that a replica with these options would report in its status. Blocks while it reads the keys.
pub fn shared_settings(options: &ServerOptions, token_key_file: Option<&Path>) -> BTreeMap<String, String> {
    let keys = TokenKeys::read(token_key_file, options.token_keys.as_deref()).unwrap_or_default();
    options.with_fingerprints(Arc::new(keys)).now()
}
