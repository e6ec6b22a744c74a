//! The folder or the bucket for scheduled backups.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use tokio::runtime::Builder;

use super::blocking;
use super::finding::Finding;
use crate::command::helpers::scheduled_backups::schedule;
use crate::settings::Settings;
use crate::settings::backups::{BackupPlace, BackupSettings};

const CHECK: &str = "backups";

/// `None` if no backups are scheduled.
pub(super) async fn finding(settings: &Settings) -> Option<Finding> {
    let backups = settings.backups.clone()?;
    let place = backups.to.clone();
    let to_create = settings.backup_folder_to_create().map(Path::to_owned);
    let is_missing =
        blocking::run(move || to_create.is_some_and(|folder| !folder.exists())).await == Some(true);
    if !is_missing && let Err(failed) = reach(backups).await {
        return Some(failed);
    }
    Some(match place {
        BackupPlace::S3 { bucket, .. } => {
            Finding::pass(CHECK, format!("the credentials can list the bucket {bucket}"))
        }
        BackupPlace::Folder(folder) => {
            let name = folder.display().to_string();
            let data = settings.data.clone();
            match blocking::run(move || device(&folder) == device(&data)).await {
                Some(true) => Finding::warn(
                    CHECK,
                    format!("{name} is on the same file system as the data"),
                    "choose a folder on another disk, or copy the backups to another machine",
                ),
                _ if is_missing => Finding::pass(CHECK, format!("the replica will create {name}")),
                _ => Finding::pass(CHECK, format!("{name} is writable")),
            }
        }
    })
}

async fn reach(backups: BackupSettings) -> Result<(), Finding> {
    let advice = match backups.to {
        BackupPlace::Folder(_) => "check `backup.to`, and that its disk is mounted",
        BackupPlace::S3 { .. } => "check `backup.to`, `backup.endpoint`, `backup.region` and the credentials",
    };
    let schedule = schedule(backups, |name| std::env::var_os(name)).map_err(|failure| {
        // The keys may be in a file that only systemd reads.
        Finding::warn(CHECK, failure.message, "run this check with the replica's environment variables")
    })?;
    let checking = async move { schedule.target.check().await };
    let found =
        match blocking::run(move || Builder::new_current_thread().enable_all().build()?.block_on(checking))
            .await
        {
            Some(Ok(())) => return Ok(()),
            Some(Err(error)) => error.to_string(),
            None => format!("`backup.to` did not answer within {:?}", blocking::LIMIT),
        };
    Err(Finding::fail(CHECK, found, advice))
}

/// The file system that contains the path, or will contain it. Blocks.
fn device(path: &Path) -> Option<u64> {
    let path = std::path::absolute(path).ok()?;
    path.ancestors().find_map(|above| above.metadata().ok()).map(|found| found.dev())
}
