//! Backups that clients fetch, and scheduled ones.

use std::path::Path;
use std::time::Duration;

use bramah_client::{AclNames, Client, Error};
use bramah_server::backup::{Backup, Until};
use bramah_server::{BackupSchedule, BackupTarget, Server, ServerConfig, ServerOptions, TokenKey};

use crate::principals::key_file;
use crate::raw::{
    Alone, LIMIT, alone, alone_with, alone_with_options, config_in, eventually, reached, status_of, three_in,
};

const KEY: [u8; 32] = [42; 32];

async fn fetch(alone: &Alone, token: Option<String>) -> Result<Vec<u8>, Error> {
    let builder = Client::builder().deadline(LIMIT);
    let builder = if let Some(token) = token { builder.token(token) } else { builder };
    let address = alone.server.client_address().to_string();
    let mut stream = reached(async || builder.backup_from(&address).await).await?;
    let mut bytes = Vec::new();
    while let Some(piece) = stream.next().await? {
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes)
}

/// Guarantee B-5: a client gets a whole backup, with everything that was acknowledged before.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_fetches_a_backup() {
    let alone = alone().await;
    let client = Client::connect(alone.server.client_address().to_string()).await.expect("it answers");
    // More than one piece.
    for number in 0..4_u8 {
        client.set(format!("/file-{number}"), vec![number; 200_000]).await.expect("it is written");
    }
    let last = client.counter("/hits").increment(7).await.expect("it is counted");
    let bytes = fetch(&alone, None).await.expect("everybody may");
    let backup = Backup::read(&*bytes).expect("it is whole");
    assert_eq!((backup.header().cell.as_str(), last), ("test", 7));
    assert!(bytes.len() > 800_000 && backup.header().nodes >= 6, "{backup:?}");
}

/// Guarantee A-1: who may not read everything gets no backup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_superuser_fetches_what_acls_hide() {
    let alone = alone_with(|config| key_file(config, &KEY, 0o600)).await;
    let key = TokenKey::new(&KEY).expect("long enough");
    let ann = key.create("ann", None).expect("a token");
    let address = alone.server.client_address().to_string();
    let client =
        Client::builder().addresses(&*address).token(ann.clone()).connect().await.expect("it answers");
    client.set("/acl/ann", "ann").parents().await.expect("it is written");
    client.set("/secret", "x").await.expect("it is written");
    let names = AclNames { read: "ann".into(), write: "ann".into(), change_acl: "ann".into() };
    client.set_acl_names("/secret", names).await.expect("it is hers");
    for token in [None, Some(ann)] {
        let refused = fetch(&alone, token).await.expect_err("it is hidden");
        assert!(matches!(&refused, Error::PermissionDenied { .. }), "{refused:?}");
        assert!(refused.to_string().contains("--superuser"), "{refused}");
    }
    let superuser = key.create_superuser(u64::MAX);
    Backup::read(&*fetch(&alone, Some(superuser)).await.expect("it may")).expect("it is whole");
}

/// Makes a backup every second.
fn schedule(folder: &Path, keep: usize) -> ServerOptions {
    schedule_every(Duration::from_secs(1), folder, keep)
}

fn schedule_every(every: Duration, folder: &Path, keep: usize) -> ServerOptions {
    let mut options = ServerOptions::default();
    options.backups = Some(BackupSchedule::new(BackupTarget::folder(folder), every, keep));
    options
}

/// The last failure and the newest backup that a replica reports.
async fn reported(address: &str) -> (String, String) {
    let status = status_of(address).await;
    status.scheduled_backups.map(|backups| (backups.failure, backups.newest)).unwrap_or_default()
}

/// The names of all files in a folder, sorted, without the archives.
fn names(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).expect("a folder").flatten();
    let mut names: Vec<String> =
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.retain(|name| !name.ends_with(".archive"));
    names.sort();
    names
}

async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    eventually(what, async || is_so().await.then_some(())).await;
}

/// Guarantee B-6: one replica at a time makes backups, old ones are removed, and what remains is whole.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_are_made_on_schedule() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let options = schedule(folder.path(), 2);
    let data = tempfile::tempdir().expect("a temporary folder");
    let replicas = three_in(data.path(), vec![options; 3]).await;
    let mut seen = std::collections::BTreeSet::new();
    until("old backups are removed", async || {
        seen.extend(names(folder.path()).into_iter().filter(|name| name.ends_with(".backup")));
        seen.len() >= 4
    })
    .await;
    until("the leader reports its last backup, and nobody a failure", async || {
        let mut reports = false;
        for replica in &replicas {
            let address = replica.client_address().to_string();
            let status = status_of(&address).await;
            let backups = status.scheduled_backups.expect("there is a schedule");
            // Around a change of leader, two replicas may try to remove the same file.
            if !backups.failure.is_empty() {
                return false;
            }
            reports |= status.role == "leader" && backups.newest.ends_with(".backup");
        }
        reports
    })
    .await;
    for replica in replicas {
        replica.stop().await;
    }
    let left = names(folder.path());
    // A third one may be there if the replicas stopped before the oldest one was removed.
    assert!((2..=3).contains(&left.len()), "{left:?}");
    for name in left {
        let file = std::fs::File::open(folder.path().join(&name)).expect("it is there");
        Backup::read(std::io::BufReader::new(file)).unwrap_or_else(|error| panic!("{name}: {error}"));
    }
}

/// What failed is in the status, and the next attempt follows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_fails_is_reported() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let target = folder.path().join("disk");
    let alone = alone_with_options(schedule(&target, 1)).await;
    let address = alone.server.client_address().to_string();
    until("the failure is reported", async || reported(&address).await.0.contains("it must exist")).await;
    let status = status_of(&address).await;
    let warning = &status.warnings[0];
    assert!(warning.about == "backup" && warning.text.contains("the last scheduled backup failed"));
    std::fs::create_dir(&target).expect("a new folder");
    until(
        "a backup is made",
        async || matches!(reported(&address).await, (why, newest) if why.is_empty() && !newest.is_empty()),
    )
    .await;
}

/// Old backups are removed even if no new one is due, and what prevents this stays in the status.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_backups_are_removed_between_new_ones() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let data = tempfile::tempdir().expect("a temporary folder");
    let (config, hour) = (config_in(data.path()), Duration::from_secs(3_600));
    let options = schedule_every(hour, folder.path(), 1);
    let server = Server::start_with(config.clone(), options.clone()).await.expect("a new cell starts");
    let address = server.client_address().to_string();
    until("a backup is made", async || !reported(&address).await.1.is_empty()).await;
    let made = reported(&address).await.1;
    server.stop().await;

    // The same names with earlier leap years. A folder cannot be removed like a file.
    let year = "test-0123456789abcdef-".len();
    let [oldest, older] =
        ["2016", "2020"].map(|early| format!("{}{early}{}", &made[..year], &made[year + 4..]));
    std::fs::write(folder.path().join(&oldest), "").expect("there is room");
    std::fs::create_dir(folder.path().join(&older)).expect("a new folder");
    let server = Server::start_with(config, options).await.expect("it starts again");
    let address = server.client_address().to_string();
    let stays = |text: &str| text.contains("old ones stay") && text.contains(&older);
    until("the failure is reported", async || {
        crate::raw::status_of(&address).await.warnings.iter().any(|it| stays(&it.text))
    })
    .await;
    assert_eq!(reported(&address).await, (String::new(), made.clone()), "no backup has failed, or was due");
    assert_eq!(names(folder.path()), [older, made]);
    server.stop().await;
}

/// A cell that begins again without its data, because all folders are lost and `bootstrap` is still set, has the same
/// number. The backups of the lost data are then the last copy of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backups_of_a_lost_cell_stay() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let data = tempfile::tempdir().expect("a temporary folder");
    let config = config_in(data.path());
    let again = ServerConfig { data: data.path().join("again"), ..config.clone() };
    let options = schedule(folder.path(), 100);
    let server = Server::start_with(config, options).await.expect("a new cell starts");
    let client = Client::connect(server.client_address().to_string()).await.expect("it answers");
    for number in 0..20 {
        client.set(format!("/file-{number}"), "x").await.expect("it is written");
    }
    until("a backup has all files", async || {
        let mut names = names(folder.path()).into_iter().filter(|name| name.ends_with(".backup"));
        names.any(|name| {
            let file = std::fs::File::open(folder.path().join(name)).expect("none is removed yet");
            Backup::verify(std::io::BufReader::new(file)).expect("it is whole").nodes > 20
        })
    })
    .await;
    server.stop().await;

    let kept = names(folder.path());
    let server = Server::start_with(again, schedule(folder.path(), 1)).await.expect("a new cell starts");
    let address = server.client_address().to_string();
    // Its revision passes that of the lost cell.
    let client = Client::connect(&address).await.expect("it answers");
    for number in 0..30 {
        client.set(format!("/other-{number}"), "x").await.expect("it is written");
    }
    let mut made = std::collections::BTreeSet::new();
    until("it has made and removed backups of its own", async || {
        made.insert(reported(&address).await.1);
        made.len() > 3
    })
    .await;
    until("the loss is reported", async || {
        status_of(&address)
            .await
            .warnings
            .iter()
            .any(|warning| warning.text.contains("may have lost its data"))
    })
    .await;
    server.stop().await;
    assert!(kept.iter().all(|name| folder.path().join(name).exists()), "{kept:?}");
    let refused =
        BackupTarget::folder(folder.path()).history(None, Until::End).await.expect_err("there are two");
    assert!(refused.to_string().contains("began empty"), "{refused}");
}

/// Their names have the id of the cell, which a lost cell had, too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_from_before_the_cell_had_a_history_stay() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let data = tempfile::tempdir().expect("a temporary folder");
    let mut config = config_in(data.path());
    let mut kept = Vec::new();
    for version in [4, 4, 5] {
        config.tuning.newest_version = version;
        let server = Server::start_with(config.clone(), schedule(folder.path(), 1)).await.expect("it starts");
        let (address, mut made) = (server.client_address().to_string(), std::collections::BTreeSet::new());
        until("it has removed a backup of its own", async || {
            made.extend(
                Some(reported(&address).await.1).filter(|name| !name.is_empty() && !kept.contains(name)),
            );
            made.iter().any(|name| !folder.path().join(name).exists())
        })
        .await;
        server.stop().await;
        assert!(kept.iter().all(|name| folder.path().join(name).exists()), "{kept:?}");
        kept = names(folder.path());
        kept.retain(|name| name.ends_with(".backup"));
    }
}
