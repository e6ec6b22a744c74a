//! Tests a real cell against its `/openapi.json` with schemathesis, as `tests/openapi/` configures it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::suite::consul::Datacenter;
use crate::suite::programs::{self, isolated};
use crate::suite::setting::Setting;
use crate::suite::stores::Store;
use crate::suite::tally::Tally;

/// It takes about a minute.
const LIMIT: Duration = Duration::from_secs(15 * 60);

/// What schemathesis finds with a replica of `program`.
pub(crate) fn tally(root: &Path, program: &Path) -> Tally {
    crate::suite::run(&Setting::new(root, &Store::Bramah(program.to_owned())), "openapi", check)
}

fn check(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let sources = setting.root.join("tests/openapi");
    let folder = &setting.folder;
    let python = setting.python_with("openapi", &sources.join("requirements.txt"))?;
    setting.bramah("token key token.key")?;
    // No generated ACL can keep a superuser out.
    let token = setting.bramah("token create --superuser --key-file token.key")?;
    let cell = Datacenter::with_options(&setting.store, folder, 1, "--token-key-file token.key")?;
    let url = format!("http://{}", cell.cluster.address(0));

    let mut command = isolated(python, folder);
    command.args(["-B", "-m", "schemathesis.cli", "--config-file"]).arg(sources.join("schemathesis.toml"));
    command.arg("run").arg(format!("{url}/openapi.json")).env("SCHEMATHESIS_HOOKS", sources.join("hooks.py"));
    command.envs([
        ("CELL_URL", &*url),
        ("CONSUL_ADDRESS", cell.http(0)),
        ("CELL_TOKEN", token.trim()),
        ("PYTHONHASHSEED", "0"),
        ("PYTHONUTF8", "1"),
    ]);
    tally.step("schemathesis", || {
        let ended = programs::run(command, &folder.join("schemathesis.log"), LIMIT)?;
        ensure!(ended.succeeded, "{}", ended.text);
        Ok(())
    })?;
    let untested =
        fs::read_to_string(folder.join("never-succeeded.txt")).context("hooks.py wrote no report")?;
    let problem = |name| format!("`{name}` never succeeded: create what it needs in tests/openapi/hooks.py");
    tally.failures.extend(untested.lines().map(problem));
    Ok(())
}
