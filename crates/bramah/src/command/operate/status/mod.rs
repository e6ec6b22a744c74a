//! `bramah status`: shows every replica of the cell in one table.

pub(crate) mod survey;

use std::collections::BTreeMap;
use std::time::Duration;

use bramah_client::diagnosis::{Problem, SLOW_SYNC_US, Severity, is_urgent};
use bramah_client::{ConsulStatus, KeyspaceStatus, ReplicaStatus, Warning};
use serde_json::{Value, json};

use self::survey::{Replica, Survey, link_json, problem_json};
use crate::cli::{Shared, StatusArgs};
use crate::command::helpers::connect::{status_builder, status_replies_of_all};
use crate::command::helpers::table;
use crate::command::helpers::wording::nobody;
use crate::numbers::{bytes, with_noun, with_separators};
use crate::output::{Exit, Failure, Printer};

/// Asks every replica, and shows the answers and which ones do not answer.
pub async fn run(shared: &Shared, args: StatusArgs) -> Result<(), Failure> {
    // A working replica answers quickly, and one that hangs must not use up the time for the others.
    let timeout = shared.timeout.min(Duration::from_secs(5));
    let replies =
        status_replies_of_all(&status_builder(shared), &shared.addresses, args.digest, timeout).await;
    if replies.iter().all(|(_, reply)| reply.is_err()) {
        return Err(nobody(&shared.addresses, &replies));
    }
    let mut survey = Survey::of(replies);
    let leader = survey
        .replicas
        .iter()
        .find(|it| it.reply.is_ok() && it.number.is_some() && it.number == survey.leader);
    let leader = leader.map(|it| it.address.clone());
    let (mounts, unusable) =
        crate::command::other_cells::mount::live_mounts(shared, leader.as_deref()).await.unzip();
    survey.problems.extend(unusable.into_iter().flatten());
    survey.problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    let Some(best) = survey.best() else { return Ok(()) };
    let view = View { best, survey: &survey, mounts };
    let mut text = view.text(args.digest);
    let mut json = view.as_json();
    crate::command::other_cells::mirror::add_to_status(shared, leader.as_deref(), &mut text, &mut json).await;
    Printer { json: shared.is_json() }.answer(text, json)?;
    if args.check { view.check() } else { Ok(()) }
}

/// Everything that is shown.
struct View<'a> {
    /// The status of the replica with the newest state.
    best: &'a ReplicaStatus,
    survey: &'a Survey,
    mounts: Option<Vec<bramah_client::Mount>>,
}

impl View<'_> {
    /// The exit code for the state of the cell. The output has already explained it.
    fn check(&self) -> Result<(), Failure> {
        match self.survey.problems.first().map(|worst| worst.severity) {
            None | Some(Severity::Notice) => Ok(()),
            Some(Severity::Unavailable) => {
                Err(Failure { exit: Exit::OfCommand(Exit::Unavailable.code()), ..Failure::said() })
            }
            Some(_) => Err(Failure::said()),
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
            "binary",
            "supports version",
            "state",
            "sync",
        ]);
        let replicas = &self.survey.replicas;
        for replica in replicas {
            match &replica.reply {
                Ok(status) => table.add_row(row(replica, status, self.survey.is_well(replica), digest)),
                Err(_) => {
                    let mut row = vec![number(replica), replica.address.clone(), "down".to_owned()];
                    row.resize(16, String::new());
                    table.add_row(row)
                }
            };
        }
        let best = self.best;
        let leader = match self.survey.leader {
            Some(leader) => format!("leader is replica {leader}"),
            None => "there is no leader".into(),
        };
        let counted = format!(
            "{}, {}, revision {}",
            with_noun(best.nodes, "node"),
            with_noun(best.sessions, "session"),
            with_separators(best.revision)
        );
        let problems: String = self.survey.problems.iter().map(problem).collect();
        let upgrade = upgrade(replicas, best).map_or_else(String::new, |upgrade| format!("{upgrade}\n"));
        let backups = backups(replicas);
        let mounts: String =
            self.mounts.iter().flatten().map(crate::command::other_cells::mount::status_line).collect();
        let keyspace = best.keyspace.as_ref().and_then(keyspace).unwrap_or_default();
        let consul = best.consul.map(consul).unwrap_or_default();
        format!(
            "cell {}: {leader}; {counted}; version {}\n{keyspace}{consul}{mounts}{problems}{upgrade}{backups}{}{}",
            best.cell,
            best.cell_version,
            table.trim_fmt(),
            warnings(replicas)
        )
    }

    fn as_json(&self) -> Value {
        let best = self.best;
        let replicas: Vec<Value> = self
            .survey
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
                    "leader_priority": replica.priority,
                    "term": status.leader.as_ref().map(|leader| leader.term),
                    "last_log_index": status.last_log_index,
                    "committed_index": status.committed_index,
                    "applied_index": status.applied_index,
                    "lag": replica.lag,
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
                    "links": replica.links.iter().map(link_json).collect::<Value>(),
                }),
                Err(error) => json!({
                    "address": replica.address,
                    "up": false,
                    "replica": replica.number,
                    "error": error,
                }),
            })
            .collect();
        json!({
            "cell": best.cell,
            "cell_version": best.cell_version,
            "history": (best.history != 0).then(|| format!("{:016x}", best.history)),
            "leader": self.survey.leader,
            "mounts": self.mounts,
            "revision": best.revision,
            "nodes": best.nodes,
            "sessions": best.sessions,
            "keyspace": best.keyspace,
            "consul": best.consul,
            "problems": self.survey.problems.iter().map(problem_json).collect::<Value>(),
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

fn consul(consul: ConsulStatus) -> String {
    let keys = with_noun(consul.keys, "key");
    let sessions = with_noun(consul.sessions, "session");
    format!("Consul's API: {keys}, {sessions}; {}\n", bytes(consul.bytes))
}

/// Lines about the newest scheduled backup and the archive, as far as any replica knows them.
fn backups(replicas: &[Replica]) -> String {
    let known = || replicas.iter().filter_map(|replica| replica.status()?.scheduled_backups.as_ref());
    let named = replicas
        .iter()
        .filter_map(Replica::status)
        .filter_map(|status| Some((status.scheduled_backups.as_ref()?, status.clock_ms)));
    let newest =
        named.filter(|(backups, _)| !backups.newest.is_empty()).max_by_key(|(backups, _)| backups.newest_ms);
    let newest = newest.map(|(backups, clock_ms)| {
        // Without a shared place, `age_ms` may be that of a backup on another host.
        let age_ms = clock_ms.map(|now_ms| now_ms.saturating_sub(backups.newest_ms)).or(backups.age_ms);
        let age = age_ms.map(|age_ms| format!(", {} old", roughly(age_ms))).unwrap_or_default();
        format!("newest backup: {}{age}\n", backups.newest)
    });
    let lag = known().filter_map(|backups| backups.archive_lag_ms).min();
    let archive = lag.map(|lag_ms| format!("log archive: {} behind\n", roughly(lag_ms)));
    newest.into_iter().chain(archive).collect()
}

fn roughly(milliseconds: u64) -> String {
    match milliseconds / 1_000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

fn number(replica: &Replica) -> String {
    replica.number.map_or_else(|| "?".to_owned(), |number| number.to_string())
}

/// A problem as lines above the table. Within the table it would make every row longer.
fn problem(problem: &Problem) -> String {
    let label = if problem.severity == Severity::Notice { "notice: " } else { "" };
    let more = [problem.detail.as_str(), problem.advice].into_iter().filter(|text| !text.is_empty());
    let more: String = more.map(|text| format!("  {text}\n")).collect();
    format!("{label}{}\n{more}", problem.what)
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

/// The warnings that are not problems. Replicas that have the same one share a line.
fn warnings(replicas: &[Replica]) -> String {
    let mut warned = BTreeMap::<&str, Vec<String>>::new();
    for status in replicas.iter().filter_map(Replica::status) {
        for Warning { text, .. } in status.warnings.iter().filter(|warning| !is_urgent(&warning.about)) {
            warned.entry(text).or_default().push(status.replica.to_string());
        }
    }
    let line = |(text, numbers): (&str, Vec<String>)| {
        format!(
            "\n{} {}: {text}",
            if numbers.len() == 1 { "replica" } else { "replicas" },
            numbers.join(", ")
        )
    };
    warned.into_iter().map(line).collect()
}

fn row(replica: &Replica, status: &ReplicaStatus, is_well: bool, digest: bool) -> Vec<String> {
    let mut state = String::from(if is_well { "healthy" } else { "see above" });
    if let (true, Some(sum)) = (digest, status.digest) {
        state = format!("{state}; digest {sum:016x} at {}", status.digest_index);
    }
    let is_spare = status.members.iter().any(|member| member.replica == status.replica && member.spare);
    let role = if is_spare { "spare" } else { &status.role };
    vec![
        status.replica.to_string(),
        replica.address.clone(),
        match replica.priority {
            None | Some(1) => role.to_owned(),
            Some(0) => format!("{role} (arbiter)"),
            Some(priority) => format!("{role} (priority {priority})"),
        },
        status.leader.as_ref().map_or("-".to_owned(), |leader| leader.term.to_string()),
        status.last_log_index.to_string(),
        status.applied_index.to_string(),
        replica.lag.to_string(),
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

/// The latency of a sync in readable form, and whether it is high.
fn sync(microseconds: u64) -> String {
    match microseconds {
        0..10_000 => format!("{:.1} ms", microseconds as f64 / 1e3),
        10_000..SLOW_SYNC_US => format!("{} ms", microseconds / 1_000),
        _ => format!("{} ms: slow", microseconds / 1_000),
    }
}

/// A duration in readable form, with its two largest units.
pub(crate) fn duration(length: Duration) -> String {
    let seconds = length.as_secs();
    let days = seconds / 86_400;
    let hours = seconds / 3_600 % 24;
    let minutes = seconds / 60 % 60;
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
    use bramah_client::diagnosis::{self, PeerLink, StatusReply};

    use super::*;

    /// The status of a member of a cell of two, whose leader is replica 1.
    fn status(replica: u64) -> StatusReply {
        let mut status = StatusReply { replica, last_log_index: 1, ..StatusReply::default() };
        status.leader.get_or_insert_default().replica = 1;
        status.members.resize_with(2, Default::default);
        for (member, number) in status.members.iter_mut().zip(1..) {
            member.replica = number;
            member.client_address = format!("host{number}:1");
            member.voter = true;
        }
        status
    }

    /// Replica 2 is down if it has no status.
    fn survey(first: StatusReply, second: Option<StatusReply>) -> Survey {
        let second = second.ok_or(Error::InvalidArgument { message: "no answer".to_owned() });
        Survey::of(vec![("host1:1".to_owned(), Ok(first)), ("host2:1".to_owned(), second)])
    }

    fn view(survey: &Survey) -> View<'_> {
        View { best: survey.best().expect("a replica answers"), survey, mounts: None }
    }

    fn broken_link() -> PeerLink {
        let problem = "the connection was refused".to_owned();
        PeerLink {
            replica: 2,
            address: "host2:2".to_owned(),
            problem,
            since_ms: 40_000,
            ..PeerLink::default()
        }
    }

    #[test]
    fn an_upgrade_says_what_it_waits_for() {
        let replica = |replica, cell_version, newest_version| StatusReply {
            cell_version,
            newest_version,
            ..status(replica)
        };
        let says = |first, second| {
            let survey = survey(first, second);
            upgrade(&survey.replicas, survey.replicas[0].status().expect("it answers"))
        };
        assert_eq!(says(replica(1, 2, 2), None), None);
        assert_eq!(says(replica(1, 1, 2), Some(replica(2, 1, 2))), None);
        for (second, waits_for) in [
            (Some(replica(2, 1, 1)), "once it is supported by replica 2"),
            (None, "once all replicas answer"),
        ] {
            let text = says(replica(1, 1, 2), second).expect("it is under way");
            assert!(text.ends_with(&format!("to version 2 {waits_for}")), "{text}");
        }
        let new = StatusReply { last_log_index: 0, ..replica(1, 1, 2) };
        assert_eq!(says(new, Some(replica(2, 1, 1))), None, "a cell that has not begun");
    }

    /// On a narrow terminal each row of the table takes several lines, and the reason must not be between them.
    #[test]
    fn what_is_wrong_is_above_the_table() {
        let no_leader_reason = "it gets no votes".to_owned();
        let alone = StatusReply { leader: None, no_leader_reason, links: vec![broken_link()], ..status(1) };
        let text = view(&survey(alone, None)).text(false);
        let lines: Vec<&str> = text.lines().collect();
        let expected = [
            "the cell has no leader: only 1 of 2 voters can be reached",
            "  start enough replicas for a majority, and check the network between them",
            "replica 2 does not answer: no answer",
            "  replica 1 cannot reach replica 2 at host2:2: the connection was refused, for 40 s",
            "  start it again, or check its network: it catches up by itself",
            "replica 1: knows no leader: it gets no votes",
        ];
        assert_eq!(lines[1..7], expected, "{text}");
        assert_eq!(lines.len(), 10, "{text}");
    }

    #[test]
    fn the_exit_code_and_the_json_follow_the_worst_problem() {
        let warning =
            |about: &str| vec![diagnosis::Warning { about: about.to_owned(), text: "text".to_owned() }];
        for (first, code, severity) in [
            (StatusReply { warnings: warning("plain_text"), ..status(1) }, 0, None),
            (StatusReply { sync_us: Some(SLOW_SYNC_US), ..status(1) }, 0, Some("notice")),
            (StatusReply { warnings: warning("backup"), ..status(1) }, 1, Some("degraded")),
            (StatusReply { applied_index: 20_000, ..status(1) }, 1, Some("degraded")),
            (StatusReply { links: vec![broken_link()], ..status(1) }, 1, Some("degraded")),
            (StatusReply { leader: None, ..status(1) }, 3, Some("unavailable")),
        ] {
            let survey = survey(first, Some(status(2)));
            let view = view(&survey);
            let json = view.as_json();
            assert_eq!(view.check().err().map_or(0, |failure| failure.exit.code()), code, "{json}");
            assert_eq!(json["problems"][0]["severity"].as_str(), severity, "{json}");
            assert_eq!(view.text(false).contains("see above"), code != 0, "{json}");
        }
    }

    #[test]
    fn a_warning_about_plain_text_comes_after_the_table() {
        let warning = diagnosis::Warning { about: "plain_text".to_owned(), text: "it is open".to_owned() };
        let survey = survey(StatusReply { warnings: vec![warning], ..status(1) }, Some(status(2)));
        assert!(view(&survey).text(false).ends_with("\nreplica 1: it is open"));
    }

    #[test]
    fn priorities_are_shown_with_the_reason_why_the_highest_does_not_lead() {
        let not_preferred_reason = "replica 2 lags".to_owned();
        let arbiter = StatusReply { leader_priority: Some(0), not_preferred_reason, ..status(1) };
        let survey = survey(arbiter, Some(StatusReply { leader_priority: Some(7), ..status(2) }));
        let text = view(&survey).text(false);
        for part in ["notice: replica 1 leads for now: replica 2 lags\n", "(arbiter)", "(priority 7)"] {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!(view(&survey).as_json()["replicas"][1]["leader_priority"], 7);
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
