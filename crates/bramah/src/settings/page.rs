//! The reference page `docs/settings.md`, generated from the table.

use std::fmt::Write;

use super::table::{Agreement, Default, Setting};
use super::topics::by_topic;

const OPENING: &str = "\
# Replica settings

<!-- Written by `bramah settings` from crates/bramah/src/settings/table.rs: change it there. -->

`bramah server` takes each setting from a flag, an environment variable, or the TOML file that `--config` or
`BRAMAH_CONFIG` names. Flags take precedence over variables, variables over the file, and the file over the defaults. An
unknown key is an error. The names follow from the key: `clients.listen` is `--clients-listen` and
`BRAMAH_CLIENTS_LISTEN`.

Values may be quoted, as in environment files. Words such as `true` and units such as `ms` may be in
upper or lower case. Lists may be separated by commas, semicolons or spaces. `~/` is the home folder of the user who
starts the replica. The file may be in UTF-8 or UTF-16, with any line endings.

A relative path begins in the working directory. In the file, a path may also begin with one of these:

| placeholder | with the file in `/etc/bramah` | elsewhere | unless this variable of systemd is set |
|---|---|---|---|
| `$FOLDER` | `/etc/bramah` | the folder of the file | |
| `$STATE` | `/var/lib/bramah` | the folder of the file | `STATE_DIRECTORY` |
| `$LOGS` | `/var/log/bramah` | the folder of the file | `LOGS_DIRECTORY` |

The column *equal* says what all replicas must agree on. `bramah status`, `bramah check` and the dashboard report a
difference, and show keys by their fingerprints. It stops no replica, and changes no exit code.

";

const CLOSING: &str = "\
## A file

```toml
cell = \"west\"
replica = 1
data = \"/var/lib/bramah\"
bootstrap = true

[clients]
listen = \"0.0.0.0:7501\"

[peers]
listen = \"0.0.0.0:7502\"

[[member]]
id = 1
peers = \"10.0.0.1:7502\"
clients = \"10.0.0.1:7501\"

[[member]]
id = 2
peers = \"10.0.0.2:7502\"
clients = \"10.0.0.2:7501\"

[[member]]
id = 3
peers = \"10.0.0.3:7502\"
clients = \"10.0.0.3:7501\"
```

As a flag or a variable, `members` is `1=10.0.0.1:7502/10.0.0.1:7501,2=…`: each replica's ID, peer address and
client address.
";

/// The whole page.
pub fn page() -> String {
    let mut page = OPENING.to_owned();
    for (topic, settings) in by_topic() {
        let _ = writeln!(
            page,
            "## {topic}\n\n| key | value | default | equal | meaning |\n|---|---|---|---|---|"
        );
        for setting @ Setting { key, kind, help, .. } in settings {
            let _ = writeln!(
                page,
                "| `{key}` | {} | {} | {} | {help} |",
                kind.name(),
                default_of(setting),
                agreement_of(setting)
            );
        }
        page.push('\n');
    }
    page.push_str(CLOSING);
    page
}

fn agreement_of(setting: &Setting) -> &'static str {
    match setting.agreement {
        Agreement::Own => "",
        Agreement::Value => "the value",
        Agreement::Presence => "whether it is set",
        Agreement::Keys => "the keys",
        Agreement::Bucket => "whether it is set, and the bucket",
    }
}

fn default_of(setting: &Setting) -> String {
    match setting.default {
        Default::Value(text) => format!("`{text}`"),
        Default::Required => "required".into(),
        Default::Derived(words) => words.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{Settings, file, source};

    #[test]
    fn the_committed_page_is_the_generated_one() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/settings.md");
        let committed = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            committed == page(),
            "docs/settings.md is out of date: run `cargo run -- settings > docs/settings.md`"
        );
    }

    #[test]
    fn the_file_on_the_page_is_a_good_one() {
        let page = page();
        let text =
            page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).expect("a TOML block");
        let mut values = source::Values::default();
        values.override_with(file::parse(text, "page").expect("TOML")).expect("values of their kinds");
        let settings = Settings::from_values(values).expect("valid settings");
        assert_eq!(settings.members.len(), 3);
        assert_eq!(settings.members[0].clients, "10.0.0.1:7501");
    }
}
