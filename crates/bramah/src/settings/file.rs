//! The settings file: TOML with the keys of the table, and no others.

use std::path::Path;

use toml::de::{DeArray, DeTable, DeValue};

use super::given::{Given, SettingError, Source};
use super::places;
use super::table::{self, Kind, SETTINGS};
use crate::input;

/// A longer file contains something else.
const MAX_BYTES: u64 = 1 << 20;

/// Reads the file at `path`.
pub fn read(path: &Path) -> Result<Vec<Given>, SettingError> {
    let cannot =
        |why: &str| SettingError::new(format!("cannot read the settings file {}: {why}", path.display()));
    let read = std::fs::File::open(path).and_then(|file| input::read_at_most(file, MAX_BYTES));
    let bytes = read.map_err(|error| cannot(&error.to_string()))?;
    let bytes = bytes.ok_or_else(|| cannot("it is larger than 1 MiB; is it the right file?"))?;
    let text = input::text(&bytes).map_err(|why| cannot(&why))?;
    let mut found = parse(&text, &path.display().to_string())?;
    let file = std::path::absolute(path).map_err(|error| cannot(&error.to_string()))?;
    let folder = file.parent().unwrap_or(&file);
    for given in found.iter_mut().filter(|given| given.setting.kind == Kind::Path) {
        if let Some(resolved) = places::resolve(&given.value, folder, |name| std::env::var_os(name)) {
            given.value = resolved
                .to_str()
                .ok_or_else(|| cannot("the name of its folder is not UTF-8 text"))?
                .to_owned();
        }
    }
    Ok(found)
}

/// Parses a settings file; `name` is for errors.
pub fn parse(text: &str, name: &str) -> Result<Vec<Given>, SettingError> {
    let document = DeTable::parse(text).map_err(|error| {
        let line = error.span().map_or(1, |span| line_of(text, span.start));
        let cause = text.lines().nth(line - 1).and_then(cause).unwrap_or_else(|| error.message().to_owned());
        SettingError::new(format!("{name}:{line}: not TOML: {cause}"))
    })?;
    let mut reader = Reader { text, name, found: Vec::new() };
    reader.table("", document.get_ref())?;
    Ok(reader.found)
}

/// Explains frequent mistakes that make a line invalid TOML better than the parser does.
fn cause(line: &str) -> Option<String> {
    let line = line.trim();
    if line.starts_with("[member") {
        return Some("each member begins with [[member]], in double brackets".into());
    }
    if let Some(group) =
        line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).filter(|it| is_group(it))
    {
        return Some(format!(
            "the file already has settings of {line}; add to those, as `{group}.NAME = …` if they have no table"
        ));
    }
    input::not_toml(line)
}

struct Reader<'a> {
    text: &'a str,
    name: &'a str,
    found: Vec<Given>,
}

impl Reader<'_> {
    fn table(&mut self, prefix: &str, table: &DeTable<'_>) -> Result<(), SettingError> {
        for (key, value) in table {
            let path = if prefix.is_empty() {
                key.get_ref().to_string()
            } else {
                format!("{prefix}.{}", key.get_ref())
            };
            let line = line_of(self.text, key.span().start);
            self.entry(&path, line, value.get_ref())?;
        }
        Ok(())
    }

    fn entry(&mut self, path: &str, line: usize, value: &DeValue<'_>) -> Result<(), SettingError> {
        let value_text = match (value, table::find(path)) {
            // A missing or additional level of tables, and the name `members` as in the flag, have a clear
            // meaning.
            (DeValue::Table(_), _) if is_members(path) => {
                let member = self.member(line, value)?;
                return self.keep("members", line, member);
            }
            (DeValue::Array(items), _) if path == "member" || is_members(path) && has_tables(items) => {
                let members: Result<Vec<String>, SettingError> = items
                    .iter()
                    .map(|item| self.member(line_of(self.text, item.span().start), item.get_ref()))
                    .collect();
                return self.keep("members", line, members?.join(","));
            }
            (DeValue::Table(inner), None) if is_group(path) => return self.table(path, inner),
            (DeValue::Table(_), None) => return Err(self.unknown_table(path, line)),
            (_, None) => return Err(self.unknown(path, line)),
            (value, Some(setting)) => text_of(setting.kind, value).ok_or_else(|| {
                let name = setting.kind.name();
                self.error(
                    line,
                    format!("`{path}`: expected {name}, but found {}", article(value.type_str())),
                )
            })?,
        };
        if let (Some(setting), DeValue::Integer(_) | DeValue::Float(_)) = (table::find(path), value)
            && setting.kind == Kind::Text
        {
            return Err(self.error(line, format!("`{path}` is text: put it in quotes")));
        }
        self.keep(path, line, value_text)
    }

    fn member(&self, line: usize, value: &DeValue<'_>) -> Result<String, SettingError> {
        let table = value
            .as_table()
            .ok_or_else(|| self.error(line, "`member` is a list of tables: write [[member]]".into()))?;
        for key in table.keys() {
            let name = key.get_ref().as_ref();
            if !MEMBER_KEYS.contains(&name) {
                let advice = match nearest(name, MEMBER_KEYS) {
                    Some(key) => format!("did you mean `member.{key}`?"),
                    None => "a [[member]] has `id`, `peers` and `clients`, \
                             and other settings go above the first table"
                        .into(),
                };
                let line = line_of(self.text, key.span().start);
                return Err(self.error(line, format!("`member.{name}` is not a setting; {advice}")));
            }
        }
        let part = |key: &str| {
            table.get(key).and_then(|value| scalar(value.get_ref())).ok_or_else(|| {
                self.error(line, format!("this [[member]] has no `{key}`; it needs id = 1, peers = \"HOST:PORT\", clients = \"HOST:PORT\""))
            })
        };
        Ok(format!("{}={}/{}", part("id")?, part("peers")?, part("clients")?))
    }

    fn keep(&mut self, key: &str, line: usize, value: String) -> Result<(), SettingError> {
        let setting = table::find(key).expect("only keys of the table are kept");
        let source = Source::File { name: self.name.to_owned(), line };
        if let Some(earlier) = self.found.iter().find(|given| given.setting.key == key) {
            return Err(
                self.error(line, format!("`{key}` is already set by {}; keep one of them", earlier.source))
            );
        }
        self.found.push(Given { setting, value, source });
        Ok(())
    }

    fn unknown(&self, path: &str, line: usize) -> SettingError {
        if let Some((group, key)) =
            path.split_once('.').filter(|(group, key)| is_group(group) && table::find(key).is_some())
        {
            return self
                .error(line, format!("`{key}` does not belong to [{group}]; move it above the first table"));
        }
        let advice = match nearest(path, SETTINGS.iter().map(|setting| setting.key)) {
            Some(key) => format!("did you mean `{key}`?"),
            None => "`bramah settings` lists all settings".into(),
        };
        self.error(line, format!("`{path}` is not a setting; {advice}"))
    }

    fn unknown_table(&self, path: &str, line: usize) -> SettingError {
        let groups = SETTINGS.iter().filter_map(|setting| Some(setting.key.split_once('.')?.0));
        match nearest(path, groups) {
            Some(group) => {
                self.error(line, format!("`[{path}]` is not a table of settings; did you mean `[{group}]`?"))
            }
            None => self.unknown(path, line),
        }
    }

    fn error(&self, line: usize, message: String) -> SettingError {
        SettingError::new(format!("{}:{line}: {message}", self.name))
    }
}

const MEMBER_KEYS: [&str; 3] = ["id", "peers", "clients"];

fn is_members(path: &str) -> bool {
    matches!(path, "member" | "members")
}

fn has_tables(items: &DeArray<'_>) -> bool {
    items.iter().any(|item| item.get_ref().is_table())
}

/// Whether a key is in a table of this name.
fn is_group(path: &str) -> bool {
    SETTINGS.iter().any(|setting| setting.key.strip_prefix(path).is_some_and(|rest| rest.starts_with('.')))
}

/// A value in the form of the flag; `None` if it has another type.
fn text_of(kind: Kind, value: &DeValue<'_>) -> Option<String> {
    let takes_list = matches!(kind, Kind::Addresses | Kind::SocketAddresses | Kind::Members | Kind::List);
    match value {
        DeValue::Array(items) if takes_list => {
            let items: Option<Vec<String>> = items.iter().map(|item| scalar(item.get_ref())).collect();
            Some(items?.join(","))
        }
        DeValue::Datetime(time) if kind == Kind::Text => Some(time.to_string()),
        value => scalar(value),
    }
}

/// A single value in the form of the flag; `None` for lists, tables and dates.
fn scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(integer) => {
            i64::from_str_radix(integer.as_str(), integer.radix()).ok().map(|n| n.to_string())
        }
        DeValue::Float(float) => Some(float.as_str().to_owned()),
        DeValue::Boolean(switch) => Some(switch.to_string()),
        DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => None,
    }
}

fn article(kind: &str) -> String {
    let vowel = kind.starts_with(['a', 'e', 'i', 'o', 'u']);
    format!("{} {kind}", if vowel { "an" } else { "a" })
}

/// The known word that is most similar to `word`, if any is similar enough.
pub(super) fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // In the spelling of flags and variables, too.
    let word = word.to_lowercase().replace('-', "_");
    // This finds the key for a misspelt last part (`clients.lisen`) as well as for a missing table
    // (`listen`).
    let likeness = |key: &str| {
        let last = key.rsplit('.').next().unwrap_or(key);
        strsim::jaro_winkler(&word, key).max(strsim::jaro_winkler(&word, last))
    };
    let best = known.into_iter().map(|key| (likeness(key), key)).max_by(|a, b| a.0.total_cmp(&b.0));
    best.filter(|(likeness, _)| *likeness > 0.8).map(|(_, key)| key)
}

fn line_of(text: &str, offset: usize) -> usize {
    text[..offset.min(text.len())].matches('\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> Vec<(&'static str, String)> {
        let given = parse(text, "bramah.toml").unwrap_or_else(|error| panic!("{error}"));
        given.into_iter().map(|given| (given.setting.key, given.value)).collect()
    }

    fn error(text: &str) -> String {
        parse(text, "bramah.toml").expect_err("the file should be refused").to_string()
    }

    #[test]
    fn tables_dots_and_members_are_read() {
        let text = r#"
            cell = "west"
            replica = 2
            bootstrap = true
            log.segment_bytes = 1_048_576
            [clients]
            listen = "0.0.0.0:7501"
            [[member]]
            id = 1
            peers = "a:7502"
            clients = "a:7501"
            [[member]]
            id = 2
            peers = "b:7502"
            clients = "b:7501"
        "#;
        let mut read = values(text);
        read.sort();
        let expected = [
            ("bootstrap", "true"),
            ("cell", "west"),
            ("clients.listen", "0.0.0.0:7501"),
            ("log.segment_bytes", "1048576"),
            ("members", "1=a:7502/a:7501,2=b:7502/b:7501"),
            ("replica", "2"),
        ];
        assert_eq!(read, expected.map(|(key, value)| (key, value.to_owned())));
    }

    #[test]
    fn an_unknown_key_names_line_and_nearest_key() {
        assert_eq!(
            error("\nhartbeat = \"1s\""),
            "bramah.toml:2: `hartbeat` is not a setting; did you mean `heartbeat`?"
        );
        assert!(
            error("[clients]\nlisten_on = \"a:1\"")
                .contains("2: `clients.listen_on` is not a setting; did you mean `clients.listen`?")
        );
        assert!(
            error("[[member]]\nidd = 1").contains("`member.idd` is not a setting; did you mean `member.id`?")
        );
        assert!(error("zzzqqq = 1").contains("`bramah settings` lists all"));
    }

    #[test]
    fn members_are_found_under_each_name() {
        let member = "id = 1\npeers = \"a:2\"\nclients = \"a:1\"\n";
        for text in [
            format!("[[member]]\n{member}"),
            format!("[[members]]\n{member}"),
            format!("[member]\n{member}"),
            format!("[members]\n{member}"),
            "members = [\"1=a:2/a:1\"]".to_owned(),
            "member = [{ id = 1, peers = \"a:2\", clients = \"a:1\" }]".to_owned(),
        ] {
            assert_eq!(values(&text), [("members", "1=a:2/a:1".to_owned())], "{text}");
        }
        assert_eq!(values("join = [\"a:2\", \"b:2\"]"), [("join", "a:2,b:2".to_owned())]);
        assert!(error(&format!("[member]\n{member}[member]\n{member}")).contains("5: not TOML: each member"));
    }

    #[test]
    fn hints_name_what_is_meant() {
        for (text, hint) in [
            (
                "[client]\nlisten = \"a:1\"",
                "bramah.toml:1: `[client]` is not a table of settings; did you mean `[clients]`?",
            ),
            ("[peer]\nlisten = \"a:1\"", "did you mean `[peers]`?"),
            ("[[member]]\nreplica = 1", "a [[member]] has `id`, `peers` and `clients`"),
            ("[[members]]\nclient = \"a:1\"", "did you mean `member.clients`?"),
            ("log-level = \"info\"", "did you mean `log_level`?"),
            ("Cell = \"west\"", "did you mean `cell`?"),
            ("[wxyz]\na = 1", "`bramah settings` lists all"),
        ] {
            assert!(error(text).contains(hint), "{}", error(text));
        }
    }

    #[test]
    fn what_a_parser_can_t_say_is_said() {
        for (text, cause) in [
            (
                "replica = 1\ncell\u{a0}= \"west\"",
                ":2: not TOML: this line contains a non-breaking space (U+00A0)",
            ),
            ("cell =\u{a0}\"west\"", ":1: not TOML: this line contains a non-breaking space (U+00A0)"),
            ("cell = “west”", "a typographic quotation mark (U+201C); write \""),
            ("```toml\ncell = \"west\"\n```", ":1: not TOML: ``` is Markdown"),
        ] {
            assert!(error(text).contains(cause), "{}", error(text));
        }
    }

    #[test]
    fn wrong_shapes_are_refused() {
        assert!(error("heartbeat = [1]").contains("expected duration, but found an array"));
        assert!(error("cell = 7").contains("put it in quotes"));
        assert!(error("member = [1]").contains("write [[member]]"));
        assert!(error("[[member]]\nid = 1").contains("has no `peers`"));
        assert!(error("cell = ").contains("bramah.toml:1: not TOML"));
        assert!(
            error("members = \"1=a:2/a:1\"\n[[member]]\nid=1\npeers=\"a:2\"\nclients=\"a:1\"")
                .contains("already set")
        );
    }
}
