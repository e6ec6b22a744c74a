//! The archive of the log, and the way back from it to a state (guarantee B-8).

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bramah_client::Client;
use bramah_server::backup::Until;
use bramah_server::{
    BackupSchedule, BackupTarget, Server, ServerConfig, ServerOptions, StoredHistory, recovery,
};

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

/// Starts the replica, writes a file once the archive works, and stops it at once.
async fn write_and_stop(config: &ServerConfig, target: &BackupTarget, file: &str) {
    let server = Server::start_with(config.clone(), daily(target.clone())).await.expect("it starts");
    leader_among(&[&server]).await;
    let address = server.client_address().to_string();
    eventually("there is a backup", async || status_of(&address).await.scheduled_backups?.age_ms).await;
    connect(&[&server]).await.set(file, "x").await.expect("it is written");
    server.stop().await;
}

/// Guarantee B-8.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_flushes_the_archive_and_merged_segments_give_the_same_states() {
    let (folder, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (config, target) = (config_in(data.path()), BackupTarget::folder(folder.path()));
    for file in ["/first", "/second", "/third"] {
        write_and_stop(&config, &target, file).await;
        assert!(has(&target.history(None, Until::End).await.unwrap(), Until::End, file).await);
    }
    let listed_before = target.history(None, Until::End).await.unwrap();
    listed_before.merge_segments(u64::MAX).await.unwrap();
    assert!(segments(folder.path()).len() <= 2, "one for each hour: {:?}", segments(folder.path()));
    assert!(has(&listed_before, Until::End, "/third").await);
    assert_eq!(target.history(None, Until::End).await.unwrap().verify(0).await.problems, [""; 0]);
}

/// Guarantee B-8.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_history_that_went_on_beside_its_restore_must_be_chosen() {
    let (folder, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (config, target) = (config_in(data.path()), BackupTarget::folder(folder.path()));
    let next_second = async || {
        let second = now_ms() / 1_000;
        eventually("the clock moves on", async || (now_ms() / 1_000 > second).then_some(())).await;
    };
    write_and_stop(&config, &target, "/old").await;
    let real = target.history(None, Until::End).await.unwrap();
    let drill = ServerConfig { data: data.path().join("drill"), ..config.clone() };
    let (replica, member) = config.members[0].clone();
    let into = recovery::Restored { cell: config.cell.clone(), replica, member };
    recovery::restore(real.rebuild(Until::End).await.unwrap().backup, into, &drill.data).await.unwrap();
    next_second().await;
    write_and_stop(&drill, &target, "/drill").await;
    assert_ne!(target.history(None, Until::End).await.unwrap().id(), real.id());
    next_second().await;
    write_and_stop(&config, &target, "/new").await;
    let refusal = target.history(None, Until::End).await.unwrap_err().to_string();
    assert!(refusal.contains("abandoned restore"), "{refusal}");
    assert!(has(&target.history(Some(real.id()), Until::End).await.unwrap(), Until::End, "/new").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_is_pruned_while_it_is_verified_is_no_problem() {
    let (folder, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let target = BackupTarget::folder(folder.path());
    let mut options = daily(target.clone());
    options.backups.iter_mut().for_each(|schedule| schedule.every = Duration::from_secs(1));
    let server = Server::start_with(config_in(data.path()), options).await.unwrap();
    let client = connect(&[&server]).await;
    let backups = || {
        let paths = std::fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|end| end == "backup")).collect::<Vec<_>>()
    };
    eventually("it has two backups", async || {
        client.set("/f", "").await.ok()?;
        (backups().len() >= 2).then_some(())
    })
    .await;
    drop(client);
    server.stop().await;
    let listed = target.history(None, Until::End).await.unwrap();
    std::fs::remove_file(backups().into_iter().min().unwrap()).unwrap();
    assert_eq!(listed.verify(0).await.problems, [""; 0]);
}

/// Guarantee B-8: no later write shows the gap.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_follows_when_a_repair_has_deleted_the_last_entries_before_they_were_archived() {
    let (folder, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (config, target) = (config_in(data.path()), BackupTarget::folder(folder.path()));
    write_and_stop(&config, &target, "/first").await;
    let server = Server::start(config.clone()).await.expect("it starts without backups");
    let client = connect(&[&server]).await;
    client.set("/unarchived", "x").await.expect("it is written");
    client.close().await;
    std::fs::remove_dir_all(config.data.join("log")).unwrap();
    eventually("the log is replaced", async || (server.status().purged_index > 0).then_some(())).await;
    let address = server.client_address().to_string();
    eventually("it is repaired", async || status_of(&address).await.trouble.is_empty().then_some(())).await;
    server.stop().await;
    let _server = Server::start_with(config.clone(), daily(target.clone())).await.expect("it starts");
    let history = eventually("there is a new backup", async || {
        target.history(None, Until::End).await.ok().filter(|it| it.backups().len() == 2)
    })
    .await;
    assert!(has(&history, Until::End, "/unarchived").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_cell_can_be_restored_to_a_time_after_its_last_change() {
    if std::env::var_os("BRAMAH_FULL_TESTS").is_none() {
        return println!("LEFT OUT: it is slow, and needs --full");
    }
    let (folder, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (config, target) = (config_in(data.path()), BackupTarget::folder(folder.path()));
    write_and_stop(&config, &target, "/last").await;
    let _server = Server::start_with(config, daily(target.clone())).await.expect("it starts");
    // By then the session of the writer has ended, too.
    let (until, deadline) = (Until::Time(now_ms() + 45_000), now_ms() + 240_000);
    loop {
        let history = target.history(None, Until::End).await.unwrap();
        match history.rebuild(until).await {
            Ok(_) => return assert!(has(&history, until, "/last").await),
            Err(error) => assert!(now_ms() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
