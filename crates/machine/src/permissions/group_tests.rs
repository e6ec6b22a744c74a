//! Guarantee A-13, in the tree. `keyspace/tests/groups.rs` has the tests for etcd's keys.

use super::closed_cell::closing;
use super::gaps::overlong_acls;
use super::*;
use crate::command::{Command, EnableGroups, RaiseVersion, SetAcl, SetContents};
use crate::encoding::batch::{BatchBuilder, encode_tagged};
use crate::encoding::conditions::Conditions;
use crate::results::outcome::Outcome;
use crate::sessions::session::Identity;
use crate::testing::*;

fn enable(cell: &mut Cell) -> Outcome {
    let mut batch = BatchBuilder::new();
    batch
        .push_encoded(&encode_tagged(&Identity::Anonymous, &EnableGroups, &Conditions::NONE).unwrap())
        .unwrap();
    cell.state.apply_batch(&batch.finish(1), 1, &mut Vec::new()).unwrap().remove(0)
}

fn with_groups() -> Cell {
    let mut cell = Cell::newest();
    enable(&mut cell).unwrap();
    cell
}

fn acl(name: &str, contents: &str) -> Command {
    let path = path(&format!("/acl/{name}"));
    Command::SetContents(SetContents {
        path,
        contents: contents.to_owned().into(),
        if_generation: None,
        parents: true,
    })
}

fn by(cell: &mut Cell, name: &str, command: Command) -> Outcome {
    cell.apply(Identity::sessionless(Principal::named(name).unwrap(), None), command)
}

/// A replica that starts from a snapshot must give the same answer.
fn lists(cell: &Cell, acl: &str, who: &str) -> bool {
    let mut bytes = Vec::new();
    cell.state.write_snapshot(&mut bytes).unwrap();
    let restarted = State::read_snapshot(&mut &bytes[..]).unwrap();
    let principal = Principal::named(who).unwrap();
    let names = AclNames { read: acl.into(), ..AclNames::default() };
    let answer = cell.state.may(&principal, &names, Right::Read);
    assert_eq!(restarted.may(&principal, &names, Right::Read), answer, "{who} in {acl}");
    answer
}

#[test]
fn an_included_file_counts_as_it_is_now() {
    let mut cell = with_groups();
    cell.run(acl("shop", "#include team")).unwrap();
    assert!(!cell.state.allows_anybody("shop"));
    cell.run(acl("team", "ann\n#include ops")).unwrap();
    cell.run(acl("ops", "bob")).unwrap();
    assert!(lists(&cell, "shop", "ann") && lists(&cell, "shop", "bob") && !lists(&cell, "ops", "ann"));
    assert!(cell.state.allows_anybody("shop"));
    cell.run(acl("ops", "eve")).unwrap();
    assert!(!lists(&cell, "shop", "bob") && lists(&cell, "shop", "eve"));
    cell.run(delete("/acl/team")).unwrap();
    assert!(!lists(&cell, "shop", "ann") && !lists(&cell, "shop", "eve"));
    cell.run(acl("team", "ann")).unwrap();
    assert!(lists(&cell, "shop", "ann") && !lists(&cell, "shop", "eve"));
}

#[test]
fn a_circle_lists_all_of_its_principals() {
    let mut cell = with_groups();
    cell.run(acl("a", "ann\n#include b\n#include a")).unwrap();
    cell.run(acl("b", "bob\n#include a")).unwrap();
    assert!(lists(&cell, "a", "bob") && lists(&cell, "b", "ann") && !lists(&cell, "a", "eve"));
    assert_eq!(overlong_acls(&cell.state).count(), 0);
    cell.run(acl("b", "#include a")).unwrap();
    assert!(!lists(&cell, "a", "bob") && !lists(&cell, "b", "bob"));
}

#[test]
fn includes_count_four_deep_and_up_to_64_files() {
    let mut cell = with_groups();
    for level in 0..5 {
        cell.run(acl(&level.to_string(), &format!("p{level}\n#include {}", level + 1))).unwrap();
    }
    cell.run(acl("5", "p5")).unwrap();
    assert!(lists(&cell, "0", "p4") && !lists(&cell, "0", "p5") && lists(&cell, "1", "p5"));
    cell.run(acl("wide", &String::from_iter((10..=74).map(|number| format!("#include {number}\n")))))
        .unwrap();
    cell.run(acl("73", "ann")).unwrap();
    cell.run(acl("74", "bob")).unwrap();
    assert!(lists(&cell, "wide", "ann") && !lists(&cell, "wide", "bob"));
    assert_eq!(Vec::from_iter(overlong_acls(&cell.state)), ["0", "wide"]);
}

#[test]
fn no_stored_file_changes_its_meaning() {
    let mut cell = Cell::new();
    cell.run(Command::RaiseVersion(RaiseVersion { to: 8 })).unwrap();
    cell.run(acl("ops", "bob")).unwrap();
    cell.run(acl("shop", "#include ops")).unwrap();
    assert!(enable(&mut cell).unwrap_err().to_string().contains("version 9"));
    cell.run(Command::RaiseVersion(RaiseVersion { to: 9 })).unwrap();
    assert!(enable(&mut cell).unwrap_err().to_string().contains("/acl/shop"));
    assert!(!lists(&cell, "shop", "bob"));
    cell.run(acl("shop", "# include ops")).unwrap();
    enable(&mut cell).unwrap();
    assert!(!lists(&cell, "shop", "bob"));
    cell.run(acl("shop", "#include ops")).unwrap();
    enable(&mut cell).unwrap();
    assert!(lists(&cell, "shop", "bob"));
}

#[test]
fn one_edit_of_a_closed_cell_appoints_and_removes() {
    let mut cell = with_groups();
    let closing = closing(&cell.state, &Principal::named("ann").unwrap());
    cell.apply(closing.identity, closing.command).unwrap();
    by(&mut cell, "ann", acl("cell-readers", "carol")).unwrap();
    by(&mut cell, "ann", acl("admins", "bob")).unwrap();
    for (path, node) in cell.state.nodes() {
        let rights = |who: &str| {
            let principal = Principal::named(who).unwrap();
            [Right::Read, Right::Write, Right::ChangeAcl]
                .map(|right| cell.state.may(&principal, &node.acl, right))
        };
        let is_secret = ["/certificates", "/routes", "/services/.agents"].contains(&path.as_str());
        assert_eq!(
            [rights("ann"), rights("bob"), rights("carol")],
            [[false; 3], [true; 3], [!is_secret, false, false]],
            "{path}"
        );
    }
}

#[test]
fn a_refusal_names_the_path_that_was_asked_for_from_version_9_on() {
    for (version, named) in [(8, "/"), (9, "/apps/shpo/orders")] {
        let mut cell = Cell::new();
        cell.run(Command::RaiseVersion(RaiseVersion { to: version })).unwrap();
        cell.run(acl("admins", "ann")).unwrap();
        let names = AclNames { read: "admins".into(), write: "admins".into(), change_acl: "admins".into() };
        cell.run(Command::SetAcl(SetAcl { path: Path::root(), names, if_generation: None })).unwrap();
        let refusal = by(&mut cell, "shop", increment("/apps/shpo/orders", 1)).unwrap_err();
        assert!(refusal.to_string().starts_with(&format!("shop may not write {named}:")), "{refusal}");
    }
}
