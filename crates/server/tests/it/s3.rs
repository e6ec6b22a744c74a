//! Backups and the archive in a store that others wrote: rclone, which serves a folder by the protocol of S3.

use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use bramah_client::Client;
use bramah_server::backup::Until;
use bramah_server::{BackupTarget, S3Bucket};

use crate::archive::{archived, daily};
use crate::raw::{LIMIT, LONG_LIMIT, eventually, free_port, leader_among, three_in};

/// The server's process. It is killed with this value.
struct Store(Child);

impl Drop for Store {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Store {
    /// `None` if it is not installed here.
    fn start(folder: &Path, address: &str) -> Option<Self> {
        let mut command = Command::new("rclone");
        command
            .args(["serve", "s3", "--config", "", "--auth-key", "dummyid,dummysecret", "--addr", address])
            .arg(folder);
        let started = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let left_out = |why: &str| {
            let why = format!("`rclone serve s3` {why}; it needs rclone 1.65 or newer");
            // `cargo xtask test` counts such lines; the other is for people, past the test harness.
            println!("LEFT OUT: {why}");
            let _ = writeln!(std::io::stderr(), "s3: left out, {why}");
        };
        let mut store = Self(started.map_err(|error| left_out(&format!("can't be run: {error}"))).ok()?);
        let until = Instant::now() + LONG_LIMIT;
        while TcpStream::connect(address).is_err() {
            if store.0.try_wait().expect("it is our child").is_some() {
                left_out("ends at once");
                return None;
            }
            assert!(Instant::now() < until, "rclone opens no port within {LONG_LIMIT:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
        Some(store)
    }
}

/// Guarantees B-6 and B-8: in an object store as in a folder. The backup is larger than one part of a transfer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_are_made_in_an_object_store() {
    let (folder, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::create_dir(folder.path().join("cells")).unwrap();
    let address = format!("127.0.0.1:{}", free_port());
    let Some(store) = Store::start(folder.path(), &address) else { return };
    let mut bucket = S3Bucket::new("cells", "dummyid", "dummysecret");
    bucket.prefix = "zürich/~ops".to_owned();
    bucket.endpoint = Some(format!("http://{address}"));
    let target = BackupTarget::s3(&bucket).expect("good settings");
    let mut servers = three_in(data.path(), vec![daily(target.clone()); 3]).await;
    eventually("there is a backup", async || target.has_backups().await.ok().filter(|has| *has)).await;
    assert!(folder.path().join("cells/zürich/~ops").is_dir());

    // Writes go on while the store is down, and the next leader archives them.
    drop(store);
    let addresses: Vec<String> = servers.iter().map(|server| server.client_address().to_string()).collect();
    let client = Client::builder().addresses(addresses).deadline(LIMIT).connect().await.expect("it answers");
    for number in 0..40_u8 {
        client.set(format!("/file-{number}"), vec![number; 250_000]).await.expect("it is written");
    }
    let (leader, _) = leader_among(&servers.iter().collect::<Vec<_>>()).await;
    servers.remove(leader).kill().await;
    let _store = Store::start(folder.path(), &address).expect("it ran before");
    client.set("/last", "x").await.expect("the others go on");
    let (leader, _) = leader_among(&servers.iter().collect::<Vec<_>>()).await;
    let backup =
        archived(&target, &servers[leader]).await.rebuild(Until::End).await.expect("it is whole").backup;
    assert!(backup.header().nodes > 41, "{backup:?}");

    target.write("by-hand.backup", backup.clone()).await.expect("it is stored");
    let read = target.read("by-hand.backup").await.expect("it is whole");
    assert_eq!(read.state().digest(), backup.state().digest());
}
