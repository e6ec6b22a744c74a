//! The placeholders with which a settings file names its own folder, so that the folder works wherever it is copied.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Where the systemd unit has its settings. A command that is typed there must find the same data as the unit.
const UNIT_FOLDER: &str = "/etc/bramah";

/// Replaces a placeholder at the beginning of a path. `folder` contains the settings file.
pub(super) fn resolve(
    path: &str,
    folder: &Path,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Option<PathBuf> {
    let of_unit = |name: &str, usual: &str| {
        // systemd lists several folders like those of PATH.
        let given = variable(name).and_then(|list| std::env::split_paths(&list).find(|it| it.is_absolute()));
        given.unwrap_or_else(
            || if folder == Path::new(UNIT_FOLDER) { usual.into() } else { folder.to_owned() },
        )
    };
    let (placeholder, rest) = path.split_once('/').unwrap_or((path, ""));
    let base = match placeholder {
        "$FOLDER" => folder.to_owned(),
        "$STATE" => of_unit("STATE_DIRECTORY", "/var/lib/bramah"),
        "$LOGS" => of_unit("LOGS_DIRECTORY", "/var/log/bramah"),
        _ => return None,
    };
    Some(base.join(rest.trim_start_matches('/')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_is_beside_the_settings_except_under_the_unit() {
        for (path, folder, of_systemd, expected) in [
            ("$STATE/data", "/srv/a", None, Some("/srv/a/data")),
            ("$STATE/data", "/etc/bramah", None, Some("/var/lib/bramah/data")),
            ("$LOGS/audit.log", "/etc/bramah/.", None, Some("/var/log/bramah/audit.log")),
            ("$STATE/data", "/etc/other", Some("/var/lib/other:/var/lib/more"), Some("/var/lib/other/data")),
            ("$FOLDER/ca.pem", "/etc/bramah", Some("/var/lib/bramah"), Some("/etc/bramah/ca.pem")),
            ("data", "/srv/a", None, None),
        ] {
            assert_eq!(
                resolve(path, Path::new(folder), |_| of_systemd.map(Into::into)),
                expected.map(PathBuf::from)
            );
        }
    }
}
