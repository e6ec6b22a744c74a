//! Tests a real cell against its `/openapi.json` with schemathesis, as `tests/openapi/` configures it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::ports::free_address;
use crate::processes::{Output, Process, output};
use crate::workspace;

/// What to do if the check was left out.
pub(crate) const NOT_INSTALLED: &str =
    "the check of /openapi.json needs `python3` 3.11 or newer with its module venv (Debian: python3-venv)";

/// The longest step takes about half a minute.
const LIMIT: Duration = Duration::from_secs(15 * 60);

const READY_WITHIN: Duration = Duration::from_secs(60);

/// What schemathesis finds with a replica of `program`; `None` without Python.
pub(crate) fn problems(root: &Path, program: &Path) -> Result<Option<Vec<String>>> {
    if !has_python() {
        return Ok(None);
    }
    let (sources, program) =
        (std::path::absolute(root.join("tests/openapi"))?, std::path::absolute(program)?);
    let target = workspace::target(root)?.join("openapi");
    let folder = target.join("run");
    if folder.exists() {
        fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    fs::create_dir_all(&folder)?;
    let python = install(&sources.join("requirements.txt"), &target.join("venv"), &folder.join("pip.log"))
        .context("cannot install schemathesis")?;
    let token = create_token(&program, &folder)?;
    let (_replica, url) = start_replica(&program, &folder)?;

    let mut run = isolated(&python, &folder, "-B -m schemathesis.cli --config-file");
    run.arg(sources.join("schemathesis.toml")).arg("run").arg(format!("{url}/openapi.json"));
    run.env("SCHEMATHESIS_HOOKS", sources.join("hooks.py"));
    run.envs([
        ("CELL_URL", &*url),
        ("CELL_TOKEN", token.trim()),
        ("PYTHONHASHSEED", "0"),
        ("PYTHONUTF8", "1"),
    ]);
    let log = folder.join("schemathesis.log");
    if !Process::start(run, &log, Output::Log)?.wait(LIMIT)? {
        return Ok(Some(vec![format!("schemathesis failed:\n{}", fs::read_to_string(log)?)]));
    }
    let untested =
        fs::read_to_string(folder.join("never-succeeded.txt")).context("hooks.py wrote no report")?;
    let problem = |name| format!("`{name}` never succeeded: create what it needs in tests/openapi/hooks.py");
    Ok(Some(untested.lines().map(problem).collect()))
}

fn has_python() -> bool {
    let script = "import ensurepip, sys, venv; sys.exit(sys.version_info < (3, 11))";
    Command::new("python3").args(["-c", script]).output().is_ok_and(|output| output.status.success())
}

/// Returns the interpreter of a virtual environment with these packages.
fn install(requirements: &Path, venv: &Path, log: &Path) -> Result<PathBuf> {
    let (python, installed) = (venv.join("bin/python"), venv.join("installed.txt"));
    let mut version = Command::new("python3");
    version.arg("--version");
    let wanted = output(version, log, LIMIT)? + &fs::read_to_string(requirements)?;
    if python.exists() && fs::read_to_string(&installed).is_ok_and(|text| text == wanted) {
        return Ok(python);
    }
    let mut create = Command::new("python3");
    create.args(["-m", "venv", "--clear"]).arg(venv);
    output(create, log, LIMIT)?;
    let mut pip = Command::new(&python);
    pip.args(["-m", "pip", "install", "--no-compile", "--disable-pip-version-check", "--requirement"])
        .arg(requirements);
    output(pip, log, LIMIT)?;
    fs::write(installed, wanted)?;
    Ok(python)
}

/// The token is that of a superuser, whom no generated ACL can keep out.
fn create_token(program: &Path, folder: &Path) -> Result<String> {
    let run = |arguments| output(isolated(program, folder, arguments), &folder.join("token.log"), LIMIT);
    run("token key token.key")?;
    run("token create --superuser --key-file token.key")
}

/// Starts a cell of one replica, and returns its URL once it is ready.
fn start_replica(program: &Path, folder: &Path) -> Result<(Process, String)> {
    let log = folder.join("replica.log");
    let (clients, peers) = (free_address()?, free_address()?);
    let server = format!(
        "server --cell openapi --replica 1 --bootstrap --data data --token-key-file token.key \
         --clients-listen {clients} --peers-listen {peers} --members 1={peers}/{clients}"
    );
    let replica = Process::start(isolated(program, folder, &server), &log, Output::Log)?;
    let deadline = Instant::now() + READY_WITHIN;
    while replica.is_alive()? && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(100));
        let ready = isolated(program, folder, &format!("ready --addresses {clients}"));
        if output(ready, &folder.join("ready.log"), LIMIT).is_ok() && replica.is_alive()? {
            return Ok((replica, format!("http://{clients}")));
        }
    }
    bail!("the replica did not become ready:\n{}", fs::read_to_string(log)?)
}

/// A command without the variables of the user, which could name a proxy or change the settings of a replica.
fn isolated(program: &Path, folder: &Path, arguments: &str) -> Command {
    let mut command = Command::new(program);
    command.current_dir(folder).args(arguments.split(' ')).env_clear();
    // Some installations of Python need it.
    command.envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"));
    command
}
