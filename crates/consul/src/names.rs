//! The names in the registry for Consul's services, nodes and ids, which may be any text.

use bramah_wire::registry::{is_id, is_name};
use twox_hash::XxHash3_64;

/// The directory of a service. Consul ignores the case of its name.
pub fn of_service(name: &str) -> String {
    let name = name.to_lowercase();
    if is_name(&name) { name } else { hashed(&name) }
}

/// The file of a node. Consul ignores the case of its name.
pub fn of_node(name: &str) -> String {
    let name = name.to_lowercase();
    if is_id(&name) && name.len() <= 128 && !name.contains('@') { name } else { hashed(&name) }
}

/// The file of an instance.
pub fn of_instance(node: &str, id: &str) -> String {
    let node = of_node(node);
    Some(format!("{node}@{id}"))
        .filter(|name| is_id(name))
        .unwrap_or_else(|| format!("{node}@{}", hashed(id)))
}

/// A readable DNS label that no other text has.
fn hashed(text: &str) -> String {
    let letters = text
        .chars()
        .take(46)
        .map(|it| if it.is_ascii_alphanumeric() { it.to_ascii_lowercase() } else { '-' });
    let label = format!("{}-{:012x}", String::from_iter(letters), XxHash3_64::oneshot(text.as_bytes()) >> 16);
    label.trim_start_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_gets_a_valid_name_of_its_own() {
        assert_eq!(
            (of_service("Web"), of_instance("Host.a", "_Web:1")),
            ("web".into(), "host.a@_Web:1".into())
        );
        assert_ne!(of_service("my_svc"), of_service("my.svc"));
        assert_ne!(of_instance("a@b", "c"), of_instance("a", "b@c"));
        for text in ["My_Svc", "pg/a", "..", "日本", &"x".repeat(300)] {
            assert!(is_name(&of_service(text)) && is_id(&of_instance(text, text)), "{text}");
        }
    }
}
