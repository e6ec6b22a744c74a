//! `bramah cell` and `bramah mount`, and other commands across a mount.

use crate::support::{Layout, ProcessCell, Replica, assert_fails, stdout, until_success};

#[test]
fn commands_follow_a_mount() {
    let (home, west) = (ProcessCell::start(1), Layout { cell: "west", ..Layout::new(1) });
    let replica = Replica::spawn(&mut west.server(1, &home.folder.path().join("west")));
    until_success(|| home.run(&["cell", "add", "west", &west.addresses()]));
    assert_eq!(home.json(&["cell", "list"])["cells"][0]["name"], "west");
    home.json(&["mount", "add", "/d", "test,west"]);
    assert_eq!(home.json(&["mount", "list"])["mounts"][0]["cells"][1], "west");
    let status =
        crate::support::look_until(|| stdout(&home.run(&["status"])), |text| text.contains("mount /d"));
    assert!(status.contains("mount /d: active on test, west"), "{status}");

    let held = stdout(&home.run(&["lock", "/d/b", "--", "printenv", "BRAMAH_SEQUENCER"]));
    assert!(held.starts_with("/ls/west/d/b#x"), "{held}");
    assert_eq!(home.json(&["tree", "/"])["children"][0]["children"][0]["name"], "b");
    assert_fails(&home.run(&["mount", "remove", "/d"]), 1, &["west", "not empty"]);

    drop(replica);
    let _successor = Replica::spawn(&mut west.server(1, &home.folder.path().join("successor")));
    let add = || stdout(&home.run(&["cell", "add", "west", &west.addresses()]));
    let said = crate::support::look_until(add, |text| !text.is_empty());
    assert!(said.contains("repeat in test: bramah mount add /d test west"), "{said}");
    home.json(&["mount", "add", "/d", "test", "west"]);
    assert_eq!([0, 1].map(|_| home.json(&["mount", "remove", "/d"])["removed"] == true), [true, false]);
    home.json(&["cell", "remove", "west"]);
}
