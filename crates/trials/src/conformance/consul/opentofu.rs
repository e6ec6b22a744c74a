//! OpenTofu keeps its state in the cell, and locks it.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;
use xtask::suite::programs::read;
use xtask::suite::setting::Setting;
use xtask::suite::tally::Tally;

use super::site::Site;
use super::tool::{LIMIT, Tool};
use crate::conformance::control::contains;

pub(crate) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let tofu = Tool::from_conda(setting, "opentofu=1.11.5", "tofu")?.with("TF_CLI_ARGS", "-no-color");
    let mut site = Site::at_follower(setting)?;
    // This kind of resource is built in, so nothing is downloaded.
    let slow =
        json!({ "provisioner": { "local-exec": { "command": "until [ -e end ]; do sleep 0.2; done" } } });
    let configuration = json!({
        "terraform": { "backend": { "consul": { "address": site.http, "path": "tofu/state" } } },
        "resource": { "terraform_data": { "slow": slow } },
        "output": { "text": { "value": "${file(\"text\")}", "sensitive": true } },
    });
    fs::write(setting.folder.join("main.tf.json"), configuration.to_string())?;
    fs::write(setting.folder.join("text"), "small")?;
    tally.step("init", || tofu.run("init"))?;

    let apply = tofu.start("apply", "apply -auto-approve")?;
    let is_locked = || tofu.fails("plan", "Error acquiring the state lock");
    tally.step("an apply keeps a plan out", || apply.prints("Executing").and_then(|()| is_locked()))?;
    tally.step("also after the leader was killed", || site.kill_leader().and_then(|()| is_locked()))?;
    tally.step("it saves the state, and unlocks it", || {
        fs::write(setting.folder.join("end"), "")?;
        ensure!(apply.process.wait(LIMIT)?, "{}", read(&apply.log));
        tofu.prints("plan", "No changes")
    })?;
    tally.step("a state above 512 KiB is split", || {
        let large = "large ".repeat(200_000);
        fs::write(setting.folder.join("text"), &large)?;
        tofu.run("apply -auto-approve")?;
        ensure!(tofu.run("output -raw text")? == large, "it has come back changed");
        contains(&site.get("kv/tofu/state?raw")?.to_string(), "chunks")
    })?;
    tally.step("a workspace is created and listed", || {
        tofu.run("workspace new staging")?;
        tofu.prints("workspace list", "* staging")
    })
}
