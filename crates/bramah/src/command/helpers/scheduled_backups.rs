//! Turns settings and variables into the place for backups, and into their schedule.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use bramah_server::{BackupSchedule, BackupTarget, S3Bucket};

use crate::input;
use crate::output::Failure;
use crate::settings::backups::{BackupPlace, BackupSettings};

/// The schedule.
pub fn schedule(
    settings: BackupSettings,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<BackupSchedule, Failure> {
    let BackupSettings { to, every, keep } = settings;
    Ok(BackupSchedule::new(
        target(to, Duration::ZERO, variable)?,
        every,
        usize::try_from(keep).unwrap_or(usize::MAX),
    ))
}

/// The keys of an object store come from the same variables as for other programs.
pub(crate) fn target(
    place: BackupPlace,
    patience: Duration,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<BackupTarget, Failure> {
    let shown = place.to_string();
    let (bucket, prefix, endpoint, region) = match place {
        BackupPlace::Folder(folder) => return Ok(BackupTarget::folder(folder)),
        BackupPlace::S3 { bucket, prefix, endpoint, region } => (bucket, prefix, endpoint, region),
    };
    let text = |name: &str| variable(name).map(|value| input::bare(&value.to_string_lossy()).to_owned());
    let given = |name: &str| text(name).filter(|value| !value.is_empty());
    let required = |name: &str| {
        given(name).ok_or_else(|| {
            Failure::usage(format!("{shown} is a bucket, but the variable {name} is not set"))
                .with_next("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE")
        })
    };
    let mut settings = match given("AWS_SHARED_CREDENTIALS_FILE")
        .filter(|_| given("AWS_ACCESS_KEY_ID").is_none())
    {
        Some(file) => {
            let mut settings = S3Bucket::new(&bucket, "", "");
            let profile = given("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
            settings.credentials_file = Some((file.into(), profile));
            settings
        }
        None => S3Bucket::new(&bucket, &required("AWS_ACCESS_KEY_ID")?, &required("AWS_SECRET_ACCESS_KEY")?),
    };
    settings.prefix = prefix;
    (settings.endpoint, settings.region) = location(endpoint, region, given);
    settings.patience = patience;
    settings.session_token = given("AWS_SESSION_TOKEN");
    settings.authorities = given("AWS_CA_BUNDLE").map(PathBuf::from);
    BackupTarget::s3(&settings).map_err(|error| Failure::usage(format!("{shown}: {error}")))
}

/// The endpoint and the region. Bramah's own settings come before the variables of Amazon's tools.
fn location(
    endpoint: Option<String>,
    region: String,
    given: impl Fn(&str) -> Option<String>,
) -> (Option<String>, String) {
    let first = |own: Option<String>, names: [&str; 2]| {
        own.filter(|it| !it.is_empty()).or_else(|| names.into_iter().find_map(&given))
    };
    let region =
        first(Some(region), ["AWS_REGION", "AWS_DEFAULT_REGION"]).unwrap_or_else(|| "us-east-1".to_owned());
    (first(endpoint, ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]), region)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_variables_of_amazon_s_tools_count_unless_a_setting_is_given() {
        let given = |name: &str| ["AWS_REGION", "AWS_ENDPOINT_URL"].contains(&name).then(|| name.to_owned());
        assert_eq!(location(None, String::new(), |_| None), (None, "us-east-1".into()));
        assert_eq!(
            location(None, String::new(), given),
            (Some("AWS_ENDPOINT_URL".into()), "AWS_REGION".into())
        );
        assert_eq!(location(Some("e".into()), "r".into(), given), (Some("e".into()), "r".into()));
    }

    #[test]
    fn a_bucket_needs_keys() {
        let settings = |to| BackupSettings { to, every: Duration::from_secs(60), keep: 1 };
        let bucket = || BackupPlace::S3 {
            bucket: "cells".to_owned(),
            prefix: String::new(),
            endpoint: Some("http://127.0.0.1:9".to_owned()),
            region: "us-east-1".to_owned(),
        };
        let refused = schedule(settings(bucket()), |_| None).expect_err("there are no keys");
        assert!(refused.message.contains("AWS_ACCESS_KEY_ID"), "{}", refused.message);
        schedule(settings(bucket()), |_| Some("key".into())).expect("there are");
        schedule(settings(BackupPlace::Folder("/backups".into())), |_| None).expect("it needs none");
    }
}
