//! `bramah dev --cells`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use bramah_client::transport::ReservedPorts;

use crate::support::{assert_fails, bramah, json, port_base, run, stderr, stdout};

struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn the_commands_of_the_greeting_make_a_mirror_with_tls() {
    let folder = tempfile::tempdir().expect("a folder");
    let reserved = ReservedPorts::new(102).expect("free ports");
    let base = reserved.ports().start;
    let mut command =
        bramah(&["dev", "--cells", "east,west", "--tls", "--port-base", &base.to_string(), "--data"]);
    let mut dev = Dev(command.arg(folder.path()).stdout(Stdio::piped()).spawn().expect("it starts"));
    let lines = BufReader::new(dev.0.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    let greeting: Vec<String> = lines.take_while(|line| !line.starts_with("Stop")).collect();
    let call = |words: &str| {
        let output = run(&words.split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{words}: {}", stderr(&output));
        output
    };
    let outputs: Vec<_> =
        greeting.iter().filter_map(|line| line.strip_prefix("  bramah ")).map(call).collect();
    assert_eq!(outputs.last().map(stdout).as_deref().map(str::trim), Some("hello"), "{greeting:?}");

    // The other direction works too.
    let [east, west] = [base, base + 100].map(|port| format!("127.0.0.1:{port}"));
    let at = |address, words: &str| {
        call(&format!("--addresses {address} --ca-file {}/tls/ca.pem {words}", folder.path().display()))
    };
    at(&west, "mkdir --parents /bench/mirrored");
    at(&east, "mirror add /ls/west/bench/mirrored");
    let load = format!(
        "--json bench --workload mirror --rate 50 --seconds 0.3 --warmup 0 --mirror-addresses {east}"
    );
    let report = json(&at(&west, &load));
    assert!(report["mismatches"] == 0 && report["checked_listings"].as_u64() > Some(0), "{report}");
}

#[test]
fn wrong_names_are_refused_before_a_folder_is_created() {
    let folder = tempfile::tempdir().expect("a folder");
    let (data, base) = (folder.path().join("data"), port_base().to_string());
    for (names, why) in
        [("2", "2 to 5 names"), ("a,A", "twice"), ("a,../b", "cannot name"), ("a,local", "cannot name")]
    {
        let output = run(&["dev", "--cells", names, "--port-base", &base, "--data", &data.to_string_lossy()]);
        assert_fails(&output, 2, &[why, "--cells east,west"]);
        assert!(!data.exists());
    }
}
