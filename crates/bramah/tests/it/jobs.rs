//! Commands that run under a lock, as a service or for an event: what reaches them, and that nothing of them is left.

use std::collections::HashMap;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::locks::{Running, lock_of, runs, soon};
use crate::support::{
    BRAMAH, IS_PORTABLE, PATIENCE, ProcessCell, assert_fails, finish_within, foreground, run, stderr, stdout,
    wait,
};
use crate::terminal::Terminal;

/// Starts a child, and a grandchild that makes a session of its own, and says who they are.
const FAMILY: &str = "sleep 1000 & a=$!; setsid sh -c 'echo $$ > other; exec sleep 1000' & \
                      until test -s other; do sleep 0.01; done; b=$(cat other); rm other; echo family $$ $a $b; ";

/// Prints which of the processes run. An orphan that has ended may wait a while until process 1 collects it.
fn roll_call(family: &[String]) -> String {
    format!(
        "for p in {}; do grep -qs '^State:.[^ZX]' /proc/$p/status && echo $p runs; done; echo alone",
        family.join(" ")
    )
}

fn family_in(line: &str) -> Vec<String> {
    let members = line.split_once("family ").unwrap_or_else(|| panic!("no family: {line}")).1;
    members.split_whitespace().map(str::to_owned).collect()
}

fn tell(process: &str, signal: Signal) {
    let pid = process.parse().ok().and_then(Pid::from_raw).expect("a process id");
    // It may end at this moment.
    let _ = kill_process(pid, signal);
}

/// By the name of its session.
fn process_that_holds(cell: &ProcessCell, lock: &str) -> String {
    let lock = lock_of(cell, lock).expect("it is held");
    let client = lock["holders"][0]["client"].as_str().expect("a name").to_owned();
    let process = client.split_once("process ").expect("it says which").1;
    process.chars().take_while(char::is_ascii_digit).collect()
}

/// All that a process has started, the first ones first.
fn descendants(process: u32) -> Vec<String> {
    let mut children: HashMap<String, Vec<String>> = HashMap::new();
    for entry in std::fs::read_dir("/proc").expect("Linux").flatten() {
        let stat = std::fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
        let Some((_, rest)) = stat.rsplit_once(')') else { continue };
        let parent = rest.split_whitespace().nth(1).expect("a parent").to_owned();
        children.entry(parent).or_default().push(entry.file_name().to_string_lossy().into_owned());
    }
    let mut found = vec![process.to_string()];
    let mut at = 0;
    while let Some(parent) = found.get(at) {
        found.extend(children.get(parent).cloned().unwrap_or_default());
        at += 1;
    }
    found.split_off(1)
}

fn command_line(process: &str) -> String {
    let words = std::fs::read(format!("/proc/{process}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&words).replace('\0', " ")
}

/// A lock is given on when nothing of its holder's command runs any more: neither a grandchild in a session of its own, nor
/// when it was started from a terminal, nor when the lock's file was deleted and there is another one.
#[test]
fn a_lock_is_given_on_when_all_of_the_command_has_ended() {
    give_on_a_deleted_lock(&ProcessCell::start(1), "waiters");
    // Under older rules, the next has the new file's lock, and does not begin.
    let older = ProcessCell::spawn(tempfile::tempdir().expect("a folder"), 1, 1, &["--hold-version", "5"]);
    older.wait_for_leader();
    give_on_a_deleted_lock(&older, "holders");
}

fn give_on_a_deleted_lock(cell: &ProcessCell, place_of_next: &str) {
    let slow = "trap 'until test -e go; do sleep 0.01; done; exit' TERM";
    let script = format!("{slow}; {FAMILY}while :; do sleep 0.01; done");
    let mut terminal = Terminal::open(cell);
    std::fs::write(cell.folder.path().join("script"), &script).expect("a folder for it");
    terminal.types("bramah lock --grace 60s --lock-delay 0s /t -- sh script; echo code $?\n");
    terminal.shows("family");
    let line = format!("family {}", terminal.shows("\n"));
    let family = family_in(&line);
    assert!(family.len() == 3 && family.iter().all(|one| runs(one)), "{family:?}");
    cell.json(&["rm", "/t"]);
    let mut next =
        Running::start(cell, &["lock", "--wait", "60s", "/t", "--", "sh", "-c", &roll_call(&family)]);
    soon(PATIENCE, "the next has asked for the lock", || {
        lock_of(cell, "/t").is_some_and(|lock| lock[place_of_next][0].is_object())
    });
    std::fs::write(cell.folder.path().join("go"), "").expect("a folder for it");
    assert_eq!(next.says(), "alone");
    terminal.shows("the lock /t was lost, and the command was stopped: its node was deleted");
    terminal.shows("code 1");
}

#[test]
fn a_second_reason_to_stop_does_not_end_the_command_s_clean_up() {
    let cell = ProcessCell::start(1);
    let clean_up = "sh -c 'echo cleaning; until test -e go; do sleep 0.01; done; sleep 0.2; echo clean'";
    let folder = cell.folder.path();
    let script =
        format!("cd {}; trap \"{clean_up}; exit\" TERM; echo up; sleep 1000 & wait", folder.display());
    let mut holder = Running::start(&cell, &["lock", "--grace", "60s", "/l", "--", "sh", "-c", &script]);
    assert_eq!(holder.says(), "up");
    cell.json(&["rm", "/l"]);
    assert_eq!(holder.says(), "cleaning");
    tell(&holder.0.id().to_string(), Signal::KILL);
    std::fs::write(folder.join("go"), "").expect("a folder for it");
    assert_eq!(holder.says(), "clean");
}

/// Whichever process of it is killed, nothing of the command is left.
#[test]
fn nothing_is_left_of_a_command_whose_processes_are_killed() {
    let cell = ProcessCell::start(1);
    let script = format!("cd {}; {FAMILY}wait", cell.folder.path().display());
    for (number, victim) in ["lock", "supervise", "listen"].into_iter().enumerate() {
        let lock = format!("/{victim}");
        let mut holder = Running::start(&cell, &["lock", &lock, "--", "sh", "-c", &script]);
        let family = family_in(&holder.says());
        assert!(family.iter().all(|one| runs(one)), "{family:?}");
        let own = holder.0.id();
        let victim = match number {
            0 => own.to_string(),
            _ => descendants(own)
                .into_iter()
                .find(|one| command_line(one).contains(&format!(" {victim} --")))
                .expect("it is there"),
        };
        tell(&victim, Signal::KILL);
        if number == 2 {
            // The command does not need it; signals reach it still.
            holder.signal(Signal::TERM);
        }
        for one in &family {
            soon(PATIENCE, "it ends", || !runs(one));
        }
        let status = wait(&mut holder.0, PATIENCE);
        assert_eq!(status.code(), [None, Some(1), Some(128 + 15)][number], "{lock}");
        assert!(number == 0 || lock_of(&cell, &lock).is_none(), "{lock} is given back");
    }
}

/// What a command leaves running when it ends by itself ends before the lock is given back; that of a watch's command stays.
#[test]
fn what_a_command_leaves_ends_before_its_lock() {
    let cell = ProcessCell::start(1);
    // Only Linux finds an orphan that has left the group of the command.
    let family = if IS_PORTABLE { FAMILY.replace("setsid ", "") } else { FAMILY.to_owned() };
    let leaves = format!("cd {}; {family}exit 3", cell.folder.path().display());
    // The command has a group of its own only without a terminal, and the tests may run at one.
    let mut lock = foreground("setsid");
    lock.args(["--wait", BRAMAH, "--addresses", &cell.layout.addresses(), "--timeout", "30s"]);
    lock.args(["lock", "/l", "--", "sh", "-c", &leaves]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = finish_within(lock.spawn().expect("util-linux is there"), PATIENCE);
    assert_eq!(output.status.code(), Some(3), "{}", stderr(&output));
    let family = family_in(&stdout(&output));
    assert!(family.len() == 3 && !family.iter().any(|one| runs(one)), "{family:?}");
    let started = "sleep 1000 >/dev/null 2>&1 & echo family $!";
    let watch = ["watch", "--from", "0", "--count", "1", "--subtree", "/", "--", "sh", "-c", started];
    let output = cell.run(&watch);
    let family = family_in(&stdout(&output));
    assert!(runs(&family[0]), "it was started because something happened");
    tell(&family[0], Signal::KILL);
}

/// A signal reaches the command once, whoever gets it beside: only the process that holds the lock, or all that there are,
/// as when systemd stops a unit.
#[test]
fn a_signal_reaches_the_command_once() {
    let cell = ProcessCell::start(1);
    let folder = cell.folder.path().display();
    let traps = "for s in TERM INT HUP QUIT USR1; do trap \"echo $s\" $s; done; echo ready";
    let script = format!("{traps}; until test -e {folder}/go; do sleep 0.01; done; exit 0");
    let mut holder = Running::start(&cell, &["lock", "--grace", "60s", "/l", "--", "bash", "-c", &script]);
    assert_eq!(holder.says(), "ready");
    let all = descendants(holder.0.id());
    // Whoever tells some processes of it by their names does not tell the command.
    let supervisor = all.iter().find(|one| command_line(one).contains(" supervise --"));
    tell(supervisor.expect("it is there"), Signal::USR1);
    holder.signal(Signal::USR1);
    assert_eq!(holder.says(), "USR1");
    for (signal, name) in [(Signal::HUP, "HUP"), (Signal::QUIT, "QUIT"), (Signal::INT, "INT")] {
        holder.signal(signal);
        assert_eq!(holder.says(), name);
    }
    // Those who hear it need not be signalled in the order in which they were started.
    all.iter().rev().for_each(|one| tell(one, Signal::TERM));
    holder.signal(Signal::TERM);
    assert_eq!(holder.says(), "TERM");
    // It comes after all that was to be passed on before.
    holder.signal(Signal::USR1);
    assert_eq!(holder.says(), "USR1");
    std::fs::write(cell.folder.path().join("go"), "").expect("a folder for it");
    assert_eq!(holder.says(), "", "nothing came twice");
    assert_eq!(wait(&mut holder.0, PATIENCE).code(), Some(0));
}

/// A command with its input from a pipe talks to the terminal, is interrupted there once, stops with its shell's job and goes
/// on with it; and it hears that the terminal is closed, and may clean up.
#[test]
fn a_command_is_at_home_in_its_terminal() {
    let cell = ProcessCell::start(1);
    let mut terminal = Terminal::open(&cell);
    terminal
        .types("echo from the pipe | bramah lock /t -- sh -c 'read x </dev/tty; echo \"$x and $(cat)\"'\n");
    soon(PATIENCE, "it runs", || lock_of(&cell, "/t").is_some());
    terminal.types("typed\n");
    terminal.shows("typed and from the pipe");

    let count = "for s in INT USR1 USR2 HUP; do trap \"echo got $s\" $s; done; echo up; \
                 until test -e go; do sleep 0.01; done; echo end";
    std::fs::write(cell.folder.path().join("count"), count).expect("a folder for it");
    terminal.types("true | bramah lock /t -- bash count\n");
    terminal.shows("up");
    let holder = process_that_holds(&cell, "/t");
    // As if Ctrl-Z came so soon after Ctrl-C that the process that records signals could not report it.
    let all = descendants(holder.parse().expect("a process id"));
    tell(all.iter().find(|one| command_line(one).contains(" listen --")).expect("it is there"), Signal::STOP);
    terminal.types("\x03");
    let mut shown = terminal.shows("got INT");
    tell(&holder, Signal::USR2);
    shown += &terminal.shows("got USR2");
    terminal.types("\x1a");
    shown += &terminal.shows("Stopped");
    terminal.types("kill -USR1 %1; fg\n");
    shown += &terminal.shows("got USR1");
    // It comes after all that was to be passed on before.
    tell(&holder, Signal::HUP);
    shown += &terminal.shows("got HUP");
    let times = |signal: &str| shown.matches(signal).count();
    assert_eq!((times("got INT"), times("got USR1")), (1, 1), "{shown}");
    std::fs::write(cell.folder.path().join("go"), "").expect("a folder for it");
    terminal.shows("end");

    let clean = "trap 'sleep 0.1; echo clean > cleaned; exit' HUP; echo up; while :; do sleep 0.01; done";
    std::fs::write(cell.folder.path().join("clean"), clean).expect("a folder for it");
    terminal.types("bramah lock --lock-delay 60s /closed -- bash clean\n");
    terminal.shows("up");
    drop(terminal);
    soon(PATIENCE, "it cleans up", || cell.folder.path().join("cleaned").exists());
    soon(PATIENCE, "the lock is given back, and does not expire", || lock_of(&cell, "/closed").is_none());
}

/// A signal to the group comes once even in the first moment of the command, when the other processes may still be starting.
#[test]
fn an_early_signal_to_the_group_reaches_the_command_once() {
    let cell = ProcessCell::start(1);
    let mut terminal = Terminal::open(&cell);
    // The holder passes on SIGUSR2 after all that came before.
    let script = "trap 'echo got USR1' USR1; trap 'echo got USR2; exit' USR2; kill -USR1 0; echo up; \
                  while :; do sleep 0.01; done";
    std::fs::write(cell.folder.path().join("script"), script).expect("a folder for it");
    for _ in 0..4 {
        terminal.types("bramah lock /t -- sh script; echo ended\n");
        let mut shown = terminal.shows("up");
        tell(&process_that_holds(&cell, "/t"), Signal::USR2);
        shown += &terminal.shows("ended");
        assert_eq!((shown.matches("got USR1").count(), shown.matches("got USR2").count()), (1, 1), "{shown}");
    }
}

/// One that is interrupted at a terminal ends the script that has started it, as it would without a lock.
#[test]
fn an_interrupted_command_interrupts_its_script() {
    let cell = ProcessCell::start(1);
    let mut terminal = Terminal::open(&cell);
    // Without `exec`, a signal that comes just before the shell forks would not reach `sleep`.
    let script = "bramah lock /t -- sh -c 'echo up; exec sleep 1000'; echo went on";
    std::fs::write(cell.folder.path().join("script"), script).expect("a folder for it");
    terminal.types("bash script\n");
    terminal.shows("up");
    // The shell drops what was typed before.
    terminal.types("\x03");
    terminal.types("echo code $?\n");
    let shown = terminal.shows("code 130");
    assert!(!shown.contains("went on"), "{shown}");
    // Process 1 of a container does not end by a signal of its own, nor one that ignores it.
    let ignoring = ["-c", "trap '' INT; exec \"$0\" interrupted", BRAMAH];
    let status = Command::new("sh").args(ignoring).status().expect("a shell");
    assert_eq!(status.code(), Some(130));
}

/// A holder that is paused for longer than its lease does not act any more when the next has its lock: neither one that was
/// stopped at its terminal, nor one whose own process alone stands still.
#[test]
fn a_paused_holder_does_not_act_beside_the_next() {
    let cell = ProcessCell::start(1);
    let mut terminal = Terminal::open(&cell);
    let busy = "echo family $$; while :; do sleep 0.01; done";
    let mut paused = Running::start(&cell, &["lock", "/process", "--", "sh", "-c", busy]);
    let alone = family_in(&paused.says());
    std::fs::write(cell.folder.path().join("busy"), busy).expect("a folder for it");
    terminal.types("true | bramah lock /job -- sh busy\n");
    terminal.shows("family");
    let job = family_in(&format!("family {}", terminal.shows("\n")));
    terminal.types("\x1a");
    terminal.shows("Stopped");
    paused.signal(Signal::STOP);
    assert!(alone.iter().chain(&job).all(|one| runs(one)), "{alone:?} {job:?}");
    for (lock, family) in [("/process", &alone), ("/job", &job)] {
        let output = cell.run(&["lock", lock, "--", "sh", "-c", &roll_call(family)]);
        assert_eq!(stdout(&output), "alone\n", "{lock}: {}", stderr(&output));
    }
    terminal.types("fg; echo code $?\n");
    terminal.shows("the lock /job was lost, and the command was stopped");
    terminal.shows("code 1");
    paused.signal(Signal::CONT);
    assert_eq!(wait(&mut paused.0, PATIENCE).code(), Some(1));
}

/// As process 1 of a container it takes note of the end of orphans; and it needs no /proc.
#[test]
fn a_command_runs_in_a_container() {
    if IS_PORTABLE {
        return crate::real::tool::left_out("only Linux has containers");
    }
    if let Err(why) = crate::real::tool::tool("unshare", &["--pid", "--mount", "--fork", "true"]) {
        return crate::real::tool::left_out(&why);
    }
    let cell = ProcessCell::start(1);
    let inside = |namespaces: &[&str], setup: &str, script: &str| {
        let lock = format!("{setup} && exec \"$0\" --addresses \"$1\" lock /l -- sh -c \"$2\"");
        let mut command = Command::new("unshare");
        command.args(namespaces).args([
            "--fork",
            "sh",
            "-c",
            &lock,
            BRAMAH,
            &cell.layout.addresses(),
            script,
        ]);
        command.current_dir(cell.folder.path()).stdin(Stdio::null());
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        // Without /proc, each search for children takes four million system calls.
        finish_within(child.expect("it worked before"), std::time::Duration::from_secs(540))
    };
    let orphan = "(sh -c 'echo > mark' &); until test -e mark; do sleep 0.01; done; \
                  while grep -q '^State:.Z' /proc/[0-9]*/status; do sleep 0.01; done; echo clean";
    let output = inside(&["--pid", "--mount"], "mount -t proc proc /proc", orphan);
    assert_eq!(stdout(&output), "clean\n", "{}", stderr(&output));
    let leaves = "setsid sleep 1000 & echo $!";
    let output = inside(&["--mount"], "mount -t tmpfs none /proc", leaves);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    assert!(!runs(stdout(&output).trim()), "{}", stdout(&output));
}

/// A watch that is told to end lets its command clean up; one whose output nobody reads ends by itself.
#[test]
fn a_watch_ends_as_it_should() {
    let cell = ProcessCell::start(1);
    cell.json(&["mkdir", "/d"]);
    cell.json(&["set", "/d/f", "x"]);
    let script = "trap 'echo cleaned; exit' TERM; echo up; while :; do sleep 0.01; done";
    let mut watch = Running::start(&cell, &["watch", "-s", "--from", "0", "/d", "--", "sh", "-c", script]);
    assert_eq!(watch.says(), "up");
    watch.signal(Signal::TERM);
    assert_eq!(watch.says(), "cleaned");
    assert_eq!(wait(&mut watch.0, PATIENCE).code(), Some(0));

    let missing = cell.run(&["watch", "/d", "--", "/no/such/program"]);
    assert_fails(&missing, 2, &["cannot run /no/such/program"]);
    let endless = [
        &["watch", "-s", "--from", "0", "/d"][..],
        &["elect", "--observe", "/l"],
        &["service", "watch", "web"],
    ];
    for what in endless {
        let mut reading = Running::start(&cell, what);
        reading.says();
        drop(reading.0.stdout.take());
        assert_eq!(wait(&mut reading.0, PATIENCE).code(), Some(0), "{what:?}");
    }
}

/// A lock that many hold at once and one that a single one holds are the same, and so is the number of those.
#[test]
fn a_counted_lock_and_a_plain_one_exclude_each_other() {
    let cell = ProcessCell::start(1);
    let holding = ["--", "sh", "-c", "echo held; exec sleep 1000"];
    let refused = |flags: &[&str]| {
        let output =
            cell.run(&[&["lock", "--wait", "0s"][..], flags, &["/l", "--", "echo", "both"]].concat());
        assert_eq!((stdout(&output).as_str(), output.status.code()), ("", Some(1)), "{flags:?}");
        stderr(&output)
    };
    let mut counted = Running::start(&cell, &[&["lock", "--count", "1", "/l"][..], &holding].concat());
    assert_eq!(counted.says(), "held");
    refused(&[]);
    refused(&["--count", "1"]);
    let error = refused(&["--count", "3"]);
    assert!(error.contains("with 1 permits, not 3"), "{error}");
    counted.signal(Signal::TERM);
    wait(&mut counted.0, PATIENCE);
    let mut plain = Running::start(&cell, &[&["lock", "/l"][..], &holding].concat());
    assert_eq!(plain.says(), "held");
    refused(&["--count", "3"]);
    plain.signal(Signal::TERM);
    wait(&mut plain.0, PATIENCE);
    assert_eq!(stdout(&cell.run(&["lock", "--count", "3", "/l", "--", "echo", "mine"])), "mine\n");
}

/// What went wrong before the command ran, or in spite of it, can be told from what the command says.
#[test]
fn a_failure_of_its_own_has_the_exit_code_that_is_asked_for() {
    let cell = ProcessCell::start(1);
    let code = |arguments: &[&str]| {
        let output = cell.run(&[&["lock", "--failure-code", "125", "/l", "--"][..], arguments].concat());
        output.status.code()
    };
    assert_eq!(code(&["sh", "-c", "exit 3"]), Some(3));
    assert_eq!(code(&["/no/such/program"]), Some(125));
    let deletes = format!("{BRAMAH} --addresses {} rm /l; exec sleep 1000", cell.layout.addresses());
    assert_eq!(code(&["sh", "-c", &deletes]), Some(125));
    let nowhere = ["--addresses", "127.0.0.1:1", "--timeout", "1s", "lock", "--failure-code", "125", "/l"];
    assert_fails(&run(&[&nowhere[..], &["--", "true"]].concat()), 125, &["no session was opened"]);
}

#[test]
fn a_waiter_starts_its_supervisor_early_and_needs_it_only_with_the_lock() {
    let cell = ProcessCell::start(1);
    let mut holder = Running::start(&cell, &["lock", "/l", "--", "sh", "-c", "echo up; exec sleep 1000"]);
    assert_eq!(holder.says(), "up");
    let waiter = || {
        let waiter = Running::start(&cell, &["lock", "/l", "--", "sh", "-c", "echo $BRAMAH_LOCK"]);
        let helpers = || {
            let mut all = descendants(waiter.0.id());
            all.retain(|one| {
                [" supervise --", " tied --", " listen --"].iter().any(|it| command_line(one).contains(it))
            });
            all
        };
        let helpers = crate::support::look_until(helpers, |helpers| helpers.len() == 3);
        assert_eq!(helpers.len(), 3, "its helpers wait");
        (helpers, waiter)
    };
    let (helpers, mut gives_up) = waiter();
    gives_up.signal(Signal::TERM);
    assert_eq!((&*gives_up.says(), wait(&mut gives_up.0, PATIENCE).code()), ("", Some(1)));
    soon(PATIENCE, "they end", || !helpers.iter().any(|one| runs(one)));
    let (helpers, mut next) = waiter();
    tell(&helpers[0], Signal::KILL);
    soon(PATIENCE, "they end", || !helpers.iter().any(|one| runs(one)));
    let (helpers, mut last) = waiter();
    let tied = || helpers.iter().find(|one| command_line(one).contains(" tied --"));
    soon(PATIENCE, "it has its name", || tied().is_some());
    let tied = tied().expect("it waits");
    tell(tied, Signal::KILL);
    soon(PATIENCE, "it ends", || !runs(tied));
    holder.signal(Signal::TERM);
    for waiter in [&mut next, &mut last] {
        assert_eq!((&*waiter.says(), wait(&mut waiter.0, PATIENCE).code()), ("/l", Some(0)));
    }
}
