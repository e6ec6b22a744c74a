//! The links between replicas: names, addresses, strangers and silent connections (guarantee G-14).

use std::time::Duration;

use bramah_cell::{CellConfig, Change, LinkStatus, ReplicaId};
use bramah_wire::transport::Transport;
use futures_util::future::join_all;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep, timeout};

use crate::paused::{LIMIT, MS, PausedCell, Replica, Wires, config, member, socket_of, start, until, write};

const SECOND: Duration = Duration::from_secs(1);

fn link(from: &Replica, to: ReplicaId) -> LinkStatus {
    from.cell.links().into_iter().find(|link| link.replica == to).expect("it is a member")
}

async fn all_links_are_up(cell: &PausedCell) {
    let is_linked = |replica: &Replica| replica.cell.links().iter().all(|link| link.problem.is_none());
    until("all links are up", || cell.replicas.iter().all(is_linked)).await;
}

#[tokio::test(start_paused = true)]
async fn an_election_waits_for_no_look_up() {
    let wires = Wires::default();
    wires.dns().delay = SECOND * 4;
    let mut cell = PausedCell::start_on(wires, &[MS; 5]).await;
    all_links_are_up(&cell).await;
    sleep(SECOND).await;
    assert!(cell.crash_the_leader().await < MS * 100);
    cell.wires.dns().fails_at = vec![1, 2, 3, 4, 5];
    sleep(SECOND * 40).await;
    let problem = link(&cell.replicas[0], cell.replicas[1].id).lookup_problem;
    assert!(problem.is_some_and(|problem| problem.contains("look-up of r")));
    assert!(cell.crash_the_leader().await < MS * 100);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_never_resolved_a_name_is_linked_by_calls() {
    let wires = Wires::default();
    wires.dns().fails_at = vec![1];
    let cell = PausedCell::start_on(wires, &[MS; 3]).await;
    all_links_are_up(&cell).await;
}

#[tokio::test(start_paused = true)]
async fn a_whole_cell_restarts_while_dns_fails() {
    let mut cell = PausedCell::start(&[MS; 3]).await;
    all_links_are_up(&cell).await;
    sleep(SECOND).await;
    cell.wires.dns().fails_at = vec![1, 2, 3];
    let restart = |replica: Replica| {
        let socket = socket_of(replica.id);
        replica.move_to(&cell.wires, socket)
    };
    [(1, 2), (1, 3), (2, 3)].into_iter().for_each(|(one, other)| cell.wires.block(one, other));
    cell.replicas = join_all(cell.replicas.drain(..).map(restart)).await;
    cell.wires.heal();
    write(&cell.replicas[0].cell).await;
}

/// It has nobody to ask, so only the probes of the later members keep it from founding a second cell.
#[tokio::test(start_paused = true)]
async fn a_lone_founder_that_lost_its_folder_founds_no_second_cell() {
    let mut cell = PausedCell::start(&[MS]).await;
    let learner = start(&cell.wires, config(2, 1), MS).await.expect("no panic");
    let add = Change::Add { id: 2, member: member(2) };
    cell.replicas[0].cell.change_members(add, Instant::now() + LIMIT).await.expect("it is added");
    write(&learner.cell).await;
    cell.replicas.remove(0).kill().await;
    sleep(SECOND * 3).await;
    let wiped = start(&cell.wires, config(1, 1), MS).await.expect("no panic");
    sleep(SECOND * 5).await;
    assert_eq!(wiped.leader(), None);
}

#[tokio::test(start_paused = true)]
async fn all_addresses_of_a_name_are_tried() {
    let wires = Wires::default();
    for id in 1..=3 {
        let addresses = vec!["[::1]:1".to_owned(), socket_of(id % 3 + 1), socket_of(id)];
        wires.dns().names.insert(member(id).peer_address, addresses);
    }
    let cell =
        timeout(SECOND * 3, PausedCell::start_on(wires, &[MS; 3])).await.expect("no attempt is awaited");
    write(&cell.replicas[0].cell).await;
}

#[tokio::test(start_paused = true)]
async fn a_stranger_is_named_and_dropped_and_the_member_found_at_its_new_address() {
    for (name, id, says) in [("other", 3, "belongs to the cell other"), ("test", 9, "this is replica 9")] {
        let mut cell = PausedCell::start(&[MS; 3]).await;
        let moved = cell.replicas.remove(2).move_to(&cell.wires, socket_of(7)).await;
        let stranger = match name {
            "other" => CellConfig { cell: name.to_owned(), members: vec![(id, member(8))], ..config(id, id) },
            _ => config(id, 2),
        };
        let stranger = CellConfig { peers_listen: socket_of(3), ..stranger };
        let stranger = start(&cell.wires, stranger, MS).await.expect("no panic");
        let is_named = || link(&cell.replicas[0], 3).problem.is_some_and(|problem| problem.contains(says));
        until("the stranger is named", is_named).await;

        cell.wires.dns().names.insert(member(3).peer_address, vec![socket_of(7)]);
        cell.replicas.push(moved);
        all_links_are_up(&cell).await;
        cell.replicas.remove(0).kill().await;
        write(&cell.replicas[1].cell).await;
        if name == "other" {
            // It was founded while this cell called its address.
            write(&stranger.cell).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn silent_connections_are_closed_and_keep_no_member_out() {
    let mut cell = PausedCell::start(&[MS; 3]).await;
    let proxy = cell.wires.plug(9);
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(proxy.connect(&socket_of(1)).await.expect("it listens"));
    }
    let restarted = cell.replicas.remove(1).move_to(&cell.wires, socket_of(2)).await;
    let linked = until("the member is let in", || {
        restarted.cell.links().iter().any(|link| link.replica == 1 && link.problem.is_none())
    });
    timeout(SECOND, linked).await.expect("it does not wait until the silent ones are closed");
    for mut connection in silent {
        let closed = timeout(SECOND * 6, connection.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok(), "a silent connection stays open");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_says_why_it_has_no_leader() {
    let mut cell = PausedCell::start(&[MS; 3]).await;
    let leader = cell.replicas.remove(cell.leader().await);
    let [left, other] = &cell.replicas[..] else { panic!("two followers") };
    all_links_are_up(&cell).await;
    assert_eq!(left.cell.why_no_leader(), None);
    assert!(link(left, other.id).round_trip.is_some(), "followers measure each other");
    cell.wires.block(left.id, other.id);
    leader.kill().await;
    sleep(SECOND * 5).await;
    let why = left.cell.why_no_leader().expect("it has none");
    let (gone, silent) = (leader.id, other.id);
    for part in [
        format!("the last leader, replica {gone}, refuses connections"),
        format!("replica {gone} at r{gone}.test:7000 is unreachable: the connection was refused"),
        format!("replica {silent} at r{silent}.test:7000 is unreachable: there was no response"),
    ] {
        assert!(why.contains(&part), "{why}");
    }
}
