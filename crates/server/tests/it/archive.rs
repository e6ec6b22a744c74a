//! The archive of the log, and the way back from it to a state (guarantee B-8).

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bramah_client::Client;
use bramah_server::backup::Until;
use bramah_server::{BackupSchedule, BackupTarget, Server, ServerConfig, ServerOptions, StoredHistory};

use crate::raw::{LIMIT, config_in, eventually, leader_among, status_of, three_in};

pub(crate) fn daily(target: BackupTarget) -> ServerOptions {
    let mut options = ServerOptions::default();
    options.backups = Some(BackupSchedule::new(target, Duration::from_secs(86_400), 7));
    options
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as u64
}

/// Waits until the archive has everything that the replica has applied.
pub(crate) async fn archived(target: &BackupTarget, server: &Server) -> StoredHistory {
    let index = server.status().applied_index;
    eventually("the log is archived", async || {
        let history = target.history(None, Until::End).await.ok()?;
        history.spans().last().is_some_and(|span| span.last_entry >= index).then_some(history)
    })
    .await
}

async fn has(history: &StoredHistory, until: Until, name: &str) -> bool {
    let rebuilt = history.rebuild(until).await.unwrap_or_else(|error| panic!("{until}: {error}"));
    rebuilt.backup.state().node(&bramah_server::Path::parse(name).expect("a valid name")).is_some()
}

async fn connect(servers: &[&Server]) -> Client {
    let addresses = servers.iter().map(|server| server.client_address().to_string());
    Client::builder()
        .addresses(addresses.collect::<Vec<_>>())
        .deadline(LIMIT)
        .connect()
        .await
        .expect("a session")
}

/// The segments in a folder, the oldest first.
fn segments(folder: &Path) -> Vec<PathBuf> {
    let paths =
        |folder: &Path| std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut found: Vec<_> = paths(folder).flat_map(|within| paths(&within)).collect();
    found.retain(|path| path.extension().is_some_and(|end| end == "log"));
    found.sort();
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_moment_before_a_deletion_is_found_and_restored_although_the_leader_died() {
    let (folder, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let target = BackupTarget::folder(folder.path());
    let mut servers = three_in(data.path(), vec![daily(target.clone()); 3]).await;
    let (leader, _) = leader_among(&servers.iter().collect::<Vec<_>>()).await;
    eventually("there is a backup", async || target.has_backups().await.ok().filter(|has| *has)).await;
    let client = connect(&servers.iter().collect::<Vec<_>>()).await;
    for number in 0..12 {
        client.set(format!("/apps/file-{number}"), "x").parents().await.expect("it is written");
    }
    let before_ms = now_ms();
    eventually("the clock moves on", async || (now_ms() > before_ms).then_some(())).await;
    client.delete_tree("/apps").await.expect("it is deleted");
    client.set("/later", "x").await.expect("it is written");
    servers.remove(leader).kill().await;
    client.set("/last", "x").await.expect("the others go on");
    let (leader, _) = leader_among(&servers.iter().collect::<Vec<_>>()).await;
    let history = archived(&target, &servers[leader]).await;

    let (deletions, problems) = history.deletions(0, b"/apps", 5).await;
    assert_eq!((deletions.len(), deletions[0].count, &problems[..]), (1, 13, &[][..]));
    for until in [deletions[0].before, Until::Time(before_ms)] {
        assert!(
            has(&history, until, "/apps/file-11").await && !has(&history, until, "/later").await,
            "{until}"
        );
    }
    assert!(has(&history, Until::End, "/last").await && !has(&history, Until::End, "/apps").await);
    for (until, why) in
        [(Until::Time(1), "before the oldest backup"), (Until::Time(u64::MAX >> 20), "ends before")]
    {
        assert!(history.rebuild(until).await.is_err_and(|error| error.to_string().contains(why)), "{why}");
    }
    for server in &servers {
        let address = server.client_address().to_string();
        let knows = async || {
            status_of(&address).await.scheduled_backups.and_then(|it| it.age_ms.and(it.archive_lag_ms))
        };
        eventually("each replica knows the age and the lag", knows).await;
    }
}

/// Starts the replica, waits until what it had is archived, writes a file, and stops it.
async fn run_once(config: &ServerConfig, target: &BackupTarget, file: &str) -> StoredHistory {
    let server = Server::start_with(config.clone(), daily(target.clone())).await.expect("it starts");
    leader_among(&[&server]).await;
    let client = connect(&[&server]).await;
    client.set(file, "x").await.expect("it is written");
    let history = archived(target, &server).await;
    server.stop().await;
    history
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_and_gaps_are_named_and_a_new_backup_follows_a_gap() {
    let (folder, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (config, target) = (config_in(data.path()), BackupTarget::folder(folder.path()));
    let failure = async || {
        target.history(None, Until::End).await.unwrap().rebuild(Until::End).await.unwrap_err().to_string()
    };
    run_once(&config, &target, "/first").await;
    let count = segments(folder.path()).len();
    let history = run_once(&config, &target, "/second").await;
    let victim = segments(folder.path()).remove(count);
    assert_eq!(history.verify(0).await.problems, [""; 0]);

    let whole = std::fs::read(&victim).unwrap();
    std::fs::write(&victim, &whole[..whole.len() - 1]).unwrap();
    let name = victim.file_name().unwrap().to_str().unwrap();
    assert!(failure().await.contains(&format!("{name} is damaged")), "{}", failure().await);
    assert!(history.verify(0).await.problems[0].contains(name));

    std::fs::write(&victim, whole).unwrap();
    run_once(&config, &target, "/third").await;
    std::fs::remove_file(&victim).unwrap();
    assert!(failure().await.contains("the archive lacks the log entries"), "{}", failure().await);

    let history = run_once(&config, &target, "/fourth").await;
    assert_eq!((history.spans().len(), history.backups().len()), (2, 2));
    assert!(has(&history, Until::End, "/second").await && has(&history, Until::End, "/fourth").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_folder_that_was_put_back_does_not_continue_the_archive() {
    let (folder, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (config, target) = (config_in(data.path()), BackupTarget::folder(folder.path()));
    run_once(&config, &target, "/first").await;
    let copy = ServerConfig { data: data.path().join("copy"), ..config.clone() };
    assert!(
        std::process::Command::new("cp")
            .arg("-r")
            .args([&config.data, &copy.data])
            .status()
            .unwrap()
            .success()
    );
    run_once(&config, &target, "/lost").await;
    let archived = segments(folder.path());
    // First its log is shorter than the archive, and then longer.
    for writes in [10, 0] {
        let server = Server::start_with(copy.clone(), daily(target.clone())).await.expect("it starts");
        let address = server.client_address().to_string();
        let warns = async || {
            status_of(&address).await.warnings.into_iter().find(|it| it.text.contains("were rolled back"))
        };
        eventually("it warns", warns).await;
        let client = connect(&[&server]).await;
        for _ in 0..writes {
            client.set("/new", "x").await.expect("it is written");
        }
        server.stop().await;
    }
    assert_eq!(segments(folder.path()), archived);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_warns_of_voters_that_would_make_no_backups() {
    let (folder, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let first = daily(BackupTarget::folder(folder.path()));
    let servers =
        three_in(data.path(), vec![first, ServerOptions::default(), ServerOptions::default()]).await;
    let address = servers[0].client_address().to_string();
    eventually("it warns of both", async || {
        let warnings = status_of(&address).await.warnings;
        (warnings.iter().filter(|warning| warning.text.contains("lacks `backup.to`")).count() == 2)
            .then_some(())
    })
    .await;
}
