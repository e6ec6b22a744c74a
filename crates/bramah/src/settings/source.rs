//! Where the value of a setting comes from. Flags take precedence over variables, variables over the file,
//! and the file over the defaults.

use std::ffi::OsString;

pub use super::given::{Given, SettingError, Source};
use super::table::{self, Default, SETTINGS, Setting};
use super::{file, value};
use crate::input::{bare, path_in_settings};

/// All given values, one for each setting.
#[derive(Debug, std::default::Default)]
pub struct Values {
    given: Vec<Given>,
    /// Settings that are allowed, but probably mistakes.
    pub warnings: Vec<String>,
}

impl Values {
    /// Adds the values of a source that takes precedence over all sources added so far.
    pub fn override_with(&mut self, stronger: Vec<Given>) -> Result<(), SettingError> {
        let mut mistakes = Vec::new();
        for given in stronger {
            match value::plain(given.setting.kind, &given.value) {
                Ok(value) => {
                    self.given.retain(|weaker| weaker.setting.key != given.setting.key);
                    self.given.push(Given { value, ..given });
                }
                Err(error) => mistakes.push(describe(&given, &error)),
            }
        }
        SettingError::all(mistakes)
    }

    /// Adds the environment variables that belong to settings.
    pub fn override_with_environment(
        &mut self,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(), SettingError> {
        let mut found = Vec::new();
        for (name, value) in variables {
            match SETTINGS.iter().find(|setting| setting.variable() == name) {
                Some(setting) => found.push(Given { setting, value, source: Source::Environment }),
                None => self.warn_of_near_variable(&name),
            }
        }
        self.override_with(found)
    }

    // Warns only about similar names, because orchestrators set their own variables that begin with the name
    // of a service.
    fn warn_of_near_variable(&mut self, name: &str) {
        if !name.starts_with("BRAMAH_") || name == "BRAMAH_ADDRESSES" {
            return;
        }
        let known: Vec<String> = SETTINGS.iter().map(Setting::variable).collect();
        let near = known.iter().find(|variable| strsim::damerau_levenshtein(name, variable) <= 2);
        if let Some(variable) = near {
            self.warnings.push(format!("{name} is not a setting and is ignored; did you mean {variable}?"));
        }
    }

    /// The value of a setting, or its default; `None` if there is neither.
    pub fn get(&self, key: &str) -> Option<Given> {
        let setting =
            table::find(key).unwrap_or_else(|| panic!("the setting `{key}` is missing in the table"));
        let given = self.given.iter().find(|given| given.setting.key == key).cloned();
        given.or_else(|| match setting.default {
            Default::Value(text) => Some(Given { setting, value: text.to_owned(), source: Source::Default }),
            Default::Required | Default::Derived(_) => None,
        })
    }

    /// The value of a required setting.
    pub fn require(&self, key: &str) -> Result<Given, SettingError> {
        self.get(key).ok_or_else(|| {
            let setting = table::find(key).expect("`get` found the setting");
            SettingError::new(format!(
                "`{key}` is missing: set --{}, {} or `{key}` in the settings file. {}",
                setting.flag(),
                setting.variable(),
                setting.help,
            ))
        })
    }

    /// Returns an error that names all missing settings among these.
    pub fn require_all(&self, keys: &[&str]) -> Result<(), SettingError> {
        SettingError::all(keys.iter().filter_map(|key| self.require(key).err()).collect())
    }

    /// Parses the value of a required setting.
    pub fn parse<T>(&self, key: &str, parser: fn(&str) -> Result<T, String>) -> Result<T, SettingError> {
        let given = self.require(key)?;
        parser(&given.value).map_err(|error| describe(&given, &error))
    }
}

/// An error about a value: the setting, its source, and what is wrong.
pub fn describe(given: &Given, error: &str) -> SettingError {
    SettingError::new(format!("`{}` (from {}): {error}", given.setting.key, given.source))
}

/// The variables that can be settings. One that is empty or contains only quotes counts as not set. Other
/// variables may contain arbitrary bytes.
pub fn environment(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Vec<(String, String)>, SettingError> {
    let ours = variables.into_iter().filter_map(|(name, value)| {
        let name = name.into_string().ok().filter(|name| name.starts_with("BRAMAH_"))?;
        let value = value.into_string();
        let is_empty = value.as_ref().is_ok_and(|value| bare(value).is_empty());
        (!is_empty).then_some((name, value))
    });
    ours.map(|(name, value)| match value {
        Ok(value) => Ok((name, value)),
        Err(value) => Err(SettingError::new(format!("{name} is not UTF-8 text: {value:?}"))),
    })
    .collect()
}

/// The variable that names the settings file, unless a flag does.
const FILE_VARIABLE: &str = "BRAMAH_CONFIG";

/// Combines the settings file, the environment and the flags.
pub fn collect(
    file: Option<&std::path::Path>,
    environment: impl IntoIterator<Item = (String, String)>,
    flags: Vec<Given>,
) -> Result<Values, SettingError> {
    let mut values = Values::default();
    let environment: Vec<(String, String)> = environment.into_iter().collect();
    let variable = environment.iter().find(|(name, _)| name == FILE_VARIABLE && file.is_none());
    let named = variable.map(|(name, path)| {
        path_in_settings(path).map_err(|why| SettingError::new(format!("{name}: {why}")))
    });
    let named = named.transpose()?;
    if let Some(path) = file.or(named.as_deref()) {
        values.override_with(file::read(path)?)?;
    }
    values.override_with_environment(environment)?;
    values.override_with(flags)?;
    Ok(values)
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    fn given(key: &str, value: &str, source: Source) -> Given {
        Given { setting: table::find(key).expect("a row"), value: value.into(), source }
    }

    #[test]
    fn a_flag_beats_the_environment_beats_the_file_beats_the_default() {
        let mut values = Values::default();
        let get = |values: &Values| values.get("heartbeat").expect("it has a default").value;
        assert_eq!(values.get("heartbeat").expect("a default").source, Source::Default);

        let file = Source::File { name: "f".into(), line: 1 };
        values.override_with(vec![given("heartbeat", "1s", file)]).expect("a good value");
        assert_eq!(get(&values), "1s");
        let environment = vec![("BRAMAH_HEARTBEAT".to_owned(), "2s".to_owned())];
        values.override_with_environment(environment).expect("a good value");
        assert_eq!(get(&values), "2s");
        values.override_with(vec![given("heartbeat", "3s", Source::Flag)]).expect("a good value");
        assert_eq!(get(&values), "3s");
    }

    #[test]
    fn only_variables_of_ours_must_be_text() {
        let latin = || OsString::from_vec(b"Andr\xe9".to_vec());
        let foreign =
            [("USERNAME".into(), latin()), (latin(), "1".into()), ("BRAMAH_CELL".into(), "a".into())];
        assert_eq!(environment(foreign), Ok(vec![("BRAMAH_CELL".to_owned(), "a".to_owned())]));
        let error = environment([("BRAMAH_DATA".into(), latin())]).expect_err("it is a setting").to_string();
        assert!(error.starts_with("BRAMAH_DATA is not UTF-8 text"), "{error}");
    }

    /// Files of variables leave the quotes of their values in place, docker's for one.
    #[test]
    fn values_are_taken_without_their_quotes() {
        let variables =
            [("BRAMAH_CELL", "\"west\""), ("BRAMAH_JOIN", "\"\""), ("BRAMAH_DATA", "'/no such/b'\r")];
        let variables = variables.map(|(name, value)| (OsString::from(name), OsString::from(value)));
        let mut values = Values::default();
        values.override_with_environment(environment(variables).expect("text")).expect("good values");
        let get = |key| values.get(key).map(|given| given.value);
        assert_eq!((get("cell"), get("join")), (Some("west".into()), None));
        assert_eq!(get("data"), Some("/no such/b".into()));
    }

    #[test]
    fn all_mistakes_are_told_at_once() {
        let mut values = Values::default();
        let wrong = vec![given("heartbeat", "1", Source::Flag), given("log_level", "verbose", Source::Flag)];
        let error = values.override_with(wrong).expect_err("both are wrong").to_string();
        let lines: Vec<&str> = error.lines().collect();
        assert!(
            lines.len() == 2 && lines[0].contains("`heartbeat`") && lines[1].contains("`log_level`"),
            "{error}"
        );
        let error =
            values.require_all(&["cell", "heartbeat", "data"]).expect_err("two are missing").to_string();
        assert_eq!(error.lines().count(), 2, "{error}");
    }

    #[test]
    fn errors_name_the_source() {
        let mut values = Values::default();
        let environment = vec![("BRAMAH_HEARTBEAT".to_owned(), "2".to_owned())];
        let error = values.override_with_environment(environment).expect_err("no unit").to_string();
        assert!(error.starts_with("`heartbeat` (from the environment): \"2\" is not a duration"), "{error}");
        let error = values.require("cell").expect_err("it has no default").to_string();
        assert!(error.contains("--cell, BRAMAH_CELL or `cell`"), "{error}");
    }

    #[test]
    fn a_misspelt_variable_is_warned_of_and_foreign_ones_are_not() {
        let mut values = Values::default();
        let environment = ["BRAMAH_HARTBEAT", "BRAMAH_SERVICE_HOST", "BRAMAH_ADDRESSES", "HOME"];
        let environment = environment.map(|name| (name.to_owned(), "1s".to_owned()));
        values.override_with_environment(environment).expect("nothing of it is a setting");
        assert_eq!(values.warnings.len(), 1);
        assert!(values.warnings[0].contains("did you mean BRAMAH_HEARTBEAT?"), "{:?}", values.warnings);
    }
}
