//! The values of the settings that all replicas must share, as the status reports them (guarantee A-12).

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use bramah_wire::tls::roots;
use parking_lot::Mutex;

use crate::identity::fingerprint;
use crate::identity::principals::TokenKey;
use crate::identity::token_keys::TokenKeys;
use crate::reports::warnings::READ_EVERY;

/// The value of a setting that has none.
pub const NOT_SET: &str = "not set";

/// Keys and authorities can change while the replica runs, so they are followed here.
#[derive(Debug, Default)]
pub struct SharedSettings {
    values: Mutex<BTreeMap<String, String>>,
    keys: Arc<TokenKeys>,
    /// The settings that name a file of authorities.
    authorities: Vec<(&'static str, PathBuf)>,
}

impl SharedSettings {
    /// Blocks while it reads the authorities.
    pub fn new(
        values: BTreeMap<String, String>,
        keys: Arc<TokenKeys>,
        authorities: Vec<(&'static str, PathBuf)>,
    ) -> Self {
        let this = Self { values: Mutex::new(values), keys, authorities };
        this.read_authorities();
        this
    }

    pub fn now(&self) -> BTreeMap<String, String> {
        let mut values = self.values.lock().clone();
        let keys = self.keys.current();
        values.insert("token_key_file".to_owned(), listed(keys.of_file.iter().map(TokenKey::fingerprint)));
        values.insert("token_keys".to_owned(), listed(keys.of_folder.values().map(TokenKey::fingerprint)));
        values
    }

    /// Returns at once if there are no authorities.
    pub async fn follow(self: Arc<Self>) {
        while !self.authorities.is_empty() {
            tokio::time::sleep(READ_EVERY).await;
            let this = Arc::clone(&self);
            let Ok(()) = tokio::task::spawn_blocking(move || this.read_authorities()).await else { return };
        }
    }

    fn read_authorities(&self) {
        for (key, file) in &self.authorities {
            // TLS also keeps the previous authorities then, and has a warning of its own.
            let Ok(store) = roots(file) else { continue };
            let value = listed(store.roots.iter().map(|root| fingerprint(&root.subject_public_key_info)));
            self.values.lock().insert((*key).to_owned(), value);
        }
    }
}

fn listed(fingerprints: impl IntoIterator<Item = String>) -> String {
    let sorted = Vec::from_iter(BTreeSet::from_iter(fingerprints));
    if sorted.is_empty() { NOT_SET.to_owned() } else { format!("the key {}", sorted.join(" and ")) }
}
