//! `bramah status`: shows every replica of the cell in one table.

pub(super) mod replicas;

use std::time::Duration;

use bramah_client::{KeyspaceStatus, ReplicaStatus, Warning};
use serde_json::{Value, json};

use self::replicas::{Replica, Reply, each_once};
use super::connect::{plain_builder, status_of_all};
use super::table;
use crate::cli::{Shared, StatusArgs};
use crate::numbers::{with_noun, with_separators};
use crate::output::{Exit, Failure, Printer};

/// From this latency on, a replica reports in its log that its disk is slow.
const SLOW_SYNC_US: u64 = 50_000;

/// Asks every replica, and shows the answers and which ones do not answer.
pub async fn run(shared: &Shared, args: StatusArgs) -> Result<(), Failure> {
    // A working replica answers quickly, and one that hangs must not use up the time for the others.
    let timeout = shared.timeout.min(Duration::from_secs(5));
    let replies = status_of_all(&plain_builder(&shared.tls), &shared.addresses, args.digest, timeout).await;
    if replies.iter().all(|(_, reply)| reply.is_err()) {
        return Err(nobody(&shared.addresses, &replies));
    }
    let replicas = each_once(replies);
    let statuses = || replicas.iter().filter_map(Replica::status);
    let Some(best) = statuses().max_by_key(|status| status.applied_index) else { return Ok(()) };
    // The replica with the newest state may be cut off, and know no leader.
    let leader = statuses().filter_map(|status| status.leader.as_ref()).max_by_key(|leader| leader.term);
    let view = View { best, leader: leader.map(|leader| leader.replica), replicas: &replicas };
    Printer { json: shared.is_json() }.answer(view.text(args.digest), view.as_json())?;
    if args.check { view.check() } else { Ok(()) }
}

/// Everything that is shown.
struct View<'a> {
    /// The status of the replica with the newest state.
    best: &'a ReplicaStatus,
    leader: Option<u64>,
    replicas: &'a [Replica],
}

pub(super) fn nobody(addresses: &[String], replies: &[Reply]) -> Failure {
    let reason =
        replies.iter().find_map(|(_, reply)| reply.as_ref().err()).map(|error| format!(" ({error})"));
    Failure {
        exit: Exit::Unavailable,
        code: "unavailable".into(),
        message: format!("no replica answers at {}{}", addresses.join(", "), reason.unwrap_or_default()),
        next: Some("start one with `bramah dev`, or give the addresses of the cell with --addresses".into()),
    }
}

impl View<'_> {
    fn committed(&self) -> u64 {
        self.best.committed_index.max(self.best.applied_index)
    }

    /// The exit code for the state of the cell. The output has already explained it.
    fn check(&self) -> Result<(), Failure> {
        match self.leader {
            None => Err(Failure { exit: Exit::OfCommand(Exit::Unavailable.code()), ..Failure::said() }),
            Some(_) if self.replicas.iter().any(needs_attention) => Err(Failure::said()),
            Some(_) => Ok(()),
        }
    }

    fn text(&self, digest: bool) -> String {
        let mut table = table::new([
            "replica",
            "address",
            "role",
            "term",
            "log",
            "applied",
            "lag",
            "snapshot",
            "log disk",
            "snapshot disk",
            "memory",
            "up",
            "program",
            "supports version",
            "state",
            "sync",
        ]);
        for replica in self.replicas {
            match &replica.reply {
                Ok(status) => table.add_row(row(replica, status, self.committed(), digest)),
                Err(_) => {
                    let mut row = vec![number(replica), replica.address.clone(), "down".to_owned()];
                    row.resize(16, String::new());
                    table.add_row(row)
                }
            };
        }
        let best = self.best;
        let leader = match self.leader {
            Some(leader) => format!("leader is replica {leader}"),
            None => "there is no leader".into(),
        };
        let counted = format!(
            "{}, {}, revision {}",
            with_noun(best.nodes, "node"),
            with_noun(best.sessions, "session"),
            with_separators(best.revision)
        );
        let problems: String = self.replicas.iter().filter_map(problem).collect();
        let upgrade = upgrade(self.replicas, best).map_or_else(String::new, |upgrade| format!("{upgrade}\n"));
        let backups =
            newest_backup(self.replicas).map_or_else(String::new, |name| format!("newest backup: {name}\n"));
        let keyspace = best.keyspace.as_ref().and_then(keyspace).unwrap_or_default();
        format!(
            "cell {}: {leader}; {counted}; version {}\n{keyspace}{problems}{upgrade}{backups}{}{}",
            best.cell,
            best.cell_version,
            table.trim_fmt(),
            warnings(self.replicas)
        )
    }

    fn as_json(&self) -> Value {
        let (best, committed) = (self.best, self.committed());
        let replicas: Vec<Value> = self
            .replicas
            .iter()
            .map(|replica| match &replica.reply {
                Ok(status) => json!({
                    "address": replica.address,
                    "up": true,
                    "replica": status.replica,
                    "version": status.version,
                    "newest_version": status.newest_version,
                    "cell_version": status.cell_version,
                    "role": status.role,
                    "term": status.leader.as_ref().map(|leader| leader.term),
                    "last_log_index": status.last_log_index,
                    "committed_index": status.committed_index,
                    "applied_index": status.applied_index,
                    "lag": committed.saturating_sub(status.applied_index),
                    "snapshot_index": status.snapshot_index,
                    "purged_index": status.purged_index,
                    "log_bytes": status.log_bytes,
                    "snapshot_bytes": status.snapshot_bytes,
                    "disk_free_bytes": status.disk_free_bytes,
                    "memory_bytes": status.memory_bytes,
                    "uptime_ms": status.uptime_ms,
                    "cpu_us": status.cpu_us,
                    "sync_us": status.sync_us,
                    "elections": status.elections,
                    "trouble": replica.trouble,
                    "warnings": status.warnings,
                    "digest": status.digest.map(|digest| format!("{digest:016x}")),
                    "digest_index": status.digest.map(|_| status.digest_index),
                    "scheduled_backups": status.scheduled_backups,
                }),
                Err(error) => json!({
                    "address": replica.address,
                    "up": false,
                    "replica": replica.number,
                    "error": error.to_string(),
                }),
            })
            .collect();
        json!({
            "cell": best.cell,
            "cell_version": best.cell_version,
            "leader": self.leader,
            "revision": best.revision,
            "nodes": best.nodes,
            "sessions": best.sessions,
            "keyspace": best.keyspace,
            "replicas": replicas,
        })
    }
}

/// A line about the keyspace, if it has been used.
fn keyspace(keyspace: &KeyspaceStatus) -> Option<String> {
    let is_used = keyspace.revision > 1 || keyspace.leases + keyspace.users > 0 || keyspace.importing;
    is_used.then(|| {
        format!(
            "etcd keyspace: {}, {}, revision {}; {} of {}{}\n",
            with_noun(keyspace.keys, "key"),
            with_noun(keyspace.leases, "lease"),
            with_separators(keyspace.revision),
            bytes(keyspace.bytes),
            bytes(keyspace.quota_bytes),
            if keyspace.importing { "; an import is under way" } else { "" },
        )
    })
}

/// The newest scheduled backup that any replica knows.
fn newest_backup(replicas: &[Replica]) -> Option<&str> {
    let known = replicas.iter().filter_map(|replica| replica.status()?.scheduled_backups.as_ref());
    let newest = known.max_by_key(|backups| backups.newest_ms)?;
    Some(&*newest.newest).filter(|name| !name.is_empty())
}

fn number(replica: &Replica) -> String {
    replica.number.map_or_else(|| "?".to_owned(), |number| number.to_string())
}

/// What is wrong with a replica, as a line above the table. Within the table it would make every row longer.
fn problem(replica: &Replica) -> Option<String> {
    let number = number(replica);
    match &replica.reply {
        Err(_) => Some(format!("replica {number} is down: {}\n", first_line(&replica.trouble))),
        Ok(_) if replica.trouble.is_empty() => None,
        Ok(_) => Some(format!("replica {number}: {}\n", replica.trouble)),
    }
}

/// What an upgrade waits for, if one is under way: the cell uses a version that all its replicas support.
fn upgrade(replicas: &[Replica], best: &ReplicaStatus) -> Option<String> {
    // A cell that has not begun yet has nothing to upgrade.
    if best.last_log_index == 0 {
        return None;
    }
    let answers = || replicas.iter().filter_map(Replica::status);
    let newest = answers().map(|status| status.newest_version).max()?;
    if newest <= best.cell_version {
        return None;
    }
    let old = answers().filter(|status| status.newest_version < newest);
    let old: Vec<String> = old.map(|status| format!("replica {}", status.replica)).collect();
    let waits_for = match replicas.iter().any(|replica| replica.reply.is_err()) {
        _ if !old.is_empty() => format!("once it is supported by {}", old.join(", ")),
        true => "once all replicas answer".to_owned(),
        // It waits for no replica. This also happens in a new cell.
        false => return None,
    };
    Some(format!("an upgrade is under way: the cell moves to version {newest} {waits_for}"))
}

/// The warnings about which somebody has to do something soon. Plain text is not among them, because many cells use it on
/// purpose.
pub(super) fn urgent_warnings(status: &ReplicaStatus) -> impl Iterator<Item = &Warning> {
    status.warnings.iter().filter(|warning| warning.about != "plain_text")
}

fn needs_attention(replica: &Replica) -> bool {
    let warns = replica.status().is_some_and(|status| urgent_warnings(status).next().is_some());
    warns || !replica.trouble.is_empty()
}

/// What an operator should know although the replicas work, one line for each.
fn warnings(replicas: &[Replica]) -> String {
    let of_replica = |status: &ReplicaStatus| {
        let line = |warning: &Warning| format!("\nreplica {}: {}", status.replica, warning.text);
        status.warnings.iter().map(line).collect::<String>()
    };
    replicas.iter().filter_map(Replica::status).map(of_replica).collect()
}

fn row(replica: &Replica, status: &ReplicaStatus, committed: u64, digest: bool) -> Vec<String> {
    let mut state = String::from(if replica.trouble.is_empty() { "well" } else { "see above" });
    if let (true, Some(sum)) = (digest, status.digest) {
        state = format!("{state}; digest {sum:016x} at {}", status.digest_index);
    }
    vec![
        status.replica.to_string(),
        replica.address.clone(),
        status.role.clone(),
        status.leader.as_ref().map_or(0, |leader| leader.term).to_string(),
        status.last_log_index.to_string(),
        status.applied_index.to_string(),
        committed.saturating_sub(status.applied_index).to_string(),
        status.snapshot_index.to_string(),
        bytes(status.log_bytes),
        bytes(status.snapshot_bytes),
        bytes(status.memory_bytes),
        duration(Duration::from_millis(status.uptime_ms)),
        status.version.clone(),
        status.newest_version.to_string(),
        state,
        status.sync_us.map(sync).unwrap_or_default(),
    ]
}

pub(super) fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().to_owned()
}

/// A size in readable form.
pub(super) fn bytes(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut size = bytes as f64;
    let mut unit = 0;
    while size >= 1024.0 && unit + 1 < UNITS.len() {
        size /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{bytes} B") } else { format!("{size:.1} {}", UNITS[unit]) }
}

/// The latency of a sync in readable form, and whether it is high.
fn sync(microseconds: u64) -> String {
    match microseconds {
        0..10_000 => format!("{:.1} ms", microseconds as f64 / 1e3),
        10_000..SLOW_SYNC_US => format!("{} ms", microseconds / 1_000),
        _ => format!("{} ms: slow", microseconds / 1_000),
    }
}

/// A duration in readable form, with its two largest units.
pub(super) fn duration(length: Duration) -> String {
    let seconds = length.as_secs();
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m {}s", seconds % 60),
        (0, _, _) => format!("{hours}h {minutes}m"),
        _ => format!("{days}d {hours}h"),
    }
}

#[cfg(test)]
mod tests {
    use bramah_client::Error;

    use super::*;

    #[test]
    fn an_upgrade_says_what_it_waits_for() {
        let replica = |replica, cell_version, newest_version| {
            let mut status = ReplicaStatus::default();
            (status.replica, status.cell_version, status.newest_version) =
                (replica, cell_version, newest_version);
            status.last_log_index = 1;
            status
        };
        let says = |replicas: [ReplicaStatus; 2], one_is_down: bool| {
            let best = replicas[0].clone();
            let mut replies: Vec<_> = replicas.map(|status| (String::new(), Ok(status))).into();
            if one_is_down {
                replies.push((String::new(), Err(Error::InvalidArgument { message: String::new() })));
            }
            upgrade(&each_once(replies), &best)
        };
        assert_eq!(says([replica(1, 2, 2), replica(2, 2, 2)], true), None);
        assert_eq!(says([replica(1, 1, 2), replica(2, 1, 2)], false), None);
        for (last, down, waits_for) in
            [(1, true, "once it is supported by replica 2"), (2, true, "once all replicas answer")]
        {
            let text = says([replica(1, 1, 2), replica(2, 1, last)], down).expect("it is under way");
            assert!(text.ends_with(&format!("to version 2 {waits_for}")), "{text}");
        }
        let mut new = replica(1, 1, 2);
        new.last_log_index = 0;
        assert_eq!(says([new, replica(2, 1, 1)], true), None, "a cell that has not begun");
    }

    /// On a narrow terminal each row of the table takes several lines, and the reason must not be between them.
    #[test]
    fn what_is_wrong_is_above_the_table() {
        let mut status = ReplicaStatus::default();
        (status.replica, status.trouble) = (1, "the disk is full".to_owned());
        let silent = Err(Error::InvalidArgument { message: "no answer".to_owned() });
        let replicas = each_once(vec![("a:1".to_owned(), Ok(status.clone())), ("b:1".to_owned(), silent)]);
        let text = View { best: &status, leader: None, replicas: &replicas }.text(false);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[1..3], ["replica 1: the disk is full", "replica ? is down: no answer"], "{text}");
        assert_eq!((text.matches("the disk is full").count(), text.matches("no answer").count()), (1, 1));
    }

    #[test]
    fn warnings_come_after_the_table() {
        let warning = |about: &str, text: &str| {
            let mut warning = Warning::default();
            (warning.about, warning.text) = (about.to_owned(), text.to_owned());
            warning
        };
        let replicas = |warnings: &[Warning]| {
            let mut status = ReplicaStatus::default();
            (status.replica, status.warnings) = (2, warnings.to_vec());
            status.leader = Some(bramah_client::Leader::default());
            each_once(vec![("a:1".into(), Ok(status))])
        };
        let plain = warning("plain_text", "one");
        let only_plain = replicas(std::slice::from_ref(&plain));
        let both = replicas(&[plain, warning("backup", "two")]);
        assert_eq!(warnings(&both), "\nreplica 2: one\nreplica 2: two");
        assert!(needs_attention(&both[0]) && !needs_attention(&only_plain[0]));
    }

    #[test]
    fn sizes_and_times_are_short() {
        assert_eq!(bytes(0), "0 B");
        assert_eq!(bytes(1_536), "1.5 KiB");
        assert_eq!(bytes(64 << 20), "64.0 MiB");
        assert_eq!([420, 12_900, 412_000].map(sync), ["0.4 ms", "12 ms", "412 ms: slow"]);
        assert_eq!(duration(Duration::from_secs(59)), "59s");
        assert_eq!(duration(Duration::from_secs(3_661)), "1h 1m");
        assert_eq!(duration(Duration::from_secs(90_000)), "1d 1h");
    }
}
