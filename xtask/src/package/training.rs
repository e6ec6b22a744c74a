//! The load from which the compiler learns which code is hot.
//!
//! The compiler makes code that never ran small instead of fast, so the load uses each protocol and each mode of the proxy. Unlike a
//! benchmark, it mixes its operations, and has other sizes and numbers of clients.

use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use crate::http;
use crate::ports::free_address;
use crate::processes::{self, Output, Process};
use crate::suite::consul::Datacenter;
use crate::suite::programs::{isolated, new_folder, within};
use crate::suite::stores::{CELL, Store};

/// How long each mix of loads runs.
const LENGTH: Duration = Duration::from_secs(8);
/// Timeout of each command and answer.
const LIMIT: Duration = Duration::from_secs(120);

const SIZES: &str = "--clients 40 --connections 3 --keys 3000 --counters 7 --warmup 0";
/// Workloads of `bramah bench`, with their options.
const NATIVE: [&str; 6] = [
    "write --value-bytes 90",
    "write --value-bytes 3000 --rate 300",
    "read",
    "increment",
    "lock-own",
    "watch",
];
const ETCD: [&str; 4] = ["update --value-bytes 700", "read", "lock-own", "watch"];

/// A DNS query for the addresses of `web.service.consul`.
const QUERY: &[u8] = b"\0\0\x01\0\0\x01\0\0\0\0\0\0\x03web\x07service\x06consul\0\0\x01\0\x01";

/// A program, and the folder in which it runs. The folder is emptied first.
pub(crate) struct Training<'a> {
    pub(crate) program: &'a Path,
    pub(crate) folder: &'a Path,
}

struct Proxy {
    process: Process,
    address: String,
}

impl Training<'_> {
    /// Runs all loads on a new cell.
    pub(crate) fn run(&self) -> Result<()> {
        new_folder(self.folder)?;
        self.finish("cert authority --folder .")?;
        self.finish(&format!("cert member --cell {CELL} 127.0.0.1 --folder ."))?;
        let options = "--tls-cert 127.0.0.1.pem --tls-ca ca.pem --tls-accept-plain-text --backup-to .";
        let cell =
            Datacenter::with_options(&Store::Bramah(self.program.to_owned()), self.folder, 3, options)?;
        let replicas = cell.cell_addresses();
        let web = self.proxy("http", &replicas)?;
        let tcp = self.proxy("tcp", &replicas)?;
        let udp = self.proxy("udp", &cell.servers[0].dns)?;

        self.mix(&NATIVE, &format!("--addresses {replicas} --ca-file ca.pem"))?;
        let three_ways = [&web.address, &tcp.address, cell.cluster.address(0)].join(",");
        self.mix(&ETCD, &format!("--addresses {three_ways} --protocol etcd"))?;
        self.mix(&["write --value-bytes 90", "read"], &format!("--addresses {three_ways} --protocol etcd"))?;
        together(0..6, |client| {
            let began = Instant::now();
            (0..).take_while(|_| began.elapsed() < LENGTH).try_for_each(|round| {
                let name = format!("job-{client}-{}", round % 3);
                use_files(&web.address, &name)?;
                use_consul(cell.http(client % 3), &name)?;
                use_dns(&udp.address)
            })
        })?;

        // A process writes its profile only if it exits by itself.
        let replicas = cell.cluster.running().map(|(_, process)| process);
        together(replicas.chain([&web.process, &tcp.process, &udp.process]), |process| {
            process.terminate()?;
            ensure!(process.wait(LIMIT)?, "a replica or a proxy has failed");
            Ok(())
        })
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = isolated(self.program, self.folder);
        command.args(arguments.split(' '));
        command
    }

    fn finish(&self, arguments: &str) -> Result<()> {
        let ended = processes::output(self.command(arguments), &self.folder.join("commands.log"), LIMIT);
        ended.map(drop).with_context(|| format!("bramah {arguments}"))
    }

    fn proxy(&self, mode: &str, instances: &str) -> Result<Proxy> {
        let address = free_address()?;
        let admin = free_address()?;
        let command =
            self.command(&format!("proxy --mode {mode} --to {instances} --listen {address} --admin {admin}"));
        let process = Process::start(command, &self.folder.join(format!("proxy-{mode}.log")), Output::Log)?;
        within(LIMIT.as_secs(), || http::get_text(&admin, "/metrics"))?;
        Ok(Proxy { process, address })
    }

    fn mix(&self, workloads: &[&str], options: &str) -> Result<()> {
        let seconds = LENGTH.as_secs();
        together(workloads, |workload| {
            self.finish(&format!("bench --workload {workload} {SIZES} --seconds {seconds} {options}"))
        })
    }
}

/// Does the work for all items at the same time.
fn together<T: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Result<()> + Sync,
) -> Result<()> {
    thread::scope(|scope| {
        let threads = Vec::from_iter(items.into_iter().map(|item| scope.spawn(|| work(item))));
        threads.into_iter().try_for_each(|thread| thread.join().expect("no panic"))
    })
}

fn use_files(address: &str, name: &str) -> Result<()> {
    let path = format!("/v1/files/{name}");
    http::call(address, "PUT", &path, &name.repeat(20))?;
    read_repeatedly(address, &path)
}

fn use_consul(address: &str, name: &str) -> Result<()> {
    let instance =
        json!({ "Node": name, "Address": "127.0.0.1", "Service": { "Service": "web", "Port": 1 } });
    http::call(address, "PUT", "/v1/catalog/register", &instance.to_string())?;
    http::get(address, "/v1/health/service/web?passing")?;
    let path = format!("/v1/kv/{name}");
    http::call(address, "PUT", &path, name)?;
    read_repeatedly(address, &path)
}

/// Sends several requests on one connection, which [`http`] cannot.
fn read_repeatedly(address: &str, path: &str) -> Result<()> {
    const READS: usize = 20;
    let request =
        |connection| format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: {connection}\r\n\r\n");
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all((request("keep-alive").repeat(READS - 1) + &request("close")).as_bytes())?;
    let answers = io::read_to_string(stream)?;
    ensure!(answers.matches("HTTP/1.1 200").count() == READS, "GET {path}: {answers:.300}");
    Ok(())
}

fn use_dns(address: &str) -> Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.connect(address)?;
    socket.set_read_timeout(Some(LIMIT))?;
    for _ in 0..20 {
        socket.send(QUERY)?;
        socket.recv(&mut [0; 512]).context("a DNS query has no answer")?;
    }
    Ok(())
}
