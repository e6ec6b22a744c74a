//! Tests with the catalogs that releases have stored. The backup of 78e84bae has each field of a registration, each kind of
//! probe, and names that the registry does not allow. That of 68e6f148 has the fields that this release added.
//!
//! The decoder ignores a field that it does not know, so only encoding the result again shows that nothing was lost.

use bramah_cell::backup::Backup;
use bramah_consul::records::Node;
use bramah_machine::internal::consul::{AGENTS, table};
use bramah_machine::{Path, State};

use super::{Encoded, InstanceFile, attach, encode_instance, encode_node, node_path, path};

fn released_state(commit: &str) -> State {
    let file = format!("{}/tests/released/{commit}/catalog.backup", env!("CARGO_MANIFEST_DIR"));
    Backup::read(&std::fs::read(file).unwrap()[..]).unwrap().state().clone()
}

fn stored(state: &State, file: &Path) -> Encoded {
    let attachment = table(state).unwrap().attachment(file).unwrap();
    (state.get_contents(file).unwrap().contents, attachment.clone())
}

fn node(state: &State, name: &str) -> Node {
    let (contents, attachment) = stored(state, &node_path(name));
    let mut node: Node = serde_json::from_slice(&contents).unwrap();
    attach(&mut node.checks, &attachment);
    node
}

fn assert_is_read_completely(state: &State, file: Path, kinds: &[&str]) {
    let (contents, attachment) = stored(state, &file);
    let mut registered = serde_json::from_slice::<InstanceFile>(&contents).unwrap().consul;
    attach(&mut registered.service.checks, &attachment);
    assert_eq!(Vec::from_iter(registered.service.checks.values().map(|check| check.kind())), kinds);
    let encoded = encode_instance(&node(state, &registered.node), registered.service, 0).unwrap();
    assert_eq!(encoded, (file, (contents, attachment)));
}

#[test]
fn nodes_are_found_and_read_completely() {
    let state = released_state("78e84bae");
    for name in ["host", "Outer Node", "released"] {
        assert_eq!(encode_node(node(&state, name)).unwrap(), stored(&state, &node_path(name)));
    }
    assert_eq!(state.get_contents(&path(AGENTS, "host")).unwrap().contents, "127.0.0.1");
}

#[test]
fn instances_are_read_completely_and_keep_their_paths() {
    let state = released_state("78e84bae");
    for (file, kinds) in [
        (path("web", "host@web-1"), &["grpc", "http", "tcp", "ttl"][..]),
        (path("filed", "host@filed"), &["script"][..]),
        (path("local", ".host@local"), &["maintenance"][..]),
        (path("node-exporter-d1b5bcc844bf", "outer-node-645de1374a76@node_exporter"), &[""][..]),
    ] {
        assert_is_read_completely(&state, file, kinds);
    }
}

#[test]
fn host_ids_localities_and_external_checks_are_read_completely() {
    let state = released_state("68e6f148");
    for name in ["host", "outer"] {
        assert_eq!(encode_node(node(&state, name)).unwrap(), stored(&state, &node_path(name)));
    }
    assert_is_read_completely(&state, path("web", "host@web-1"), &["ttl"]);
    assert_is_read_completely(&state, path("db", "outer@db"), &[""]);
}
