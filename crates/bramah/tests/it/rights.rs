//! Who may read what a replica writes to its disk.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;

use crate::support::{Layout, ProcessCell, Replica};

/// What the group and others may do with all that is in a folder, itself included.
pub(crate) fn open_to(folder: &Path, whom: u32) -> Vec<PathBuf> {
    let mode = |path: &Path| std::fs::metadata(path).map_or(0, |found| found.permissions().mode());
    let mut open: Vec<PathBuf> = (mode(folder) & whom != 0).then(|| folder.to_owned()).into_iter().collect();
    for entry in std::fs::read_dir(folder).expect("a folder").flatten() {
        match entry.path() {
            path if path.is_dir() => open.extend(open_to(&path, whom)),
            path if mode(&path) & whom != 0 => open.push(path),
            _ => {}
        }
    }
    open
}

fn set_mode(path: &Path, mode: u32) {
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).expect("it is ours");
}

/// What an ACL guards is not to be read from the disk by everybody on the machine, wherever it gets.
#[test]
fn a_data_folder_is_for_its_owner() {
    let mut cell = ProcessCell::start(1);
    cell.json(&["set", "/secret", "x"]);
    let data = cell.folder.path().join("replica-1");
    assert_eq!(open_to(&data, 0o077), Vec::<PathBuf>::new());

    // As earlier releases made it.
    let stop = |replica: Replica| {
        replica.signal(Signal::TERM);
        replica.wait().1
    };
    stop(cell.replicas.remove(0));
    set_mode(&data, 0o755);
    cell.replicas.push(Replica::spawn(&mut cell.layout.server(1, &data)));
    cell.wait_for_leader();
    let mode = std::fs::metadata(&data).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o750, "what the group may do may have been chosen");
    let log = stop(cell.replicas.remove(0));
    assert!(log.contains("all users of this machine could read the data folder"), "{log}");
}

/// Volumes are often open to everybody and belong to root. A replica that has no other rights in its folder would be locked
/// out by who takes those away.
#[test]
fn an_open_folder_is_to_be_owned_before_it_is_closed() {
    let (layout, folder) = (Layout::new(1), tempfile::tempdir().expect("a temporary folder"));
    let data = folder.path().join("data");
    std::fs::create_dir(&data).expect("a new folder");
    // With its sticky bit it stays as it is, like one of another user.
    set_mode(&data, 0o1777);
    let replicas = vec![Replica::spawn(&mut layout.server(1, &data))];
    let cell = ProcessCell { replicas, layout, folder };
    cell.wait_for_leader();
    let log = cell.replicas[0].wait_for_log("chmod o= ");
    let (own, close) = (log.find("chown -R"), log.find("chmod o= "));
    assert!(own.is_some() && own < close, "{log}");
}

/// Whoever lets a group read the data folder, as for backups, has it read what is made there later. One whose members take
/// turns at running the replica may write it, too, if their umask says so.
#[test]
fn a_group_that_was_let_in_stays() {
    for (umask, of_folders, of_files) in [("022", 0o750, 0o640), ("002", 0o770, 0o660)] {
        let (layout, folder) = (Layout::new(1), tempfile::tempdir().expect("a temporary folder"));
        let data = folder.path().join("data");
        std::fs::create_dir(&data).expect("a new folder");
        set_mode(&data, of_folders);
        let server = layout.server(1, &data);
        let script = format!("umask {umask}; exec \"$0\" \"$@\"");
        let mut command = Command::new("sh");
        command.args(["-c", &script]).arg(server.get_program()).args(server.get_args());
        let cell = ProcessCell { replicas: vec![Replica::spawn(&mut command)], layout, folder };
        cell.wait_for_leader();
        let mode = |path: &Path| std::fs::metadata(path).expect("it is there").permissions().mode() & 0o777;
        assert_eq!([mode(&data.join("log")), mode(&data.join("snapshots"))], [of_folders; 2]);
        assert_eq!([mode(&data.join("identity")), mode(&data.join("log/control"))], [of_files; 2]);
        assert_eq!(open_to(&data, 0o007), Vec::<PathBuf>::new());
    }
}
