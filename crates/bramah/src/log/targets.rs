//! Lets log filters name the parts of a replica as modules of `bramah_server`, whichever crate contains them.

const SERVER: &str = "bramah_server::";

/// The parts that are crates of their own.
const CRATES: [&str; 8] = ["backups", "etcd", "front", "grpc", "http", "mirrors", "port", "relay"];

/// The parts that are modules of `bramah_server_front`.
const IN_FRONT: [&str; 7] = ["admission", "audit", "identity", "metrics", "overview", "process", "warnings"];

/// Replaces such names in a filter by the targets with which these parts log.
pub(super) fn resolve(filter: &str) -> String {
    filter
        .split(',')
        .map(|directive| of(directive).unwrap_or_else(|| directive.to_owned()))
        .collect::<Vec<_>>()
        .join(",")
}

fn of(directive: &str) -> Option<String> {
    let rest = directive.trim_start().strip_prefix(SERVER)?;
    let owner = match rest.split([':', '=', '[']).next()? {
        part if CRATES.contains(&part) => "",
        part if IN_FRONT.contains(&part) => "front::",
        "upkeep" => "etcd::",
        _ => return None,
    };
    Some(format!("bramah_server_{owner}{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_the_server_is_found_in_its_crate() {
        for (filter, expected) in [
            ("warn,bramah_server::etcd::moving=debug", "warn,bramah_server_etcd::moving=debug"),
            ("bramah_server::front::calls", "bramah_server_front::calls"),
            ("bramah_server::warnings=off", "bramah_server_front::warnings=off"),
            ("bramah_server::upkeep=debug", "bramah_server_etcd::upkeep=debug"),
        ] {
            assert_eq!(resolve(filter), expected);
        }
        for filter in ["info,bramah_server::changes=debug", "bramah_server=debug", "[call{a=1,b=2}]=debug"] {
            assert_eq!(resolve(filter), filter);
        }
    }
}
