//! The files with which Bramah is installed agree with the program: it accepts their settings and commands.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command as Process;
use std::time::Duration;

use bramah::cli::{Cli, Command, DEFAULT_ADDRESSES};
use bramah::input;
use bramah::output::Exit;
use bramah::settings::table::SETTINGS;
use bramah::settings::{Settings, source};
use clap::CommandFactory;
use serde_json::Value;

use crate::support::{BRAMAH, run, stdout};

type Variables = BTreeMap<String, String>;

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)
}

fn text(file: &str) -> String {
    std::fs::read_to_string(path(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

fn parse(arguments: &[&str]) -> Cli {
    let arguments = ["bramah"].iter().chain(arguments).map(OsString::from);
    Cli::read(arguments).unwrap_or_else(|error| panic!("{error}"))
}

/// The settings of a replica that is started with these arguments and variables. There is nothing to warn about.
fn settings(arguments: &[&str], variables: &Variables) -> Settings {
    let Command::Server(args) = parse(arguments).command else { panic!("{arguments:?} starts no replica") };
    for name in variables.keys().filter(|name| name.starts_with("BRAMAH_")) {
        assert!(SETTINGS.iter().any(|setting| setting.variable() == *name), "{name} is not a setting");
    }
    let values = source::collect(args.config.as_deref(), variables.clone(), args.flags);
    let settings = values.and_then(Settings::from_values).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!([settings.warnings.clone(), settings.unreachable()].concat(), [""; 0]);
    settings
}

/// The strings in a list.
fn words(list: &Value) -> Vec<&str> {
    let list = list.as_array().unwrap_or_else(|| panic!("{list} is not a list"));
    list.iter().map(|word| word.as_str().expect("a string")).collect()
}

/// Checks the command of a health check, and that it ends by itself before it is ended.
fn check_probe(command: &[&str], limit: Duration) {
    let [program, arguments @ ..] = command else { panic!("the command is empty") };
    assert_eq!(*program, "/usr/bin/bramah", "where the image has it");
    let cli = parse(arguments);
    assert!(matches!(cli.command, Command::Ready(_)), "{command:?}");
    assert!(cli.shared.timeout < limit, "{command:?}");
}

/// The variables that the image sets.
fn of_image() -> Variables {
    let dockerfile = text("Dockerfile");
    let toolchain = concat!("\nFROM rust:", env!("CARGO_PKG_RUST_VERSION"), "-");
    assert!(dockerfile.contains(toolchain), "the oldest toolchain that builds the program");
    assert!(dockerfile.contains("\nENTRYPOINT [\"/usr/bin/bramah\"]\n"));
    let variables = dockerfile.lines().filter_map(|line| line.strip_prefix("ENV ")?.split_once('='));
    variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Checks that these are all replicas of one cell.
fn check_cell(replicas: &[Settings]) {
    let first = &replicas[0];
    let numbers: BTreeSet<u64> = replicas.iter().map(|replica| replica.replica).collect();
    assert_eq!(numbers, first.members.iter().map(|member| member.id).collect::<BTreeSet<_>>());
    assert_eq!(replicas.len(), first.members.len());
    for replica in replicas {
        assert_eq!((&replica.cell, &replica.members), (&first.cell, &first.members));
        assert!(replica.bootstrap && replica.data.starts_with("/var/lib/bramah/"), "{replica:?}");
    }
}

#[test]
fn the_compose_file_starts_a_cell() {
    let file: Value = serde_saphyr::from_str(&text("compose.yaml")).expect("YAML");
    let (mut replicas, mut ports) = (Vec::new(), Vec::new());
    for (name, service) in file["services"].as_object().expect("a table") {
        let mut variables = of_image();
        for (variable, value) in service["environment"].as_object().expect("a table") {
            variables.insert(variable.clone(), value.as_str().expect("text, for all versions").to_owned());
        }
        let settings = settings(&words(&service["command"]), &variables);
        let own =
            settings.members.iter().find(|member| member.id == settings.replica).expect("its own entry");
        assert_eq!([&own.peers, &own.clients], [&format!("{name}:7502"), &format!("{name}:7501")]);

        let volume = words(&service["volumes"])[0].strip_suffix(":/var/lib/bramah").expect("a volume");
        assert!(file["volumes"].as_object().expect("a table").contains_key(volume), "{volume}");
        ports.push(words(&service["ports"])[0].strip_suffix(":7501").expect("the client port").to_owned());

        let duration = |value: &Value| input::duration(value.as_str().expect("text")).expect("a duration");
        let health = &service["healthcheck"];
        let test = words(&health["test"]);
        let ["CMD", command @ ..] = &test[..] else { panic!("{health}") };
        check_probe(command, duration(&health["timeout"]));
        assert!(duration(&service["stop_grace_period"]) > settings.stop_timeout);
        replicas.push(settings);
    }
    check_cell(&replicas);
    assert_eq!(ports.join(","), DEFAULT_ADDRESSES);
}

/// Without them, the program does not start with backups in an object store that is reached by TLS.
#[test]
fn the_image_has_the_public_authorities() {
    let dockerfile = text("Dockerfile");
    let copies = |line: &str| {
        line.contains("--target-directory=/image") && line.contains(" /etc/ssl/certs/ca-certificates.crt")
    };
    assert!(dockerfile.lines().any(copies), "{dockerfile}");
}

/// The object of this kind and name in the manifest.
fn object<'a>(manifest: &'a [Value], kind: &str, name: &str) -> &'a Value {
    let found = manifest.iter().find(|one| one["kind"] == kind && one["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("there is no {kind} {name}"))
}

/// The variables of a container in the pod with this number, as Kubernetes sets them.
fn of_pod(container: &Value, number: u64) -> Variables {
    const NAMESPACE: &str = "production";
    let mut variables = of_image();
    for variable in container["env"].as_array().expect("a list") {
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            Some("metadata.namespace") => NAMESPACE.to_owned(),
            Some("metadata.labels['apps.kubernetes.io/pod-index']") => number.to_string(),
            Some(other) => panic!("{other} is unknown"),
            None => variable["value"].as_str().expect("text").replace("$(POD_NAMESPACE)", NAMESPACE),
        };
        variables.insert(variable["name"].as_str().expect("text").to_owned(), value);
    }
    variables
}

#[test]
fn the_kubernetes_manifest_starts_a_cell() {
    let manifest: Vec<Value> =
        serde_saphyr::from_multiple(&text("packaging/kubernetes/bramah.yaml")).expect("YAML");
    let set = &object(&manifest, "StatefulSet", "bramah")["spec"];
    let pod = &set["template"]["spec"];
    let container = &pod["containers"][0];
    let service = set["serviceName"].as_str().expect("text");

    let first = set["ordinals"]["start"].as_u64().expect("a number");
    let count = set["replicas"].as_u64().expect("a number");
    let arguments = words(&container["args"]);
    let replicas: Vec<Settings> =
        (first..first + count).map(|number| settings(&arguments, &of_pod(container, number))).collect();
    check_cell(&replicas);
    for (replica, number) in replicas.iter().zip(first..) {
        let own = replica.members.iter().find(|member| member.id == replica.replica).expect("its own entry");
        let host = format!("bramah-{number}.{service}.production.svc");
        assert_eq!([&own.peers, &own.clients], [&format!("{host}:7502"), &format!("{host}:7501")]);
        let grace = pod["terminationGracePeriodSeconds"].as_u64().expect("a number");
        assert!(Duration::from_secs(grace) > replica.stop_timeout);
    }
    assert_eq!(container["image"], concat!("bramah:", env!("CARGO_PKG_VERSION")));
    assert_eq!(container["volumeMounts"][0]["mountPath"], "/var/lib/bramah");
    let port = object(&manifest, "Service", service)["spec"]["ports"][0]["name"].clone();
    for (probe, path) in
        [("startupProbe", "/livez"), ("readinessProbe", "/readyz"), ("livenessProbe", "/livez")]
    {
        let get = &container[probe]["httpGet"];
        assert_eq!((&get["path"], &get["port"]), (&path.into(), &port), "{probe}");
    }

    // Replicas find each other before they are ready, which none is alone.
    let headless = &object(&manifest, "Service", service)["spec"];
    assert_eq!(
        (&headless["clusterIP"], &headless["publishNotReadyAddresses"]),
        (&"None".into(), &true.into())
    );
    assert_eq!(set["podManagementPolicy"], "Parallel");
    // Everything selects the pods by the same labels.
    let labels = &set["template"]["metadata"]["labels"];
    let clients = &object(&manifest, "Service", "bramah-clients")["spec"];
    let budget = &object(&manifest, "PodDisruptionBudget", "bramah")["spec"];
    let policy = &object(&manifest, "NetworkPolicy", "bramah")["spec"];
    let apart = &pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0];
    for selected in [
        &headless["selector"],
        &clients["selector"],
        &set["selector"]["matchLabels"],
        &budget["selector"]["matchLabels"],
        &policy["podSelector"]["matchLabels"],
        &apart["labelSelector"]["matchLabels"],
    ] {
        assert_eq!(selected, labels);
    }
}

/// The values of a key in the unit.
fn unit<'a>(text: &'a str, key: &str) -> Vec<&'a str> {
    text.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix('=')).collect()
}

const UNIT: &str = "packaging/systemd/bramah.service";

#[test]
fn the_unit_starts_a_replica_with_the_settings_of_the_package() {
    let text = text(UNIT);
    let command: Vec<&str> = unit(&text, "ExecStart")[0].split(' ').collect();
    assert_eq!(command, ["/usr/bin/bramah", "server", "--config", "/etc/bramah/bramah.toml"]);
    let file = path("packaging/debian/bramah.toml");
    let file = file.to_str().expect("a plain path");
    let settings = settings(&["server", "--config", file], &Variables::new());
    assert_eq!(settings.members.len(), 1);
    assert_eq!(settings.data, Path::new("/var/lib").join(unit(&text, "StateDirectory")[0]));

    let duration = |key: &str| input::duration(unit(&text, key)[0]).expect("a duration");
    assert!(duration("TimeoutStopSec") > settings.stop_timeout);
    assert!(duration("RestartSec") >= Duration::from_secs(1), "a broken replica would use up the machine");
    assert_eq!(unit(&text, "RestartPreventExitStatus"), [Exit::Usage.code().to_string()]);
    let files: u64 = unit(&text, "LimitNOFILE")[0].parse().expect("a number");
    assert!(files > 2 * settings.max_connections);
}

#[test]
fn a_proxy_runs_as_a_user_of_its_own_and_the_package_restarts_and_stops_it() {
    let (proxy, replica) =
        (text("packaging/systemd/bramah-proxy@.service"), text("packaging/systemd/bramah.service"));
    for key in ["User", "Group"] {
        assert_ne!(unit(&proxy, key), unit(&replica, key));
    }
    assert!(
        text("packaging/debian/postinst").contains(&format!("getent passwd {}", unit(&proxy, "User")[0]))
    );
    for script in ["postinst", "prerm"] {
        assert!(text(&format!("packaging/debian/{script}")).contains("bramah-proxy@*.service"), "{script}");
    }
}

#[test]
fn the_agent_waits_for_the_cell_runs_scripts_and_stays_down_after_leaving() {
    let agent = text("packaging/systemd/bramah-agent.service");
    let command: Vec<&str> = unit(&agent, "ExecStart")[0].split(' ').collect();
    let ["/usr/bin/bramah", arguments @ .., "$OPTIONS"] = &command[..] else { panic!("{command:?}") };
    assert!(matches!(parse(arguments).command, Command::Agent(_)));
    assert_eq!(unit(&agent, "TimeoutStartSec"), ["infinity"]);
    assert_eq!(unit(&agent, "Restart"), ["on-failure"]);
    let data = format!("BRAMAH_AGENT_DATA_DIR=/var/lib/{}", unit(&agent, "StateDirectory")[0]);
    assert_eq!(unit(&agent, "Environment"), [data]);
    assert_eq!(unit(&agent, "RestartPreventExitStatus"), [Exit::Usage.code().to_string()]);
    for key in ["NoNewPrivileges", "MemoryDenyWriteExecute", "SystemCallFilter", "ProtectProc", "PrivateTmp"]
    {
        assert_eq!(unit(&agent, key), [""; 0], "{key} breaks ordinary scripts");
    }

    let (user, postinst) = (unit(&agent, "User"), text("packaging/debian/postinst"));
    assert_ne!(user, unit(&text(UNIT), "User"));
    assert!(postinst.contains(&format!("getent passwd {}", user[0])));
    assert!(postinst.contains("try-restart --no-block bramah-agent.service"), "the cell may be down");
    assert!(text("packaging/debian/prerm").contains("stop bramah-agent.service"));
}

/// Otherwise the package could neither be installed nor removed while systemd does not answer.
#[test]
fn the_scripts_of_the_package_need_no_answer_from_systemd() {
    for script in ["postinst", "prerm", "postrm"] {
        let text = text(&format!("packaging/debian/{script}"));
        let asks = |line: &&str| line.contains("systemctl ") || line.contains("deb-systemd-invoke ");
        assert!(text.lines().any(|line| asks(&line)), "{script}");
        for line in text.lines().filter(asks) {
            assert!(line.ends_with(" || true"), "{script}: {line}");
        }
    }
}

#[test]
fn systemd_accepts_the_unit() {
    verify_unit("bramah.service");
}

#[test]
fn systemd_accepts_the_unit_of_the_agent() {
    verify_unit("bramah-agent.service");
}

fn verify_unit(name: &str) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (text, copy) = (text(&format!("packaging/systemd/{name}")), folder.path().join(name));
    // systemd looks for the program, which is not installed here.
    std::fs::write(&copy, text.replace("/usr/bin/bramah", BRAMAH)).expect("it is written");
    let Ok(output) = Process::new("systemd-analyze").args(["verify", "--man=no"]).arg(&copy).output() else {
        println!("LEFT OUT: systemd-analyze is not installed");
        return;
    };
    let told = String::from_utf8_lossy(&output.stderr);
    // It also reports mistakes in other units of this machine.
    let ours: Vec<&str> = told.lines().filter(|line| line.contains(name)).collect();
    assert_eq!(ours, [""; 0]);
}

#[test]
fn each_command_has_a_man_page() {
    fn pages(command: &clap::Command, name: &str, names: &mut BTreeSet<String>) {
        names.insert(format!("{name}.1"));
        for inner in command.get_subcommands().filter(|inner| !inner.is_hide_set()) {
            pages(inner, &format!("{name}-{}", inner.get_name()), names);
        }
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let manual = folder.path().join("new").join("man1");
    let output = run(&["man-pages", manual.to_str().expect("a plain path")]);
    assert!(stdout(&output).contains("bramah.1"), "{output:?}");
    let mut expected = BTreeSet::new();
    pages(&Cli::command(), "bramah", &mut expected);
    let entries = std::fs::read_dir(&manual).expect("the folder was created");
    let written = entries.map(|entry| entry.expect("an entry").file_name().into_string().expect("text"));
    assert_eq!(written.collect::<BTreeSet<_>>(), expected);

    let server = std::fs::read_to_string(manual.join("bramah-server.1")).expect("a page");
    for setting in SETTINGS {
        assert!(server.contains(&setting.variable()), "{} is missing", setting.key);
    }
}

/// Otherwise `pip install --upgrade` would keep the older client.
#[test]
fn the_python_client_has_the_version_of_the_program() {
    let version = concat!("\nversion = \"", env!("CARGO_PKG_VERSION"), "\"\n");
    assert!(text("clients/python/pyproject.toml").contains(version), "it needs{version}");
}
