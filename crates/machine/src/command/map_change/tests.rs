//! Tests of the map, and of what a cell refuses because of it.

use super::*;
use crate::cells::map::Extent;
use crate::command::{Command, DeleteTree, Guard, OpenNode, SetAcl, Txn};
use crate::compat::disguise::WRONG_CELL;
use crate::names::principal::AclNames;
use crate::sessions::handle::Mode;
use crate::testing::{Cell, create_directories, delete, file, increment, key, open_node, opened, path, set};

const CELLS: &str = "self east 1\ncell west 2 west:7501\ncell north 3 https://[::1]:7501\n";
/// Children of /d with two cells.
const HERE: &str = "/d/a";
const THERE: &str = "/d/b";

fn map(cell: &Cell, mounts: &str) -> Command {
    CellMap::write(format!("{CELLS}{mounts}").into(), cell.state.map_generation())
}

fn spread() -> Cell {
    let mut cell = Cell::newest();
    cell.run(map(&cell, "mount closed east east,west /d")).unwrap();
    cell.run(create_directories("/d")).unwrap();
    cell.run(map(&cell, "mount active east east,west /d")).unwrap();
    cell
}

#[track_caller]
fn assert_refused(cell: &mut Cell, command: Command, why: &str) {
    let refusal = cell.refused(command).to_string();
    assert!(refusal.contains(why), "{refusal}");
}

#[track_caller]
fn assert_map_refused(cell: &mut Cell, mounts: &str, why: &str) {
    assert_refused(cell, map(cell, mounts), why);
}

#[test]
fn a_cell_refuses_what_it_does_not_own() {
    let mut cell = spread();
    cell.run(increment(&format!("{HERE}/deep"), 1)).unwrap();
    cell.run(set("/dd", "beside")).unwrap();
    for command in
        [set(THERE, ""), increment(&format!("{THERE}/deep"), 1), create_directories(THERE), delete(THERE)]
    {
        assert_refused(&mut cell, command, "belongs to the cell west");
    }
    let session = cell.open_session();
    assert!(
        cell.by(session, open_node(THERE, Some(file()))).unwrap_err().to_string().starts_with(WRONG_CELL)
    );
    let guards = vec![Guard::Exists(path(HERE)), Guard::Absent(path(THERE))];
    let txn = Command::Txn(Txn { guards, then: Vec::new(), otherwise: Vec::new() });
    assert_refused(&mut cell, txn, &format!("{HERE} is in east and {THERE} is in west"));
    assert_refused(&mut cell, Command::DeleteTree(DeleteTree { path: path("/d") }), "is a mount");
    let acl = SetAcl { path: path("/d"), names: AclNames::default(), if_generation: None };
    assert_refused(&mut cell, Command::SetAcl(acl), "ACL names are fixed");
}

#[test]
fn a_part_is_never_taken_for_the_whole() {
    let state = spread().state;
    let is_served = |at, extent| state.check_owned(&path(at), extent).is_ok();
    assert!(
        is_served("/", Extent::Children) && is_served("/d", Extent::Node) && is_served(HERE, Extent::Subtree)
    );
    assert!(!is_served("/", Extent::Subtree) && !is_served("/d", Extent::Children));
    assert!(is_served("/d", Extent::Part(Some(0x151d_71a1))) && !is_served("/d", Extent::Part(Some(1))));
}

#[test]
fn only_a_vacant_directory_changes_its_owner() {
    let (mut cell, closed) = (Cell::newest(), "mount closed east west /d");
    let session = cell.open_session();
    cell.run(create_directories("/d")).unwrap();
    let (mode, create) = (Mode { read: true, write: true, change_acl: false }, Some(file()));
    let open = OpenNode { path: path("/d/l"), mode, create, lock_delay_ms: 1_000, within: None };
    let child = opened(cell.by(session, Command::OpenNode(open)));
    cell.acquire(session, child).unwrap();
    assert_map_refused(&mut cell, closed, "not empty");
    cell.die(session);
    cell.run(delete("/d/l")).unwrap();
    assert_map_refused(&mut cell, closed, "lock-delay");
    cell.moment.time_ms += 1_001;
    let session = cell.open_session();
    let handle = cell.open(session, "/d");
    cell.acquire(session, handle).unwrap();
    assert_map_refused(&mut cell, closed, "is held");
    cell.release(session, handle).unwrap();
    assert_map_refused(&mut cell, "mount active east west /d", "closed first");
    cell.run(map(&cell, closed)).unwrap();
    assert!(cell.acquire(session, handle).unwrap_err().to_string().starts_with(WRONG_CELL));
    assert_map_refused(&mut spread(), "", "closed first");
}

#[test]
fn a_retry_keeps_its_refusal_after_the_map_has_changed() {
    let mut cell = spread();
    let refusal = cell.apply(key("k"), increment(THERE, 1)).unwrap_err();
    cell.run(map(&cell, "mount closed east east,west /d")).unwrap();
    cell.run(map(&cell, "")).unwrap();
    assert_eq!(cell.apply(key("k"), increment(THERE, 1)), Err(refusal));
}

#[test]
fn a_removed_mount_is_never_forgotten() {
    let mut cell = Cell::newest();
    cell.run(map(&cell, "mount removed west east /d")).unwrap();
    assert_map_refused(&mut cell, "", "must stay");
    assert_map_refused(&mut cell, "mount closed north east /d", "must stay");
    cell.run(map(&cell, "mount closed west east,north /d")).unwrap();
}

#[test]
fn a_restored_cell_serves_no_mount_until_it_is_added_again() {
    let (mut cell, mut bytes) = (spread(), Vec::new());
    cell.run(increment(HERE, 1)).unwrap();
    cell.state.begin_history(7, 1_800_000_000_000).unwrap();
    cell.state.write_snapshot(&mut bytes).unwrap();
    cell.state = State::read_snapshot(&mut &bytes[..]).unwrap();
    assert_refused(&mut cell, increment(HERE, 1), "was restored");
    cell.state.check_owned(&path(HERE), Extent::Part(None)).unwrap();
    let restored = cell.state.clone();
    cell.run(Command::DeleteTree(DeleteTree { path: path("/d") })).unwrap();

    cell.state = restored;
    cell.run(map(&cell, "mount active east east,west /d")).unwrap();
    cell.run(increment(HERE, 1)).unwrap();
    assert_eq!(cell.value(HERE), 2);
}

#[test]
fn bad_maps_change_nothing() {
    let mut cell = Cell::newest();
    for (mounts, why) in [
        ("mount closed east west /d\nmount closed east north /d/e", "overlaps"),
        ("mount removed west east /d\nmount closed east west /d/e", "cycle"),
        ("mount closed east west /", "cannot be mounted"),
        ("mount closed east west /acl/x", "cannot be mounted"),
        ("mount closed east east /d", "not only its home"),
        ("mount closed east west,west /d", "different cells"),
        ("mount closed east south /d", "needs south"),
        ("mount closed west north /d", "no part"),
        ("cell east 1 a:1", "two cells"),
        ("cell south 1 a/b:1", "HOST:PORT"),
        ("self west 1", "not a line"),
    ] {
        assert_map_refused(&mut cell, mounts, why);
    }
    assert_refused(&mut cell, CellMap::write(CELLS.into(), u64::MAX), "generation 0");
    assert_map_refused(&mut Cell::new(), "", "version 5");
}

#[test]
fn only_an_administrator_writes_the_map() {
    let mut cell = Cell::newest();
    let names = AclNames { change_acl: "admins".into(), ..AclNames::default() };
    cell.run(Command::SetAcl(SetAcl { path: Path::root(), names, if_generation: None })).unwrap();
    assert_map_refused(&mut cell, "", "/acl/admins");
}

#[test]
fn the_map_is_in_snapshots_but_is_no_node() {
    let (state, mut bytes) = (spread().state, Vec::new());
    state.write_snapshot(&mut bytes).unwrap();
    let read = State::read_snapshot(&mut &bytes[..]).unwrap();
    assert_eq!((read.cell_map(), read.map_generation()), (state.cell_map(), 2));
    assert_eq!(
        (read.node_count(), read.nodes().count(), read.usage(&Path::root()).unwrap().nodes),
        (2, 2, 1)
    );
}

#[test]
fn fuzz_cell_map() {
    bramah_fuzz::fuzz!("cell_map", |bytes| {
        let Ok(map) = CellMap::parse(bytes) else { return };
        assert_eq!(CellMap::parse(format!("self {} 0\n{}", map.name, map.entries()).as_bytes()), Ok(map));
    });
}
