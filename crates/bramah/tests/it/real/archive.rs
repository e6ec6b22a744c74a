//! The power is cut while the leader uploads to a real S3 server: rclone, on loopback.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bramah_server::backup::Until;
use bramah_server::{BackupTarget, S3Bucket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::cell::{Plan, RealCell, S3_CREDENTIALS, eventually};
use super::load::Load;
use super::power::{PLAN, cut_power};
use super::tool::{left_out, tool};
use crate::support::{Replica, ports};

/// Stands between the replicas and the store, and can stop an upload half-way.
#[derive(Default)]
struct Relay {
    /// Set by the test. The relay clears it once it has stopped an upload.
    stops_next_upload: AtomicBool,
}

impl Relay {
    async fn serve(self: Arc<Self>, listener: TcpListener, store: String) {
        while let Ok((replica, _)) = listener.accept().await {
            let store = tokio::net::TcpStream::connect(&store).await.expect("the store listens");
            tokio::spawn(Arc::clone(&self).forward(replica, store));
        }
    }

    async fn forward(
        self: Arc<Self>,
        replica: tokio::net::TcpStream,
        store: tokio::net::TcpStream,
    ) -> std::io::Result<()> {
        let ((mut requests, mut to_replica), (mut responses, mut to_store)) =
            (replica.into_split(), store.into_split());
        tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_replica).await });
        let mut buffer = vec![0; 1 << 16];
        let mut is_upload = false;
        loop {
            let count = requests.read(&mut buffer).await?;
            if count == 0 {
                return Ok(());
            }
            // The body may arrive with the head, or after it. Other requests have no large body.
            is_upload |= buffer[..count].starts_with(b"PUT ");
            if is_upload && count > 4_096 && self.stops_next_upload.load(Ordering::Relaxed) {
                // The store gets the head and a part of the body. The connection ends with the replica.
                to_store.write_all(&buffer[..count - 1_000]).await?;
                self.stops_next_upload.store(false, Ordering::Relaxed);
                return tokio::io::copy(&mut requests, &mut tokio::io::sink()).await.map(drop);
            }
            to_store.write_all(&buffer[..count]).await?;
        }
    }
}

async fn start_store(folder: &Path, address: &str) -> Replica {
    let key = S3_CREDENTIALS.map(|(_, value)| value).join(",");
    let mut rclone = Command::new("rclone");
    rclone.args(["serve", "s3", "--config", "", "--auth-key", &key, "--addr", address]).arg(folder);
    let store = Replica::spawn(rclone.stdin(Stdio::null()));
    eventually("rclone listens", async || TcpStream::connect(address).is_ok()).await;
    store
}

/// Guarantee B-8: an upload that a power cut interrupts leaves no gap and no damage in the archive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_cuts_during_uploads_leave_the_archive_whole() {
    if tool("rclone", &["serve", "s3", "--help"]).is_err() {
        return left_out("this needs rclone 1.65 or newer");
    }
    // With the forwarder, the replicas can reach loopback.
    let Some(mut cell) = RealCell::start(Plan { delays: true, ..PLAN }).await else { return };
    let (folder, address) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", ports(1)[0]));
    std::fs::create_dir(folder.path().join("cells")).unwrap();
    let _store = start_store(folder.path(), &address).await;
    let (relay, listener) = (Arc::new(Relay::default()), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(Arc::clone(&relay).serve(listener, address.clone()));
    cell.options = ["--backup-to", "s3://cells", "--backup-endpoint", &endpoint].map(str::to_owned).into();
    cut_power(&mut cell, &[1, 2, 3]);
    cell.leader().await;
    let mut bucket = S3Bucket::new("cells", S3_CREDENTIALS[0].1, S3_CREDENTIALS[1].1);
    bucket.endpoint = Some(format!("http://{address}"));
    let target = BackupTarget::s3(&bucket).unwrap();
    eventually("there is a backup", async || target.has_backups().await.unwrap_or(false)).await;

    let (load, client) = (Load::start(&cell).await, cell.client().await);
    for (marker, all) in [("/before-the-leader", false), ("/before-all", true)] {
        client.set(marker, "x").await.unwrap();
        relay.stops_next_upload.store(true, Ordering::Relaxed);
        eventually("an upload is under way", async || !relay.stops_next_upload.load(Ordering::Relaxed)).await;
        let replicas = if all { vec![1, 2, 3] } else { vec![cell.leader().await] };
        cut_power(&mut cell, &replicas);
        load.progresses(150).await;
    }

    let applied = cell.answer(cell.leader().await).await.applied_index;
    let history = async || target.history(None, Until::End).await;
    eventually("the archive has caught up", async || {
        history()
            .await
            .is_ok_and(|history| history.spans().last().is_some_and(|span| span.last_entry >= applied))
    })
    .await;
    let history = history().await.unwrap();
    assert_eq!(history.spans().len(), 1, "there is a gap: {:?}", history.spans());
    let backup = history.rebuild(Until::Entry(applied)).await.expect("the archive is whole").backup;
    for marker in ["/before-the-leader", "/before-all"] {
        assert!(backup.state().node(&bramah_server::Path::parse(marker).unwrap()).is_some(), "{marker}");
    }
    cell.finish(load).await;
}
