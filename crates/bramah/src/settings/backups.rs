//! The settings of scheduled backups, and of a restore.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bramah_server::backup::Until;

use super::source::{SettingError, Values};
use super::value;
use crate::input;

/// More frequent backups would mostly copy the same data again.
const SHORTEST_INTERVAL: Duration = Duration::from_secs(60);

/// Where scheduled backups go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupPlace {
    /// A folder.
    Folder(PathBuf),
    /// An object store that supports the S3 protocol.
    S3 {
        /// The name of the bucket.
        bucket: String,
        /// The object name prefix; may be empty.
        prefix: String,
        /// The URL of an S3-compatible store; `None` for Amazon S3.
        endpoint: Option<String>,
        /// The region; empty if none is set.
        region: String,
    },
}

/// The settings of scheduled backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSettings {
    /// Where they go.
    pub to: BackupPlace,
    /// Time from one backup to the next.
    pub every: Duration,
    /// How many to keep.
    pub keep: u64,
}

impl BackupSettings {
    /// Parses and checks the values. `None`: no backups are scheduled.
    pub(super) fn from_values(values: &Values, data: &Path) -> Result<Option<Self>, SettingError> {
        let Some(to) = values.get("backup.to") else { return Ok(None) };
        let every = values.parse("backup.every", value::duration)?;
        let keep = values.parse("backup.keep", value::number)?;
        if every < SHORTEST_INTERVAL {
            return Err(SettingError::new(format!("`backup.every` is {every:?}; it must be at least 1m")));
        }
        let to = BackupPlace::of_setting(&to.value, "backup", values)
            .map_err(|why| SettingError::new(format!("`backup.to`: {why}")))?;
        if matches!(&to, BackupPlace::Folder(folder) if folder.starts_with(data)) {
            return Err(SettingError::new(
                "`backup.to` is inside `data`, so the backups would be lost together with the data: choose a folder on another disk",
            ));
        }
        Ok(Some(Self { to, every, keep }))
    }
}

/// The settings for restoring a cell from backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreSettings {
    /// A backup, or where the backups are.
    pub from: BackupPlace,
    /// The moment.
    pub until: Until,
    /// Whether that was given as a time ago, and so moves with each start.
    pub is_until_relative: bool,
    /// The history, if it is chosen.
    pub history: Option<u64>,
    /// How long the new cell grants no locks, if it is chosen.
    pub lock_delay: Option<Duration>,
    /// The keys for `from`, if they are not those for the backups.
    pub credentials_file: Option<PathBuf>,
}

impl RestoreSettings {
    /// Parses and checks the values. `None`: nothing is restored.
    pub(super) fn from_values(values: &Values) -> Result<Option<Self>, SettingError> {
        let until =
            values.get("restore.until").map(|_| values.parse("restore.until", input::moment)).transpose()?;
        let history = values
            .get("restore.history")
            .map(|_| values.parse("restore.history", input::history))
            .transpose()?;
        let lock_delay = values
            .get("restore.lock_delay")
            .map(|_| values.parse("restore.lock_delay", input::duration))
            .transpose()?;
        let Some(from) = values.get("restore.from") else {
            return match until.is_some() || history.is_some() {
                true => Err(SettingError::new("`restore.until` and `restore.history` need `restore.from`")),
                false => Ok(None),
            };
        };
        if values.get("join").is_some() {
            return Err(SettingError::new(
                "`restore.from` and `join` are both set: a restore needs `members`, and no `join`",
            ));
        }
        let from = BackupPlace::of_setting(&from.value, "restore", values)
            .map_err(|why| SettingError::new(format!("`restore.from`: {why}")))?;
        let credentials_file = values.get("restore.credentials_file").map(|given| given.value.into());
        let is_until_relative =
            values.get("restore.until").is_some_and(|given| input::is_relative(&given.value));
        Ok(Some(Self {
            from,
            until: until.unwrap_or_default(),
            is_until_relative,
            history,
            lock_delay,
            credentials_file,
        }))
    }
}

impl BackupPlace {
    /// Parses a path or `s3://BUCKET/PREFIX`. The endpoint and the region matter only for the latter.
    pub fn parse(path: &Path, endpoint: Option<&str>, region: &str) -> Result<Self, String> {
        let Some((scheme, place)) = path.to_str().and_then(|text| text.split_once("://")) else {
            return Ok(Self::Folder(path.to_owned()));
        };
        if !scheme.eq_ignore_ascii_case("s3") {
            return Err(format!(
                "{path:?} is neither a folder nor a bucket; write a path or s3://BUCKET/PREFIX"
            ));
        }
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        if bucket.is_empty() {
            return Err(format!("{path:?} names no bucket; write s3://BUCKET or s3://BUCKET/PREFIX"));
        }
        if let Some(text) =
            endpoint.filter(|text| !text.starts_with("https://") && !text.starts_with("http://"))
        {
            return Err(format!(
                "`backup.endpoint`, {text:?}, is not a URL; write https://HOST or https://HOST:PORT"
            ));
        }
        let endpoint = endpoint.map(str::to_owned);
        Ok(Self::S3 {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
            endpoint,
            region: region.to_owned(),
        })
    }

    /// A `section` without an endpoint or a region of its own has those of the backups.
    fn of_setting(text: &str, section: &str, values: &Values) -> Result<Self, String> {
        let value = |key| {
            [section, "backup"]
                .iter()
                .find_map(|it| values.get(&format!("{it}.{key}")))
                .map(|given| given.value)
        };
        Self::parse(Path::new(text), value("endpoint").as_deref(), &value("region").unwrap_or_default())
    }
}

impl fmt::Display for BackupPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => path.display().fmt(f),
            Self::S3 { bucket, prefix, .. } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{file, source};

    fn parsed(text: &str) -> Result<Option<BackupSettings>, String> {
        let mut values = source::Values::default();
        let given = file::parse(text, "test").map_err(|error| error.to_string())?;
        values.override_with(given).map_err(|error| error.to_string())?;
        BackupSettings::from_values(&values, Path::new("/var/lib/bramah")).map_err(|error| error.to_string())
    }

    #[test]
    fn a_place_is_a_folder_or_a_bucket() {
        assert_eq!(parsed("replica = 1"), Ok(None));
        let folder = parsed("[backup]\nto = \"/backups\"\nkeep = 3").expect("good").expect("it is set");
        let day = Duration::from_secs(24 * 3600);
        let to = BackupPlace::Folder("/backups".into());
        assert_eq!(folder, BackupSettings { to, every: day, keep: 3 });
        let text = "[backup]\nto = \"s3://cells/west/1\"\nendpoint = \"https://store:9000\"\nevery = \"6h\"";
        let BackupPlace::S3 { bucket, prefix, endpoint, region } =
            parsed(text).expect("good").expect("it is set").to
        else {
            panic!("it is a bucket")
        };
        assert_eq!((&*bucket, &*prefix, &*region), ("cells", "west/1", ""));
        assert_eq!(endpoint.as_deref(), Some("https://store:9000"));
    }

    #[test]
    fn mistakes_are_named() {
        for (text, why) in [
            ("to = \"/var/lib/bramah/backups\"", "inside `data`"),
            ("to = \"s3:///west\"", "names no bucket"),
            ("to = \"ftp://host/west\"", "neither a folder nor a bucket"),
            ("to = \"s3://cells\"\nendpoint = \"store:9000\"", "is not a URL"),
            ("to = \"/backups\"\nevery = \"5s\"", "at least 1m"),
        ] {
            let error = parsed(&format!("[backup]\n{text}")).expect_err(text);
            assert!(error.contains(why), "{error}");
        }
    }
}
