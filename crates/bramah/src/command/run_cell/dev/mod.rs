//! `bramah dev`: runs one or several cells in this process, for development. The data stays.

mod several;

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bramah_server::{CertificateFiles, Member, PortTls, Server, ServerConfig, ServerOptions, Tuning, dns};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::cli::{DevArgs, Shared};
use crate::command::helpers::process::Signals;
use crate::command::secure::cert::LocalFiles;
use crate::output::{Failure, Printer};

const CELL: &str = "dev";
const STOP_LIMIT: Duration = Duration::from_secs(10);
/// Difference between the ports of two replicas, with room for further ports of a replica in the future.
const PORTS_PER_REPLICA: u16 = 10;
/// Difference between the ports of two cells.
const PORTS_PER_CELL: u16 = 100;
/// Where the clients of etcd look unless they are told otherwise.
const ETCD_ADDRESS: &str = "127.0.0.1:2379";

/// The flags with which the cell in a data folder was created. They must stay the same, because the replicas
/// know each other by their addresses.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct CellFlags {
    replicas: u64,
    port_base: u16,
    /// Empty without `--cells`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    cells: Vec<String>,
}

/// One of the cells.
struct DevCell {
    name: String,
    data: PathBuf,
    replicas: u64,
    port_base: u16,
}

/// Starts the cells, prints how to use them, and stops them on a signal.
pub async fn run(shared: &Shared, args: DevArgs) -> Result<(), Failure> {
    let names = args.cells.as_deref().map(several::names).transpose()?.unwrap_or_default();
    let flags = CellFlags { replicas: args.replicas, port_base: args.port_base, cells: names };
    check_flags(&args.data, &flags)?;
    let cells = flags.lay_out(&args.data);
    let first = &cells[0];
    crate::command::helpers::process::raise_open_files_limit();
    let mut signals = Signals::install()?;
    let files = args.tls.then(|| LocalFiles::create(&args.data.join("tls"), CELL)).transpose()?;
    let authority = files.as_ref().map(|files| files.authority.as_path());
    let mut options = files.as_ref().map(options).unwrap_or_default();
    let credentials = options.mirror_credentials.insert(args.data.join("credentials"));
    make_fence_password(&credentials.join("_etcd"))?;
    if let Some(authority) = authority.filter(|_| cells.len() > 1) {
        several::trust(authority, &cells, credentials)?;
    }
    options.etcd.progress_interval = args.etcd_progress_interval;
    options.etcd.listen = args.etcd_listen.clone().or_else(|| free_etcd_address(first, ETCD_ADDRESS));
    let etcd_address = options.etcd.listen.clone().unwrap_or_else(|| first.clients(1));
    options.consul.listen.clone_from(&args.consul_listen);
    options.consul.check_networks.clone_from(&args.consul_check_networks);
    let mut dns = args.dns_listen.map(|address| dns::Settings {
        listen: vec![address],
        ..dns::Settings::new(&first.name, "internal")
    });
    let mut servers = Vec::new();
    for cell in &cells {
        for replica in 1..=cell.replicas {
            let token_key_file = args.token_key_file.clone();
            let config = ServerConfig { token_key_file, dns: dns.take(), ..config(cell, replica) };
            servers.push(Server::start_with(config, options.clone()).await?);
            (options.etcd.listen, options.consul.listen) = (None, None);
        }
    }
    several::introduce(&args.data, &cells, authority).await?;
    let answer = json!({
        "cell": first.name,
        "addresses": first.addresses(),
        "data": args.data,
        "ca_file": authority,
        "etcd_address": etcd_address,
        "consul_address": args.consul_listen,
        "dns_address": servers[0].dns_addresses().first(),
        "cells": Vec::from_iter(cells.iter().map(|cell| json!({ "cell": cell.name, "addresses": cell.addresses() }))),
    });
    let text = match cells.len() {
        1 => greeting(&args.data, &first.addresses(), &etcd_address, authority),
        _ => several::greeting(&args.data, &cells, authority),
    };
    let others = [
        ("Consul's API", args.consul_listen),
        ("DNS", servers[0].dns_addresses().first().map(ToString::to_string)),
    ];
    let text = text
        + &String::from_iter(
            others.into_iter().filter_map(|(what, at)| Some(format!("\n{what} is at {}.", at?))),
        );
    Printer { json: shared.is_json() }.answer(text, answer)?;

    signals.next().await;
    let stopping = async {
        // One after the other, so that each can hand over leadership to one that is still running.
        for server in servers {
            server.stop().await;
        }
    };
    tokio::select! {
        () = stopping => Ok(()),
        () = signals.next() => std::process::exit(crate::output::Exit::Refused.code().into()),
        () = tokio::time::sleep(STOP_LIMIT) => {
            Failure::refused(format!("the cell did not stop within {STOP_LIMIT:?}")).write(shared.is_json());
            std::process::exit(crate::output::Exit::Refused.code().into())
        }
    }
}

impl CellFlags {
    fn lay_out(&self, data: &Path) -> Vec<DevCell> {
        let cell = |name: &str, data, place: u16| DevCell {
            name: name.to_owned(),
            data,
            replicas: self.replicas,
            port_base: self.port_base + place * PORTS_PER_CELL,
        };
        if self.cells.is_empty() {
            return vec![cell(CELL, data.to_owned(), 0)];
        }
        self.cells
            .iter()
            .zip(0..)
            .map(|(name, place)| cell(name, data.join(format!("cell-{name}")), place))
            .collect()
    }
}

impl DevCell {
    fn addresses(&self) -> Vec<String> {
        (1..=self.replicas).map(|replica| self.clients(replica)).collect()
    }

    fn clients(&self, replica: u64) -> String {
        self.address(replica, 0)
    }

    fn peers(&self, replica: u64) -> String {
        self.address(replica, 1)
    }

    fn address(&self, replica: u64, offset: u16) -> String {
        // At most 65,000 + 421, because `--port-base` and `--cells` are limited.
        format!("127.0.0.1:{}", self.port_base + (replica as u16 - 1) * PORTS_PER_REPLICA + offset)
    }
}

/// A move from etcd needs this file. An existing one stays, because it may open a fence.
fn make_fence_password(folder: &Path) -> Result<(), Failure> {
    let file = folder.join("fence-password");
    if file.exists() {
        return Ok(());
    }
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
    made.and_then(|()| std::fs::write(&file, format!("{:032x}\n", rand::random::<u128>())))
        .map_err(|error| Failure::refused(format!("cannot write {}: {error}", file.display())))
}

/// etcd's address, if it is free. A cell on other ports than the default ones leaves it alone, because it runs beside
/// other cells, or in a test.
fn free_etcd_address(cell: &DevCell, address: &str) -> Option<String> {
    let is_default = crate::cli::DEFAULT_ADDRESSES.starts_with(&cell.clients(1));
    (is_default && std::net::TcpListener::bind(address).is_ok()).then(|| address.to_owned())
}

/// All replicas of all cells have the same certificate.
fn options(files: &LocalFiles) -> ServerOptions {
    let certificate = CertificateFiles { certificates: files.member.clone(), key: files.member.clone() };
    let tls = PortTls { certificate, authorities: Some(files.authority.clone()) };
    let mut options = ServerOptions::default();
    (options.clients_tls, options.peers_tls) = (Some(tls.clone()), Some(tls));
    options.member_name = Some(format!("member.{CELL}.bramah"));
    options
}

fn config(cell: &DevCell, replica: u64) -> ServerConfig {
    let members = (1..=cell.replicas).map(|member| {
        let addresses = Member { peer_address: cell.peers(member), client_address: cell.clients(member) };
        (member, addresses)
    });
    ServerConfig {
        cell: cell.name.clone(),
        replica,
        data: cell.data.join(format!("replica-{replica}")),
        clients_listen: cell.clients(replica),
        peers_listen: cell.peers(replica),
        members: members.collect(),
        bootstrap: true,
        replace: false,
        join: Vec::new(),
        max_connections: 4_096,
        token_key_file: None,
        dns: None,
        tuning: Tuning::default(),
    }
}

/// Records the flags in the folder, or checks that they are the same as before.
fn check_flags(data: &Path, flags: &CellFlags) -> Result<(), Failure> {
    let path = data.join("dev.toml");
    let cannot = |what: &str, error: &dyn std::fmt::Display| {
        Failure::refused(format!("cannot {what} {}: {error}", path.display()))
    };
    match std::fs::read_to_string(&path) {
        Ok(text) => {
            let made: CellFlags = toml::from_str(&text).map_err(|error| cannot("parse", &error))?;
            if made == *flags {
                return Ok(());
            }
            let cells = match made.cells.is_empty() {
                true => "and without --cells".to_owned(),
                false => format!("--cells {}", made.cells.join(",")),
            };
            Err(Failure::usage(format!(
                "{} contains a cell that was created with --replicas {} --port-base {} {cells}",
                data.display(),
                made.replicas,
                made.port_base
            ))
            .with_next("use the same flags, or choose another folder with --data"))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            std::fs::create_dir_all(data).map_err(|error| cannot("create the folder of", &error))?;
            let text = toml::to_string(flags).map_err(|error| cannot("write", &error))?;
            std::fs::write(&path, text).map_err(|error| cannot("write", &error))
        }
        Err(error) => Err(cannot("read", &error)),
    }
}

/// The flags with which a command reaches a cell, each after a space.
fn client_flags(addresses: &[String], authority: Option<&Path>) -> String {
    let is_default = crate::cli::DEFAULT_ADDRESSES.starts_with(&addresses[0]);
    let addresses = (!is_default).then(|| format!(" --addresses {}", addresses.join(",")));
    addresses.into_iter().chain(authority.map(|file| format!(" --ca-file {}", file.display()))).collect()
}

fn greeting(data: &Path, addresses: &[String], etcd_address: &str, authority: Option<&Path>) -> String {
    let list = addresses.join(",");
    let flag = client_flags(addresses, authority);
    let scheme = if authority.is_some() { "https" } else { "http" };
    let etcdctl = match authority {
        Some(authority) => {
            format!("etcdctl --endpoints https://{etcd_address} --cacert {}", authority.display())
        }
        None if etcd_address == ETCD_ADDRESS => "etcdctl".to_owned(),
        None => format!("etcdctl --endpoints {etcd_address}"),
    };
    format!(
        "The cell is running: {} replica{} at {list}, data in {}.\n\nUse it from another terminal:\n  \
         bramah{flag} counter incr /visits\n  bramah{flag} set /greeting hello\n  bramah{flag} \
         status\n  {etcdctl} put greeting hello\n\nIts dashboard is at {scheme}://{}/\nStop it with Ctrl-C; the data stays.",
        addresses.len(),
        if addresses.len() == 1 { "" } else { "s" },
        data.display(),
        addresses[0],
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn last_cell(port_base: u16, cells: usize) -> DevCell {
        let flags = CellFlags { replicas: 3, port_base, cells: vec![String::new(); cells] };
        flags.lay_out(Path::new("")).pop().expect("a cell")
    }

    #[test]
    fn a_cell_on_the_default_ports_takes_that_of_etcd_if_it_is_free() {
        let (cell, free) = (last_cell(7501, 0), "127.0.0.1:0");
        assert_eq!(free_etcd_address(&cell, free).as_deref(), Some(free));
        let taken = std::net::TcpListener::bind(free).expect("a port");
        assert_eq!(free_etcd_address(&cell, &taken.local_addr().expect("an address").to_string()), None);
        assert_eq!(free_etcd_address(&last_cell(8501, 0), free), None);
    }

    #[test]
    fn a_folder_keeps_the_flags_of_its_cell() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let data = folder.path().join("cell");
        let flags = CellFlags { replicas: 3, port_base: 7501, cells: Vec::new() };
        check_flags(&data, &flags).expect("a new folder");
        check_flags(&data, &flags).expect("the same flags");
        check_flags(&data, &CellFlags { cells: vec!["a".to_owned()], ..flags }).expect_err("other cells");
        let failure = check_flags(&data, &CellFlags { replicas: 1, ..flags }).expect_err("other flags");
        assert!(failure.message.contains("--replicas 3 --port-base 7501"), "{}", failure.message);
    }

    #[test]
    fn the_highest_port_base_leaves_room() {
        assert_eq!(last_cell(65_000, 5).peers(3), "127.0.0.1:65421");
        assert_eq!(last_cell(7501, 0).clients(2), "127.0.0.1:7511");
    }
}
