//! Diagnoses of cells with one fault or several, as clients and members see them.

use super::Severity::{Degraded, Notice, Unavailable};
use super::*;
use crate::v1::{Leader, Member};

const REFUSED: &str = "the connection was refused";

fn member(replica: u64) -> Member {
    Member {
        replica,
        client_address: format!("host{replica}:1"),
        peer_address: format!("host{replica}:2"),
        voter: true,
        spare: false,
    }
}

/// The statuses of a healthy cell whose leader is replica 1.
struct Cell(Vec<StatusReply>);

impl Cell {
    fn of(size: u64) -> Self {
        let link = |replica| PeerLink {
            replica,
            address: member(replica).peer_address,
            up: true,
            round_trip_us: Some(300_000),
            ..PeerLink::default()
        };
        let status = |replica| StatusReply {
            replica,
            process: replica,
            leader: Some(Leader { replica: 1, term: 4, ..Leader::default() }),
            members: (1..=size).map(member).collect(),
            links: (1..=size).filter(|other| *other != replica).map(link).collect(),
            ..StatusReply::default()
        };
        Self((1..=size).map(status).collect())
    }

    /// Replicas of a version that reports no links.
    fn older() -> Self {
        let mut cell = Self::of(3);
        cell.0.iter_mut().for_each(|status| status.links.clear());
        cell
    }

    fn status(&mut self, replica: u64) -> &mut StatusReply {
        &mut self.0[replica as usize - 1]
    }

    fn link(&mut self, from: u64, to: u64) -> &mut PeerLink {
        self.status(from).links.iter_mut().find(|link| link.replica == to).expect("a link")
    }

    fn cut(&mut self, from: u64, to: u64, cause: &str) {
        let link = self.link(from, to);
        link.up = false;
        link.problem = cause.to_owned();
        link.since_ms = 40_000 + from;
    }

    fn loses_leader(&mut self, replica: u64, reason: &str) {
        let status = self.status(replica);
        status.leader = Some(Leader { term: 4, ..Leader::default() });
        status.no_leader_reason = reason.to_owned();
    }

    fn reply(&self, replica: u64, silent: &[u64]) -> Reply {
        match silent.contains(&replica) {
            true => Reply::Failed(String::new()),
            false => Reply::Status(Box::new(self.0[replica as usize - 1].clone())),
        }
    }

    fn at(&self, address: &str, replica: u64) -> (String, Reply) {
        (address.to_owned(), self.reply(replica, &[]))
    }

    fn seen_by_client(&self, silent: &[u64]) -> Diagnosis {
        let reply = |replica| (member(replica).client_address, self.reply(replica, silent));
        Diagnosis::from_client((1..=self.0.len() as u64).map(reply).collect())
    }

    fn seen_by(&self, observer: u64, silent: &[u64]) -> Diagnosis {
        let reply = |replica| (member(replica), self.reply(replica, silent));
        Diagnosis::from_member(observer, (1..=self.0.len() as u64).map(reply).collect())
    }
}

fn silence(address: &str) -> (String, Reply) {
    (address.to_owned(), Reply::Failed("no answer\nsecond line".to_owned()))
}

fn found(diagnosis: &Diagnosis) -> Vec<(Severity, &str)> {
    diagnosis.problems.iter().map(|problem| (problem.severity, problem.what.as_str())).collect()
}

/// The number and address of each replica, and whether it answered without trouble.
fn rows(diagnosis: &Diagnosis) -> Vec<(u64, &str, bool)> {
    let mut rows = Vec::new();
    for replica in &diagnosis.replicas {
        let is_well = replica.status().is_some() && replica.trouble.is_empty();
        rows.push((replica.number.unwrap_or(0), replica.address.as_str(), is_well));
    }
    rows
}

#[test]
fn a_healthy_cell_has_no_problems() {
    for cell in [Cell::of(1), Cell::of(5), Cell::older()] {
        for diagnosis in [cell.seen_by_client(&[]), cell.seen_by(1, &[])] {
            assert_eq!((diagnosis.leader, diagnosis.term, found(&diagnosis)), (Some(1), 4, vec![]));
        }
    }
    let mut replies: Vec<_> = (1..=3).map(|replica| (member(replica), Reply::Unsupported)).collect();
    replies[1].1 = Cell::older().reply(2, &[]);
    assert_eq!(Diagnosis::from_member(2, replies).severity(), None);
}

#[test]
fn clients_and_members_give_a_problem_the_same_severity() {
    let mut cell = Cell::of(3);
    let warning = |about: &str| Warning { about: about.to_owned(), text: format!("about {about}") };
    cell.status(1).sync_us = Some(80_000);
    cell.status(1).applied_index = MAX_LAG + 1;
    cell.status(1).warnings = vec![warning(PLAIN_TEXT), warning(LOCKS), warning("backup")];
    cell.status(2).trouble = "the disk is full".to_owned();
    cell.status(2).applied_index = 1;
    let expected = [
        (Degraded, "replica 1: about backup"),
        (Degraded, "replica 2: the disk is full"),
        (Degraded, "replica 3 lacks 10001 log entries"),
        (Notice, "replica 1: about locks"),
        (Notice, "the disk of replica 1 takes 80 ms for a sync"),
    ];
    assert_eq!(found(&cell.seen_by_client(&[])), expected);
    assert_eq!(found(&cell.seen_by(2, &[])), expected);
}

#[test]
fn a_dead_replica_is_one_problem() {
    let mut cell = Cell::of(5);
    (1..=4).for_each(|replica| cell.cut(replica, 5, REFUSED));
    for diagnosis in [cell.seen_by_client(&[5]), cell.seen_by(2, &[5])] {
        assert_eq!(found(&diagnosis), [(Degraded, "replica 5 does not answer")]);
        assert_eq!(
            diagnosis.problems[0].detail,
            "replicas 1, 2, 3 and 4 cannot reach replica 5 at host5:2: the connection was refused, for 40 s"
        );
    }
}

#[test]
fn a_broken_link_is_named_with_its_cause_and_direction() {
    let mut cell = Cell::of(3);
    cell.cut(2, 3, "no answer");
    let one_way =
        "replica 2 cannot reach replica 3 at host3:2: no answer, for 40 s; the opposite direction works";
    assert_eq!(found(&cell.seen_by_client(&[])), [(Degraded, one_way)]);
    cell.cut(3, 2, REFUSED);
    cell.link(3, 2).since_ms = 600_000;
    let back = "replica 3 cannot reach replica 2 at host2:2: the connection was refused, for 10 min";
    let forth = "replica 2 cannot reach replica 3 at host3:2: no answer, for 40 s";
    assert_eq!(found(&cell.seen_by(1, &[])), [(Degraded, back), (Degraded, forth)]);
    assert_eq!(found(&cell.seen_by(2, &[3])), [(Degraded, forth)], "replica 1 reaches it, so it is not down");
}

#[test]
fn slow_links_and_failing_lookups_are_notices() {
    let mut cell = Cell::of(3);
    for (from, to) in [(1, 2), (2, 1)] {
        cell.link(from, to).round_trip_us = Some(700_000);
        cell.link(from, to).slowest_round_trip_us = 1_200_000;
        cell.link(from, 3).lookup_problem = "the name is unknown".to_owned();
    }
    let slow = "the link from replica 1 to replica 2 at host2:2 is slow: a round trip takes 700 ms, and took up to \
                1200 ms in the last minute";
    let lookup = "replicas 1 and 2 cannot resolve the name of replica 3: the name is unknown";
    assert_eq!(found(&cell.seen_by_client(&[])), [(Notice, slow), (Notice, lookup)]);
}

#[test]
fn a_fast_link_that_stalls_often_is_named() {
    let mut cell = Cell::of(3);
    cell.link(1, 2).round_trip_us = Some(90_000);
    cell.link(1, 2).slowest_round_trip_us = 600_000;
    cell.link(1, 2).stall_percent = 30;
    let lossy = "the link from replica 1 to replica 2 at host2:2 is slow: a round trip takes 90 ms, and took up to \
                 600 ms in the last minute; 30 % of the round trips stall, which suggests packet loss";
    assert_eq!(found(&cell.seen_by_client(&[])), [(Notice, lossy)]);
}

#[test]
fn links_to_a_removed_member_are_ignored() {
    let mut cell = Cell::of(3);
    cell.cut(2, 3, REFUSED);
    cell.status(1).applied_index = 1;
    cell.status(1).members.pop();
    cell.status(1).links.pop();
    let replies = vec![cell.at("host1:1", 1), cell.at("host2:1", 2), silence("host3:1")];
    assert_eq!(found(&Diagnosis::from_client(replies)), []);
}

#[test]
fn a_cell_without_a_leader_says_why() {
    let mut cell = Cell::of(3);
    cell.loses_leader(2, "it gets no votes");
    cell.loses_leader(3, "");
    cell.cut(2, 1, REFUSED);
    cell.cut(3, 1, REFUSED);
    cell.cut(2, 3, "no answer");
    cell.cut(3, 2, "no answer");
    let diagnosis = cell.seen_by_client(&[1]);
    assert_eq!(
        found(&diagnosis),
        [
            (Unavailable, "the cell has no leader, although 2 of 3 voters are up"),
            (Degraded, "replica 1 does not answer"),
            (Degraded, "replica 3 cannot reach replica 2 at host2:2: no answer, for 40 s"),
            (Degraded, "replica 2 cannot reach replica 3 at host3:2: no answer, for 40 s"),
            (Degraded, "replica 2: knows no leader: it gets no votes"),
            (Degraded, "replica 3: knows no leader"),
        ]
    );
    cell.status(2).trouble = "the disk is full".to_owned();
    let alone = cell.seen_by_client(&[1, 3]);
    assert_eq!(alone.problems[3].detail, "it knows no leader: it gets no votes");
    assert_eq!(found(&alone)[0], (Unavailable, "the cell has no leader: only 1 of 3 voters can be reached"));
    let nobody = Diagnosis::from_client(vec![silence("a:1")]);
    assert_eq!(
        found(&nobody),
        [(Unavailable, "no replica answers"), (Degraded, "a:1 does not answer: no answer")]
    );
}

#[test]
fn a_leader_that_is_down_resigned_or_without_a_majority_does_not_count() {
    let older = Cell::older();
    assert_eq!(older.seen_by(1, &[3]).leader, Some(1));
    assert_eq!(older.seen_by(2, &[1]).leader, None);
    let alone = older.seen_by(1, &[2, 3]);
    assert_eq!(found(&alone)[0], (Unavailable, "replica 1 reaches no majority: only 1 of 3 voters"));

    let mut dead = Cell::of(3);
    dead.cut(2, 1, REFUSED);
    dead.cut(3, 1, REFUSED);
    assert_eq!(dead.seen_by_client(&[1]).leader, None);

    let mut resigned = Cell::of(3);
    resigned.loses_leader(1, "");
    assert_eq!(resigned.seen_by_client(&[]).leader, None);

    let mut replaced = Cell::of(3);
    replaced.status(3).leader = Some(Leader { replica: 3, term: 3, ..Leader::default() });
    assert_eq!(replaced.seen_by_client(&[]).leader, Some(1));
}

/// A firewall or a forwarded port may let a client reach only one replica.
#[test]
fn a_cell_is_not_unavailable_because_a_client_reaches_one_replica() {
    for cell in [Cell::of(3), Cell::older()] {
        for silent in [[1, 3], [2, 3]] {
            let diagnosis = cell.seen_by_client(&silent);
            assert_eq!((diagnosis.leader, diagnosis.severity()), (Some(1), Some(Degraded)));
        }
    }
    let diagnosis = Cell::of(3).seen_by_client(&[3]);
    assert_eq!(diagnosis.problems[0].detail, "its peer port is still reachable from replicas 1 and 2");
}

#[test]
fn each_replica_is_listed_once_at_its_address() {
    let cell = Cell::of(2);
    let local = || cell.at("127.0.0.1:1", 1);
    let other = || cell.at("host2:1", 2);
    let twice = Diagnosis::from_client(vec![local(), silence("127.0.0.1:2"), cell.at("host1:1", 1), other()]);
    assert_eq!(rows(&twice), [(1, "host1:1", true), (2, "host2:1", true)]);
    let down = Diagnosis::from_client(vec![other(), silence("host1:1")]);
    assert_eq!(rows(&down), [(1, "host1:1", false), (2, "host2:1", true)]);
    let hidden = Diagnosis::from_client(vec![local(), silence("host1:1"), other()]);
    assert_eq!(
        found(&hidden),
        [(Degraded, "replica 1: does not answer at host1:1, where the cell sends clients")]
    );
}

#[test]
fn a_replica_that_has_moved_is_listed_at_its_new_address() {
    let mut cell = Cell::of(2);
    cell.status(1).applied_index = 9;
    cell.status(1).members[0].client_address = "new:1".to_owned();
    let diagnosis =
        Diagnosis::from_client(vec![cell.at("new:1", 1), cell.at("host2:1", 2), silence("host1:1")]);
    assert_eq!(rows(&diagnosis), [(1, "new:1", true), (2, "host2:1", true)]);
}

#[test]
fn a_restored_cell_is_told_from_the_old_one() {
    let mut cell = Cell::of(2);
    cell.status(2).cell_id = 0xab;
    let trouble = &cell.seen_by_client(&[]).replicas[1].trouble;
    assert!(trouble.contains("cell 00000000000000ab"), "{trouble}");
}

#[test]
fn a_copy_of_a_replica_is_told_from_the_original() {
    let mut cell = Cell::of(2);
    let original = cell.at("host1:1", 1);
    cell.status(1).process = 9;
    let diagnosis = Diagnosis::from_client(vec![cell.at("copy:1", 1), original, cell.at("host2:1", 2)]);
    let troubles: Vec<&str> = diagnosis.replicas.iter().map(|replica| replica.trouble.as_str()).collect();
    assert!(troubles[0].contains("another process at host1:1"), "{troubles:?}");
    assert!(troubles[1].contains("another process at copy:1"), "{troubles:?}");
    assert_eq!(troubles[2], "");
}

#[test]
fn states_that_differ_after_the_same_entry_are_named() {
    for (digest, index, problems) in [(Some(5), 9, 0), (Some(6), 9, 2), (Some(6), 10, 0), (None, 9, 0)] {
        let mut cell = Cell::of(2);
        cell.status(1).digest = Some(5);
        cell.status(1).digest_index = 9;
        cell.status(2).digest = digest;
        cell.status(2).digest_index = index;
        assert_eq!(cell.seen_by_client(&[]).problems.len(), problems, "{digest:?} at {index}");
    }
}
