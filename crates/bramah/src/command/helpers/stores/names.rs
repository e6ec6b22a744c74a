//! Reads the names that people give for nodes and keys.

use bramah_etcd::escape;
use bramah_server::internal::consul;
use bramah_server::internal::stores::Store;
use bytes::Bytes;

use crate::cli::Shared;
use crate::input;
use crate::output::Failure;

/// The flag that chooses a store, with a blank in front.
pub(crate) fn flag_of(store: Store) -> &'static str {
    match store {
        Store::Tree => "",
        Store::Etcd => " --keys",
        Store::Consul => " --consul",
    }
}

pub(crate) fn node(text: &str) -> Result<String, Failure> {
    input::node(text).map_err(|why| match text.starts_with('/') {
        true => Failure::usage(why),
        false => Failure::usage(why).with_next("for a key, add --keys or --consul"),
    })
}

/// A name or a prefix as the HTTP API writes it. Without one, it is the whole store.
pub(crate) fn name_in(store: Store, text: Option<&str>) -> Result<String, Failure> {
    match store {
        Store::Tree => node(text.unwrap_or("/")),
        Store::Etcd | Store::Consul => Ok(escape::key(&key(store, text.unwrap_or_default())?)),
    }
}

/// A key or a prefix. A slash in front of one of Consul's would silently match nothing, so it is refused.
pub(crate) fn key(store: Store, text: &str) -> Result<Bytes, Failure> {
    if store == Store::Consul && text.starts_with('/') {
        let plain = text.strip_prefix("/consul/").unwrap_or(text).trim_start_matches('/');
        return Err(Failure::usage(format!("Consul's keys do not begin with a slash; write {plain:?}"))
            .with_next("for a key that really has one, write \\x2f"));
    }
    Ok(escape::parse(text.as_bytes()).into())
}

/// Warns a person who may take a directory for Consul's keys.
pub(crate) fn note_consul_directory(shared: &Shared, path: &str) {
    // With JSON, standard error has only the error's object.
    if !shared.is_json()
        && bramah_server::Path::parse(path).is_ok_and(|path| consul::folder_of(&path).is_some())
    {
        eprintln!(
            "note: {path} has only the ACLs of Consul's keys; get, set, ls, rm, cp, du and quota reach the keys with --consul"
        );
    }
}

/// An empty name usually comes from a variable that is not set, and as a prefix it would mean all keys.
pub(crate) fn named_key(store: Store, text: &str) -> Result<Bytes, Failure> {
    if text.is_empty() { Err(Failure::usage("the key is empty")) } else { key(store, text) }
}
