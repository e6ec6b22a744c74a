//! Paths of files and folders.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use super::bare;

/// Parses the path of a file or folder from an argument, in which the shell may have left `~` or quotes.
pub fn path(text: &OsStr) -> Result<PathBuf, String> {
    resolve(text, std::env::var_os("HOME").as_deref())
}

/// Parses a path from a settings file or a variable, where no shell replaces `$HOME` either.
pub fn path_in_settings(text: &str) -> Result<PathBuf, String> {
    let path = path(text.as_ref())?;
    match path.to_str().and_then(unfilled) {
        Some(variable) => Err(format!("{variable} is not expanded here; write the path in full")),
        None => Ok(path),
    }
}

fn resolve(typed: &OsStr, home: Option<&OsStr>) -> Result<PathBuf, String> {
    // Bytes that are not text were not typed by hand.
    let Some(text) = typed.to_str() else { return Ok(typed.into()) };
    let plain = bare(text);
    if plain.is_empty() {
        return Err("it is empty; give a file or folder".into());
    }
    // A file may really have this name, for example because an earlier version of the program created it.
    // Ordinary paths are not looked up, because their disk may hang.
    if (plain != text || plain.starts_with('~')) && is_there(text) {
        return Ok(text.into());
    }
    let Some(below) = plain.strip_prefix('~') else { return Ok(plain.into()) };
    if !below.is_empty() && !below.starts_with('/') {
        return Err(format!(
            "{plain:?} is only understood by shells; write the path in full, or ./{plain} for a file of that name"
        ));
    }
    let home = home.filter(|home| !home.is_empty());
    let home =
        home.ok_or_else(|| format!("HOME is not set, so {plain:?} cannot be found; write the path in full"))?;
    Ok(Path::new(home).join(below.trim_start_matches('/')))
}

fn is_there(path: &str) -> bool {
    Path::new(path).symlink_metadata().is_ok()
}

/// A variable that a shell would have replaced, unless a file has this name.
fn unfilled(path: &str) -> Option<&str> {
    let begins_name = |c: char| c.is_ascii_alphabetic() || matches!(c, '_' | '{');
    let (at, _) = path.match_indices('$').find(|(at, _)| path[at + 1..].starts_with(begins_name))?;
    let end = path[at..].find('/').map_or(path.len(), |length| at + length);
    (!is_there(&path[..end])).then(|| &path[at..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_home(text: &str) -> Result<String, String> {
        let found = resolve(text.as_ref(), Some("/users/ann".as_ref()))?;
        Ok(found.to_str().expect("text").to_owned())
    }

    #[test]
    fn quotes_and_the_own_folder_are_understood() {
        for (text, expected) in [
            ("~/bramah", "/users/ann/bramah"),
            ("~", "/users/ann/"),
            ("\"~/a b\"", "/users/ann/a b"),
            ("\"/var/lib/b\"", "/var/lib/b"),
            (" /var/lib/b\r", "/var/lib/b"),
            ("./data", "./data"),
            ("data~", "data~"),
        ] {
            assert_eq!(at_home(text).as_deref(), Ok(expected), "{text:?}");
        }
        assert!(at_home("~bob/x").is_err_and(|error| error.contains("./~bob/x")));
        assert!(at_home("\"\"").is_err_and(|error| error.contains("it is empty")));
        assert!(resolve("~/x".as_ref(), None).is_err_and(|error| error.contains("HOME is not set")));
    }

    /// Whoever has a folder with quotes in its name finds it again.
    #[test]
    fn what_is_there_is_meant() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let odd = folder.path().join("a ");
        assert_eq!(
            at_home(odd.to_str().expect("text")).as_deref(),
            Ok(odd.to_str().expect("text").trim_end())
        );
        std::fs::create_dir(&odd).expect("a new folder");
        assert_eq!(at_home(odd.to_str().expect("text")).as_deref(), Ok(odd.to_str().expect("text")));
    }

    #[test]
    fn variables_are_not_filled_in() {
        for text in ["$HOME/bramah", "${DATA}/b", "/no such/$NAME/b"] {
            assert!(path_in_settings(text).is_err_and(|error| error.contains("is not expanded")), "{text}");
        }
        assert_eq!(path_in_settings("/srv/share$/b"), Ok("/srv/share$/b".into()));
        let folder = tempfile::tempdir().expect("a temporary folder");
        let odd = folder.path().join("$x");
        std::fs::create_dir(&odd).expect("a new folder");
        assert_eq!(path_in_settings(odd.join("new").to_str().expect("text")), Ok(odd.join("new")));
    }
}
