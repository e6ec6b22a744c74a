//! Random workloads on replicas with small memory cgroups, small disks and few file descriptors. None may be killed, and the
//! operator can always read, delete, revoke a token and make a backup (guarantee G-16).
//!
//! `BRAMAH_SOAK_MINUTES` sets the duration, `BRAMAH_SOAK_SEED` the first seed, and `BRAMAH_SOAK_PROGRAM` an optimised binary.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use bramah_client::{Client, Code};
use bramah_etcd::{methods, pb};
use futures_util::{StreamExt, stream};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::cell::eventually;
use super::disks::{Disk, Kind, text};
use super::leftovers::PREFIX;
use super::tool::{left_out, say};
use crate::support::{BRAMAH, Layout, PATIENCE, Replica, run, stderr};

/// The memory and the disk of each replica in MiB. In the last one, the disk limits the capacity.
const MACHINES: [(u64, u32); 3] = [(512, 1_024), (1_024, 3_072), (1_024, 512)];
/// How long each cell runs.
const ROUND: Duration = Duration::from_secs(240);

/// A memory cgroup below that of this process.
struct Group(PathBuf);

impl Group {
    fn make(name: &str, mebibytes: u64) -> Result<Group, String> {
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let (root, own, limit) = match own.lines().find_map(|line| line.split_once(":memory:")) {
            Some((_, own)) => ("/sys/fs/cgroup/memory", own, "memory.limit_in_bytes"),
            None => ("/sys/fs/cgroup", own.trim().trim_start_matches("0::"), "memory.max"),
        };
        let group = Group(PathBuf::from(format!("{root}{own}/{PREFIX}{}-{name}", std::process::id())));
        let made = fs::create_dir(&group.0)
            .and_then(|()| fs::write(group.0.join(limit), (mebibytes << 20).to_string()));
        made.map(|()| group).map_err(|error| format!("cannot make a memory cgroup: {error}"))
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

struct Soak {
    // In the order in which they have to go.
    replicas: Vec<Replica>,
    machines: Vec<(Group, Disk)>,
    folder: TempDir,
    layout: Layout,
    random: StdRng,
    /// Whether the data is in the keyspace, which names it has, and the size of the next values.
    in_keyspace: bool,
    names: BTreeSet<u32>,
    size: usize,
    written: u64,
}

impl Soak {
    fn start(seed: u64) -> Result<Soak, String> {
        let (memory, disk) = MACHINES[seed as usize % MACHINES.len()];
        let folder = tempfile::Builder::new()
            .prefix(&format!("{PREFIX}{}-soak-", std::process::id()))
            .tempdir()
            .unwrap();
        let machine = |id: usize| {
            Ok((
                Group::make(&id.to_string(), memory)?,
                Disk::make(Kind::Image(disk), folder.path().join(id.to_string()))?,
            ))
        };
        let machines = (1..=3).map(machine).collect::<Result<_, String>>()?;
        let (layout, random, names) = (Layout::new(3), StdRng::seed_from_u64(seed), BTreeSet::new());
        let in_keyspace = seed % 2 == 1;
        let mut soak = Soak {
            replicas: Vec::new(),
            machines,
            folder,
            layout,
            random,
            in_keyspace,
            names,
            size: 20_000,
            written: 0,
        };
        soak.replicas = (0..3).map(|at| soak.spawn(at)).collect();
        say(&format!("seed {seed}: {memory} MiB of memory, {disk} MiB of disk, keyspace: {in_keyspace}"));
        Ok(soak)
    }

    fn spawn(&self, at: usize) -> Replica {
        let (group, disk) = &self.machines[at];
        let server = self.layout.server(at + 1, &disk.path().join("data"));
        let program = std::env::var_os("BRAMAH_SOAK_PROGRAM").unwrap_or(BRAMAH.into());
        let arguments = server.get_args().skip_while(|argument| *argument != OsStr::new("server"));
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ > "$0/cgroup.procs" && ulimit -n 1024 && exec "$@""#]).arg(&group.0);
        Replica::spawn(command.arg(program).args(arguments))
    }

    async fn client(&self) -> Client {
        let connect = || Client::builder().addresses(self.layout.addresses()).deadline(PATIENCE).connect();
        eventually("the cell serves", async || connect().await.is_ok()).await;
        connect().await.unwrap()
    }

    async fn etcd(&self, at: usize) -> bramah_etcd::Client {
        let connect = || bramah_etcd::Client::connect_in_plain_text(&self.layout.replicas[at].0);
        eventually("the replica listens", async || connect().await.is_ok()).await;
        connect().await.unwrap()
    }

    /// Writes or deletes these names, until the time is over or the cell is full.
    async fn change(&mut self, names: Vec<u32>, deletes: bool, until: Instant) {
        let at = self.random.random_range(0..3);
        let (client, etcd, value) =
            (self.client().await, self.etcd(at).await, bytes::Bytes::from(vec![7; self.size]));
        let in_keyspace = self.in_keyspace;
        // `None`: there is no room. `Some(false)`: the call has failed for another reason.
        let one = async |name: u32| {
            let (path, value) = (format!("/data/{name}"), value.clone());
            let error = match (in_keyspace, deletes) {
                (false, false) => client.set(path, value).parents().await.err(),
                (false, true) => client.delete(path).await.err(),
                (true, false) => {
                    let put = etcd
                        .call(methods::PUT, &pb::PutRequest { key: path.into(), value, ..Default::default() })
                        .await;
                    let is_full =
                        put.as_ref().is_err_and(|error| error.to_string().contains("space exceeded"));
                    return (name, (!is_full).then_some(put.is_ok()));
                }
                (true, true) => {
                    let request = pb::DeleteRangeRequest { key: path.into(), ..Default::default() };
                    return (name, Some(etcd.call(methods::DELETE_RANGE, &request).await.is_ok()));
                }
            };
            (name, error.map_or(Some(true), |error| (error.code() != Code::QuotaExceeded).then_some(false)))
        };
        let mut outcomes = stream::iter(names).map(one).buffer_unordered(((4 << 20) / self.size).min(512));
        while let Some((name, Some(is_done))) = outcomes.next().await.filter(|_| Instant::now() < until) {
            match (is_done, deletes) {
                (false, _) => tokio::time::sleep(Duration::from_millis(1)).await,
                (true, true) => _ = self.names.remove(&name),
                (true, false) => {
                    self.names.insert(name);
                    self.written += value.len() as u64;
                }
            }
        }
    }

    /// Each name with this probability.
    fn some_names(&mut self, share: f64) -> Vec<u32> {
        self.names.iter().copied().filter(|_| self.random.random_bool(share)).collect()
    }

    /// The first steps fill the cell and then shrink most values, which leaves the most memory pinned.
    async fn step(&mut self, number: u32, until: Instant) {
        let kind = if number < 4 { number.min(1) } else { self.random.random_range(0..10) };
        let at = self.random.random_range(0..3);
        match kind {
            0 | 5 => {
                let next = self.names.last().map_or(0, |last| last + 1);
                self.change((next..next + 1_000_000).collect(), false, until).await;
            }
            1 | 2 => {
                self.size = (self.size * 4 / 5).max(200);
                let names = self.some_names(0.85);
                self.change(names, false, until).await;
            }
            3 | 4 => {
                let share = self.random.random_range(0.3..0.95);
                let names = self.some_names(share);
                self.change(names, true, until).await;
                self.size = 250 << self.random.random_range(1..=10);
            }
            6 => {
                // Readers that never read, and more connections than there are descriptors.
                let all = pb::RangeRequest { key: "/".into(), range_end: "0".into(), ..Default::default() };
                let reader = self.etcd(at).await;
                let _stalled = reader.download(methods::RANGE, &all).await;
                let writer = self.some_names(0.5);
                self.change(writer, false, until).await;
                let _crowd = crowd(&self.layout.replicas[at].0).await;
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            7 | 8 => {
                self.replicas.remove(at).kill();
                self.replicas.insert(at, self.spawn(at));
            }
            _ => self.check_remedies().await,
        }
        let peaks: Vec<u64> = self.check_running().iter().map(|it| it.peak_bytes() >> 20).collect();
        say(&format!(
            "step {kind}: {} names, next of {} bytes, peaks {peaks:?} MiB",
            self.names.len(),
            self.size
        ));
    }

    fn check_running(&mut self) -> &[Replica] {
        if let Some(at) = self.replicas.iter_mut().position(|replica| !replica.is_running()) {
            let (status, log) = self.replicas.remove(at).wait();
            panic!("replica {} has ended with {status}:\n{log}", at + 1);
        }
        &self.replicas
    }

    async fn check_remedies(&mut self) {
        let (backup, token) =
            (self.folder.path().join("backup"), format!("{:032x}", self.random.random::<u128>()));
        let succeeds = |arguments: &[&str]| {
            let output =
                run(&[&["--addresses", &self.layout.addresses(), "--timeout", "30s"], arguments].concat());
            if !output.status.success() {
                say(&stderr(&output));
            }
            output.status.success()
        };
        eventually("a token is revoked", async || succeeds(&["token", "revoke", &token])).await;
        eventually("a file is read", async || succeeds(&["get", "/acl/revoked-tokens"])).await;
        eventually("a file is deleted", async || succeeds(&["rm", "/acl/revoked-tokens"])).await;
        eventually("a backup is made", async || succeeds(&["snapshot", "save", &text(&backup)])).await;
        fs::remove_file(&backup).unwrap();
    }
}

async fn crowd(address: &str) -> Vec<TcpStream> {
    let mut crowd = Vec::new();
    for _ in 0..1_100 {
        let Ok(mut stream) = TcpStream::connect(address).await else { break };
        let _ = stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await;
        crowd.push(stream);
    }
    crowd
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_workload_kills_a_replica_with_little_memory_disk_and_descriptors() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let Some(minutes) = number("BRAMAH_SOAK_MINUTES").or(std::env::var_os("BRAMAH_FULL_TESTS").map(|_| 4))
    else {
        return println!("LEFT OUT: the soak takes minutes, and runs with --full");
    };
    let (end, mut seed) =
        (Instant::now() + Duration::from_secs(60 * minutes), number("BRAMAH_SOAK_SEED").unwrap_or(0));
    while Instant::now() < end {
        let mut soak = match Soak::start(seed) {
            Ok(soak) => soak,
            Err(why) => return left_out(&why),
        };
        let until = end.min(Instant::now() + ROUND);
        for number in (0..).take_while(|_| Instant::now() < until) {
            soak.step(number, until.min(Instant::now() + ROUND / 4)).await;
        }
        soak.check_remedies().await;
        soak.check_running();
        say(&format!("seed {seed}: {} MiB were written", soak.written >> 20));
        seed += 1;
    }
}
