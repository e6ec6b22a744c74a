//! The settings of a replica: one table, four sources, and one type with the checked values.

mod setting;
pub mod table;
pub mod topics;
pub mod value;
mod given;
mod places;
pub mod file;
pub mod source;
pub mod backups;
mod encryption;
mod callers;
mod telemetry;
pub mod etcd;
pub mod consul;
mod agreement;
mod reach;
pub mod page;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use self::backups::{BackupPlace, BackupSettings, RestoreSettings};
pub use source::{SettingError, Values};
pub use value::MemberAddresses;

/// The checked settings of a replica.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Name of the cell.
    pub cell: String,
    /// Number of this replica.
    pub replica: u64,
    /// The data folder.
    pub data: PathBuf,
    /// Address to listen on for clients.
    pub clients_listen: String,
    /// Address to listen on for the other replicas.
    pub peers_listen: String,
    /// The replicas that the cell starts with, including this one.
    pub members: Vec<MemberAddresses>,
    /// Whether to start a new cell if the data folder is empty.
    pub bootstrap: bool,
    /// Whether a new cell needs an answer from each member.
    pub bootstrap_unanimous: bool,
    /// Peers' addresses of some replicas of the cell to join.
    pub join: Vec<String>,
    /// Whether to start with an empty data folder, and be repaired by the other replicas.
    pub replace: bool,
    /// Time between two heartbeats.
    pub heartbeat: Duration,
    /// Minimum time without a heartbeat before an election.
    pub election_min: Duration,
    /// Maximum time without a heartbeat before an election.
    pub election_max: Duration,
    /// How long the log of the leader may wait for its disk.
    pub slow_disk: Duration,
    /// Time between two comparisons of the state of all replicas.
    pub digest_interval: Duration,
    /// Keep the cell at this version.
    pub hold_version: Option<u32>,
    /// Size of one file of the log.
    pub log_segment_bytes: u64,
    /// Amount of log between two snapshots.
    pub snapshot_log_bytes: u64,
    /// Maximum number of client connections.
    pub max_connections: u64,
    /// The file with the key that verifies clients' tokens.
    pub token_key_file: Option<PathBuf>,
    /// TLS, further keys for tokens, the audit log and traces.
    pub options: bramah_server::ServerOptions,
    /// Addresses on which to answer DNS queries.
    pub dns_listen: Vec<std::net::SocketAddr>,
    /// The domain after the name of the cell in DNS.
    pub dns_domain: String,
    /// How long DNS answers may be cached.
    pub dns_ttl: Duration,
    /// Whether DNS names all instances of a service that has no healthy one.
    pub dns_names_unhealthy: bool,
    /// Resolvers for other domains.
    pub dns_forward: Vec<std::net::SocketAddr>,
    /// Scheduled backups.
    pub backups: Option<BackupSettings>,
    /// Whether the replica creates their folder.
    creates_backup_folder: bool,
    /// Where a cell whose data folders are empty begins.
    pub restore: Option<RestoreSettings>,
    /// Time to stop properly.
    pub stop_timeout: Duration,
    /// The filter for log messages.
    pub log_level: String,
    /// Whether to log in JSON.
    pub log_json: bool,
    /// Probable mistakes, as messages for people.
    pub warnings: Vec<String>,
}

impl Settings {
    /// Parses and checks the values.
    pub fn from_values(values: Values) -> Result<Self, SettingError> {
        let text = |key| values.require(key).map(|given| given.value);
        // A replica that joins a cell learns the members from it.
        let members = if values.get("join").is_none() { &["members"][..] } else { &[] };
        values.require_all(&[&["cell", "replica", "data"], members].concat())?;
        let replica = values.parse("replica", value::number)?;
        let join = match values.get("join") {
            Some(_) => values.parse("join", value::addresses)?,
            None => Vec::new(),
        };
        let members = match values.get("members") {
            None if !join.is_empty() => Vec::new(),
            _ => values.parse("members", value::members)?,
        };
        if members.is_empty() {
            refuse_advertised(&values)?;
        } else if join.is_empty() || members.iter().any(|member| member.id == replica) {
            let own = own_member(replica, &members)?;
            check_advertised(&values, "clients.advertise", &own.clients)?;
            check_advertised(&values, "peers.advertise", &own.peers)?;
        }
        let list = |key| match values.get(key) {
            Some(_) => values.parse(key, value::socket_addresses),
            None => Ok(Vec::new()),
        };
        let hold_version = match values.get("hold_version") {
            // A value that is too large for the type is also too large for any program.
            Some(_) => Some(values.parse("hold_version", value::number)?.try_into().unwrap_or(u32::MAX)),
            None => None,
        };
        let mut options = encryption::options(&values)?;
        telemetry::add_to(&mut options, &values)?;
        options.consul = consul::options(&values)?;
        options.etcd = etcd::options(&values)?;
        if values.get("memory_limit").is_some() {
            options.memory_limit = Some(values.parse("memory_limit", value::memory_limit)?);
        }
        options.leader_priority = Some(values.parse("leader_priority", value::priority)?);
        options.replace_after = Some(values.parse("replace_after", crate::input::duration)?);
        callers::add_to(&mut options, &values)?;
        options.shared_settings = agreement::shared(&values);
        let settings = Settings {
            cell: text("cell")?,
            replica,
            data: PathBuf::from(text("data")?),
            clients_listen: text("clients.listen")?,
            peers_listen: text("peers.listen")?,
            members,
            bootstrap: values.parse("bootstrap", value::switch)?,
            bootstrap_unanimous: values.parse("bootstrap_unanimous", value::switch)?,
            join,
            replace: values.parse("replace", value::switch)?,
            heartbeat: values.parse("heartbeat", value::duration)?,
            election_min: values.parse("election_min", value::duration)?,
            election_max: values.parse("election_max", value::duration)?,
            slow_disk: values.parse("slow_disk", value::duration)?,
            digest_interval: values.parse("digest_interval", value::duration)?,
            hold_version,
            log_segment_bytes: values.parse("log.segment_bytes", value::bytes)?,
            snapshot_log_bytes: values.parse("snapshot.log_bytes", value::bytes)?,
            max_connections: values.parse("max_connections", value::number)?,
            token_key_file: values.get("token_key_file").map(|given| PathBuf::from(given.value)),
            options,
            dns_listen: list("dns.listen")?,
            dns_domain: text("dns.domain")?,
            dns_ttl: values.parse("dns.ttl", value::duration)?,
            dns_names_unhealthy: text("dns.none_healthy")? == "all",
            dns_forward: list("dns.forward")?,
            backups: BackupSettings::from_values(&values, &PathBuf::from(text("data")?))?,
            creates_backup_folder: values.parse("backup.create_folder", value::switch)?,
            restore: RestoreSettings::from_values(&values)?,
            stop_timeout: values.parse("stop_timeout", value::duration)?,
            log_level: text("log_level")?,
            log_json: text("log_format")? == "json",
            warnings: values.warnings,
        };
        settings.checked()
    }

    /// The folder for backups, if the replica is to create it.
    pub fn backup_folder_to_create(&self) -> Option<&Path> {
        match &self.backups.as_ref()?.to {
            BackupPlace::Folder(folder) => self.creates_backup_folder.then_some(folder),
            BackupPlace::S3 { .. } => None,
        }
    }

    fn checked(mut self) -> Result<Self, SettingError> {
        self.check_cell()?;
        self.check_members()?;
        self.check_times()?;
        self.check_sizes()?;
        self.check_addresses()?;
        if self.bootstrap && !self.join.is_empty() {
            return Err(SettingError::new(
                "`bootstrap` and `join` are both set: a replica either starts a new cell or joins an existing one",
            ));
        }
        if self.members.len().is_multiple_of(2) && !self.members.is_empty() {
            let many = self.members.len();
            let fewer = self.members.len() - 1;
            self.warnings.push(format!(
                "{many} members survive no more failures than {fewer}, but there is one more that can fail: use an odd number",
            ));
        }
        Ok(self)
    }

    fn check_cell(&self) -> Result<(), SettingError> {
        check_cell_name(&self.cell).map_err(|error| SettingError::new(format!("`cell`: {error}")))
    }

    fn check_members(&self) -> Result<(), SettingError> {
        let mut ids = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        for member in &self.members {
            if !ids.insert(member.id) {
                return Err(SettingError::new(format!(
                    "`members` lists replica {} twice: give each replica its own ID",
                    member.id
                )));
            }
            for address in [&member.peers, &member.clients] {
                if !addresses.insert(address) {
                    return Err(SettingError::new(format!(
                        "`members` contains {address} twice: each replica needs its own peer and client addresses"
                    )));
                }
            }
        }
        Ok(())
    }

    fn check_times(&self) -> Result<(), SettingError> {
        if self.heartbeat < Duration::from_millis(5) {
            return Err(SettingError::new(format!(
                "`heartbeat` is {:?}; it must be at least 5ms",
                self.heartbeat
            )));
        }
        if self.election_min < 2 * self.heartbeat {
            return Err(SettingError::new(format!(
                "`election_min` ({:?}) must be at least twice `heartbeat` ({:?}); otherwise one late heartbeat deposes a healthy leader",
                self.election_min, self.heartbeat
            )));
        }
        if self.election_max <= self.election_min {
            return Err(SettingError::new(format!(
                "`election_max` ({:?}) must be longer than `election_min` ({:?}); otherwise all followers start an election at the same time",
                self.election_max, self.election_min
            )));
        }
        if self.stop_timeout.is_zero() {
            return Err(SettingError::new(
                "`stop_timeout` is 0s: give the replica time to hand over leadership, such as 10s",
            ));
        }
        Ok(())
    }

    fn check_sizes(&self) -> Result<(), SettingError> {
        const MIN_SEGMENT_BYTES: u64 = 1 << 20;
        const MAX_SEGMENT_BYTES: u64 = 1 << 30;
        let segment = self.log_segment_bytes;
        if !(MIN_SEGMENT_BYTES..=MAX_SEGMENT_BYTES).contains(&segment) || !segment.is_multiple_of(4096) {
            return Err(SettingError::new(format!(
                "`log.segment_bytes` is {segment}; it must be a multiple of 4KiB from 1MiB to 1GiB"
            )));
        }
        if self.snapshot_log_bytes < MIN_SEGMENT_BYTES {
            return Err(SettingError::new(format!(
                "`snapshot.log_bytes` is {}; it must be at least 1MiB",
                self.snapshot_log_bytes
            )));
        }
        Ok(())
    }

    fn check_addresses(&self) -> Result<(), SettingError> {
        let same_port = self.clients_listen == self.peers_listen && !self.clients_listen.ends_with(":0");
        if same_port {
            return Err(SettingError::new(format!(
                "`clients.listen` and `peers.listen` are both {}: use a different peer port",
                self.peers_listen
            )));
        }
        Ok(())
    }
}

/// Checks the name of a cell.
pub fn check_cell_name(name: &str) -> Result<(), String> {
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '.');
    if name.is_empty() || name.len() > 64 || !name.chars().all(good) || name == "local" {
        return Err(format!(
            "{name:?} is not a valid name; use 1 to 64 characters of a-z, 0-9, '-' and '.', but not `local`, which clients use for the cell they are connected to",
        ));
    }
    Ok(())
}

/// The entry of this replica in `members`.
fn own_member(replica: u64, members: &[MemberAddresses]) -> Result<&MemberAddresses, SettingError> {
    members.iter().find(|member| member.id == replica).ok_or_else(|| {
        let ids: Vec<String> = members.iter().map(|member| member.id.to_string()).collect();
        SettingError::new(format!(
            "`members` lists {}, but not this replica, {replica}: add it, or correct `replica`",
            ids.join(", "),
        ))
    })
}

/// A replica that joins a cell is reached at the address in `bramah member add`, so there is nothing to
/// compare with.
fn refuse_advertised(values: &Values) -> Result<(), SettingError> {
    match ["clients.advertise", "peers.advertise"].iter().find_map(|key| values.get(key)) {
        Some(given) => Err(source::describe(
            &given,
            "it is compared with `members`, which is not set; `bramah member add` sets the addresses of a replica that joins",
        )),
        None => Ok(()),
    }
}

/// The advertised address comes from `members`. If it is set, too, it must be the same.
fn check_advertised(values: &Values, key: &str, member: &str) -> Result<(), SettingError> {
    let Some(given) = values.get(key) else {
        return Ok(());
    };
    let address = &given.value;
    if !value::is_dialable(address) {
        return Err(source::describe(
            &given,
            &format!(
                "{address} is not an address that others can connect to; give the address at which they reach it"
            ),
        ));
    }
    if !address.eq_ignore_ascii_case(member) {
        return Err(source::describe(
            &given,
            &format!(
                "{address} differs from the address of this replica in `members`, {member}: use the same address in both"
            ),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
