//! Scheduled backups in a store that others wrote: moto, which speaks the protocol of S3.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use bramah_client::Client;
use bramah_server::backup::Backup;
use bramah_server::{BackupSchedule, BackupTarget, S3Bucket, ServerOptions};

use crate::raw::{LIMIT, LONG_LIMIT, alone_with_options, free_port, status_of};

/// The server's process. It ends with this value.
struct Store {
    process: Child,
    address: String,
}

impl Drop for Store {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Store {
    /// `None` if it is not installed here.
    fn start() -> Option<Self> {
        // Python takes seconds to start, and the kernel could give one of its own ports to another test meanwhile.
        let port = free_port().to_string();
        let mut command = Command::new("moto_server");
        command.args(["-H", "127.0.0.1", "-p", &port]).stdin(Stdio::null());
        let started = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let left_out = |why: &str| {
            let why = format!("moto_server {why}; pip has it in moto[server]");
            // `cargo xtask test` counts such lines; the other is for people, past the test harness.
            println!("LEFT OUT: {why}");
            let _ = writeln!(std::io::stderr(), "s3: left out, {why}");
        };
        let process = started.map_err(|error| left_out(&format!("can't be run: {error}"))).ok()?;
        let mut store = Self { process, address: format!("127.0.0.1:{port}") };
        let until = Instant::now() + LONG_LIMIT;
        while TcpStream::connect(&store.address).is_err() {
            if store.process.try_wait().expect("it is our child").is_some() {
                left_out("ends at once");
                return None;
            }
            assert!(Instant::now() < until, "moto_server opens no port within {LONG_LIMIT:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
        Some(store)
    }

    /// The answer to a request without a signature.
    fn request(&self, method: &str, path: &str) -> Vec<u8> {
        let mut stream = TcpStream::connect(&self.address).expect("it listens");
        stream.set_read_timeout(Some(LIMIT)).expect("a time above 0");
        let head = format!("{method} {path} HTTP/1.0\r\nHost: {}\r\nContent-Length: 0\r\n\r\n", self.address);
        stream.write_all(head.as_bytes()).expect("it reads");
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).expect("it answers");
        assert!(answer.starts_with(b"HTTP/1.") && answer[8..].starts_with(b" 200"), "{method} {path}");
        let body = answer.windows(4).position(|window| window == b"\r\n\r\n").expect("a head");
        answer.split_off(body + 4)
    }
}

/// Guarantee B-6: in an object store as in a folder. The backup is larger than one part of an upload.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_are_made_in_an_object_store() {
    let Some(store) = Store::start() else { return };
    store.request("PUT", "/cells");
    let mut bucket = S3Bucket::new("cells", "id", "secret");
    bucket.prefix = "test".to_owned();
    bucket.endpoint = Some(format!("http://{}", store.address));
    let target = BackupTarget::s3(&bucket).expect("good settings");
    let mut options = ServerOptions::default();
    options.backups = Some(BackupSchedule::new(target, Duration::from_secs(2), 100));
    let alone = alone_with_options(options).await;
    let address = alone.server.client_address().to_string();
    let client = Client::connect(&address).await.expect("it answers");
    for number in 0..40_u8 {
        client.set(format!("/file-{number}"), vec![number; 250_000]).await.expect("it is written");
    }

    let (mut names, until) = (std::collections::BTreeSet::new(), Instant::now() + LONG_LIMIT);
    while names.len() < 2 {
        let status = status_of(&address).await;
        let backups = status.scheduled_backups.expect("there is a schedule");
        assert_eq!(backups.failure, "");
        if !backups.newest.is_empty() && !names.contains(&backups.newest) {
            let bytes = store.request("GET", &format!("/cells/test/{}", backups.newest));
            let backup = Backup::read(&*bytes).expect("it is whole");
            // The first one may have begun before the files were written.
            if backup.header().nodes > 40 {
                assert!(bytes.len() > 10_000_000, "{backup:?}");
                names.insert(backups.newest.clone());
            }
        }
        assert!(Instant::now() < until, "only {names:?} within {LONG_LIMIT:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    alone.server.stop().await;
}
