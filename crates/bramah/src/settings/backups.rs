//! The settings of scheduled backups.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::source::{SettingError, Values};
use super::value;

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
        /// What the names of the objects begin with; may be empty.
        prefix: String,
        /// The URL of a store other than that of Amazon.
        endpoint: Option<String>,
        /// The region.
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
        let endpoint = values.get("backup.endpoint").map(|given| given.value);
        let every = values.parse("backup.every", value::duration)?;
        let keep = values.parse("backup.keep", value::number)?;
        if every < SHORTEST_INTERVAL {
            return Err(SettingError::new(format!("`backup.every` is {every:?}; it must be at least 1m")));
        }
        let to = match to.value.strip_prefix("s3://") {
            Some(place) => {
                let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
                if bucket.is_empty() {
                    return Err(SettingError::new(
                        "`backup.to` names no bucket; write s3://BUCKET or s3://BUCKET/PREFIX",
                    ));
                }
                check_endpoint(endpoint.as_deref())?;
                let region = values.require("backup.region")?.value;
                BackupPlace::S3 { bucket: bucket.to_owned(), prefix: prefix.to_owned(), endpoint, region }
            }
            None => BackupPlace::Folder(folder(&to.value, data)?),
        };
        Ok(Some(Self { to, every, keep }))
    }
}

fn check_endpoint(endpoint: Option<&str>) -> Result<(), SettingError> {
    let is_url = |text: &str| text.starts_with("https://") || text.starts_with("http://");
    match endpoint {
        Some(text) if !is_url(text) => Err(SettingError::new(format!(
            "`backup.endpoint`: {text:?} is not a URL; write https://HOST or https://HOST:PORT"
        ))),
        _ => Ok(()),
    }
}

fn folder(text: &str, data: &Path) -> Result<PathBuf, SettingError> {
    if text.contains("://") {
        return Err(SettingError::new(format!(
            "`backup.to`: {text:?} is neither a folder nor a bucket; write a path or s3://BUCKET/PREFIX"
        )));
    }
    let folder = PathBuf::from(text);
    if folder.starts_with(data) {
        return Err(SettingError::new(
            "`backup.to` is inside `data`, so the backups would be lost together with the data: choose a folder on another disk",
        ));
    }
    Ok(folder)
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
        assert_eq!((&*bucket, &*prefix, &*region), ("cells", "west/1", "us-east-1"));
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
