//! Compares the settings and the program with those of the cell: versions, election times, addresses.

use std::collections::BTreeSet;
use std::time::Duration;

use bramah_client::diagnosis::{ANONYMOUS, is_urgent};
use bramah_client::{ElectionTimes, ReplicaStatus, Warning};

use super::finding::{Finding, time};
use crate::settings::Settings;

/// The timeouts adapt to round trips up to this long, with jitter and packet loss.
const SUPPORTED_ROUND_TRIP: Duration = Duration::from_millis(300);

/// What the round trips to the other members mean for elections. `slowest`: the longest one, and to whom.
pub(super) fn elections(slowest: Option<(Duration, u64)>) -> Finding {
    let check = "elections";
    let Some((round_trip, replica)) = slowest else {
        return Finding::pass(check, "no round trip to another member could be measured");
    };
    let found = format!("a round trip takes up to {} (replica {replica})", time(round_trip));
    if round_trip <= SUPPORTED_ROUND_TRIP {
        return Finding::pass(check, format!("{found}, and the timeouts adapt to that"));
    }
    Finding::warn(
        check,
        format!("{found}: above {SUPPORTED_ROUND_TRIP:?}, lost packets may cause needless elections"),
        "check the network for congestion, or place the replicas closer together",
    )
}

/// Whether the program can work in the cell. `newest`: the newest version of the cell that the program supports.
pub(super) fn versions(settings: &Settings, newest: u32, statuses: &[&ReplicaStatus]) -> Finding {
    let check = "versions";
    let program = env!("CARGO_PKG_VERSION");
    let supported = settings.hold_version.unwrap_or(newest);
    if supported > newest {
        return Finding::fail(
            check,
            format!("`hold_version` is {supported}, but this binary supports cell versions up to {newest}"),
            "run a newer binary, or correct `hold_version`",
        );
    }
    let own = format!("this binary is {program} and supports cell version {newest}");
    let Some(cell) = statuses.iter().map(|status| status.cell_version).max() else {
        return Finding::pass(check, own);
    };
    if supported < cell {
        let (found, advice) = match settings.hold_version {
            Some(held) => (format!("`hold_version` is {held}"), "remove `hold_version` from the settings"),
            None => (own, "run the same binary as the other replicas, or a newer one"),
        };
        return Finding::fail(check, format!("{found}, but the cell version is {cell}"), advice);
    }
    let others =
        statuses.iter().filter(|status| status.version != program || status.newest_version != newest);
    let others: Vec<String> = others
        .map(|status| {
            format!("replica {}: {}, version {}", status.replica, status.version, status.newest_version)
        })
        .collect();
    match others.is_empty() {
        true => Finding::pass(check, format!("{own}, as do the other replicas; the cell version is {cell}")),
        false => Finding::pass(check, format!("{own}; the cell version is {cell}; {}", others.join("; "))),
    }
}

/// Settings that contradict those of other members, or what the cell has stored. An older replica reports only its
/// election times, and whether it makes backups.
pub(super) fn settings(settings: &Settings, statuses: &[&ReplicaStatus]) -> Vec<Finding> {
    let check = "settings of others";
    let mut findings = Vec::new();
    for status in statuses {
        if status.cell != settings.cell {
            findings.push(Finding::fail(
                check,
                format!(
                    "replica {} belongs to the cell {}, not to {}",
                    status.replica, status.cell, settings.cell
                ),
                "correct `cell` or `members`",
            ));
        } else if !status.settings.is_empty() {
            findings.extend(differences(settings, status));
        } else if let Some(times) = status.election_times.filter(|times| !same(settings, times)) {
            let [heartbeat, min, max] = [times.heartbeat_us, times.election_min_us, times.election_max_us]
                .map(|microseconds| format!("{:?}", Duration::from_micros(microseconds)));
            findings.push(Finding::warn(
                check,
                format!(
                    "replica {} has different election timing: `heartbeat` {heartbeat}, `election_min` {min}, `election_max` {max}",
                    status.replica
                ),
                "use the same three values on all replicas",
            ));
        }
    }
    let same_cell = statuses.iter().filter(|status| status.cell == settings.cell);
    findings.extend(
        same_cell
            .clone()
            .filter(|status| status.settings.is_empty())
            .filter_map(|status| backups_differ(settings, status)),
    );
    if let Some(newest) = same_cell.clone().max_by_key(|status| status.applied_index) {
        let other = same_cell.clone().find(|status| status.cell_id != newest.cell_id);
        findings.extend(other.map(|other| {
            Finding::fail(
                check,
                format!(
                    "replicas {} and {} belong to different cells with the same name",
                    newest.replica, other.replica
                ),
                "correct `members`: each replica must list only the members of its own cell",
            )
        }));
        findings.extend(own_entry(settings, newest));
    }
    if findings.is_empty() && !statuses.is_empty() {
        findings.push(Finding::pass(check, "consistent with this replica's settings"));
    }
    findings
}

/// The running process of this replica counts too, because its settings may have changed since its start.
fn differences(settings: &Settings, status: &ReplicaStatus) -> impl Iterator<Item = Finding> {
    settings.options.shared_settings.iter().filter_map(|(key, ours)| {
        let theirs = status.settings.get(key).filter(|theirs| *theirs != ours)?;
        let found = format!("`{key}` is {ours} here, but {theirs} at the running replica {}", status.replica);
        Some(Finding::warn("settings of others", found, "use the same value on all replicas"))
    })
}

/// What the replicas warn of, in their words. What this machine can find out by itself is left out.
pub(super) fn warnings(settings: &Settings, statuses: &[&ReplicaStatus]) -> Vec<Finding> {
    let of_replica = |status: &&ReplicaStatus| {
        let is_own = status.replica == settings.replica;
        let urgent = status.warnings.iter().filter(|warning| is_urgent(&warning.about));
        let warnings = urgent.filter(|warning| !is_own || warning.about != "certificate");
        let finding = |warning: &Warning| {
            Finding::warn("warnings", format!("replica {}: {}", status.replica, warning.text), "")
        };
        warnings.map(finding).collect::<Vec<_>>()
    };
    // These are about the cell, so each appears once.
    let open =
        statuses.iter().flat_map(|status| &status.warnings).filter(|warning| warning.about == ANONYMOUS);
    let of_access = BTreeSet::from_iter(
        open.chain(statuses.iter().flat_map(|status| &status.notices)).map(|it| &it.text),
    );
    statuses
        .iter()
        .flat_map(of_replica)
        .chain(of_access.into_iter().map(|text| Finding::warn("access", text, "")))
        .collect()
}

fn same(settings: &Settings, times: &ElectionTimes) -> bool {
    let ours = [settings.heartbeat, settings.election_min, settings.election_max];
    let theirs = [times.heartbeat_us, times.election_min_us, times.election_max_us];
    ours == theirs.map(Duration::from_micros)
}

/// Only the leader makes backups, so they stop while a replica without `backup.to` leads.
fn backups_differ(settings: &Settings, status: &ReplicaStatus) -> Option<Finding> {
    let problem = match (settings.backups.is_some(), status.scheduled_backups.is_some()) {
        _ if status.replica == settings.replica => return None,
        (true, false) => {
            format!("replica {} has no `backup.to`, so backups stop while it leads", status.replica)
        }
        (false, true) => format!("replica {} has `backup.to`, but this replica does not", status.replica),
        _ => return None,
    };
    Some(Finding::warn("settings of others", problem, "use the same `backup` settings on all replicas"))
}

/// Whether the cell sends others to where this replica is.
fn own_entry(settings: &Settings, newest: &ReplicaStatus) -> Option<Finding> {
    let check = "settings of others";
    if newest.members.is_empty() {
        return None;
    }
    let id = settings.replica;
    let Some(stored) = newest.members.iter().find(|member| member.replica == id) else {
        return Some(Finding::warn(
            check,
            format!("this replica, {id}, is not a member of the cell yet"),
            "add it with `bramah member add` once it is running",
        ));
    };
    let own = settings.members.iter().find(|member| member.id == id)?;
    let differs = (&own.peers, &own.clients) != (&stored.peer_address, &stored.client_address);
    differs.then(|| {
        let stored = format!("{}/{}", stored.peer_address, stored.client_address);
        Finding::warn(
            check,
            format!(
                "the cell has {id}={stored} for this replica, and `members` has {id}={}/{}",
                own.peers, own.clients
            ),
            "correct `members`, or move the replica with `bramah member set-address`",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict::{Fail, Pass, Warn};
    use super::*;
    use crate::settings::{file, source};

    fn settings_of(more: &str) -> Settings {
        let text =
            format!("cell = \"a\"\nreplica = 1\ndata = \"d\"\nmembers = \"1=a:2/a:1,2=b:2/b:1\"\n{more}");
        let mut values = source::Values::default();
        values.override_with(file::parse(&text, "test").expect("TOML")).expect("values of their kinds");
        Settings::from_values(values).expect("valid settings")
    }

    fn status_of(replica: u64) -> ReplicaStatus {
        let mut status = ReplicaStatus::default();
        (status.cell, status.replica) = ("a".to_owned(), replica);
        (status.cell_version, status.newest_version) = (2, 2);
        status
    }

    #[test]
    fn round_trips_of_up_to_300_ms_need_no_tuning() {
        let judged = |milliseconds| elections(Some((Duration::from_millis(milliseconds), 2))).verdict;
        assert_eq!([1, 75, 300, 301].map(judged), [Pass, Pass, Pass, Warn]);
        assert_eq!(elections(None).verdict, Pass);
    }

    #[test]
    fn a_program_must_support_the_version_of_the_cell() {
        let status = status_of(2);
        let judged = |more: &str, newest| versions(&settings_of(more), newest, &[&status]).verdict;
        assert_eq!([judged("", 1), judged("", 2), judged("", 3)], [Fail, Pass, Pass]);
        assert_eq!([judged("hold_version = 1", 2), judged("hold_version = 3", 2)], [Fail, Fail]);
        assert_eq!(versions(&settings_of(""), 1, &[]).verdict, Pass);
    }

    #[test]
    fn replicas_warn_in_their_own_words() {
        let mut warning = Warning::default();
        (warning.about, warning.text) = ("certificate".to_owned(), "it expires".to_owned());
        let (mut own, mut other) = (status_of(1), status_of(2));
        (own.warnings, other.warnings) = (vec![warning.clone()], vec![warning]);
        let found = warnings(&settings_of(""), &[&own, &other]);
        assert_eq!((found.len(), found[0].found.as_str()), (1, "replica 2: it expires"));
    }

    #[test]
    fn backups_must_be_scheduled_on_all_replicas_or_none() {
        let (without, mut with) = (status_of(2), status_of(2));
        with.scheduled_backups = Some(bramah_client::ScheduledBackups::default());
        let judged = |more: &str, status| settings(&settings_of(more), &[status])[0].verdict;
        let backups = "[backup]\nto = \"backups\"";
        assert_eq!(
            [judged(backups, &with), judged(backups, &without), judged("", &with)],
            [Pass, Warn, Warn]
        );
    }

    #[test]
    fn contradictions_with_other_members_are_named() {
        let judged = |status: &ReplicaStatus| -> Vec<_> {
            settings(&settings_of(""), &[status]).iter().map(|finding| finding.verdict).collect()
        };
        let mut status = status_of(2);
        assert_eq!(judged(&status), [Pass]);
        status.election_times = Some(ElectionTimes::default());
        assert_eq!(judged(&status), [Warn]);
        status.election_times = None;
        status.members = vec![bramah_client::Member::default()];
        assert_eq!(judged(&status), [Warn], "it is no member");
        status.members[0].replica = 1;
        assert_eq!(judged(&status), [Warn], "it has moved");
        (status.members[0].peer_address, status.members[0].client_address) = ("a:2".into(), "a:1".into());
        assert_eq!(judged(&status), [Pass]);
        status.cell = "b".to_owned();
        assert_eq!(judged(&status), [Fail]);
        let others = [status_of(2), status_of(3)];
        assert_eq!(settings(&settings_of(""), &[&others[0], &others[1]])[0].verdict, Pass);
    }
}
