//! A Java client that openapi-generator makes of `/openapi.json`, on a new cell and on a restored one, whose numbers need 64 bits.

use std::fs;

use anyhow::{Result, bail};
use xtask::http;
use xtask::suite::setting::{Setting, command, on_path};
use xtask::suite::stores::Store;
use xtask::suite::tally::{Missing, Tally};

use super::control::contains;

const GENERATOR: &str = "7.27.0";

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    if let Store::Etcd(_) = setting.store {
        tally.leave_out(&[("the Java client", "it uses the HTTP API of Bramah")]);
        return Ok(());
    }
    if on_path("mvn").is_none() {
        bail!(Missing("needs Maven, and a JDK of version 11 or newer".to_owned()));
    }
    let run = |program: &str, line: &str| {
        let mut command = command(program, &Vec::from_iter(line.split(' ')));
        command.current_dir(&setting.folder);
        setting.install(command)
    };
    let mut cluster = setting.cluster(1)?;
    let address = cluster.address(0).to_owned();
    tally.step("the client is generated, and compiles", || {
        fs::write(setting.folder.join("openapi.json"), http::get_text(&address, "/openapi.json")?)?;
        fs::copy(setting.source("java/Check.java"), setting.folder.join("Check.java"))?;
        run("mvn", &format!("-q dependency:copy -Dartifact=org.openapitools:openapi-generator-cli:{GENERATOR} -DoutputDirectory=."))?;
        run("java", &format!("-jar openapi-generator-cli-{GENERATOR}.jar generate -i openapi.json -g java --library native -o client"))?;
        run("mvn", "-q -f client compile dependency:copy-dependencies")
    })?;
    let check = |expected| {
        contains(
            &run(
                "java",
                &format!("-cp client/target/classes:client/target/dependency/* Check.java http://{address}"),
            )?,
            expected,
        )
    };
    tally.step("it works on a new cell", || check("counted 5000000000 "))?;
    setting.bramah(&format!("--addresses {address} snapshot save cell.backup"))?;
    cluster.kill_leader()?;
    fs::remove_dir_all(setting.folder.join("store/data-1"))?;
    let member = &cluster.members[0];
    setting.bramah(&format!(
        "snapshot restore --yes cell.backup --data store/data-1 --member 1={}/{address}",
        member.peers
    ))?;
    cluster.revive()?;
    tally.step("it works on a restored cell", || check("counted 10000000000 "))?;
    tally.step("its path was a nested one", || {
        contains(&setting.bramah(&format!("--addresses {address} ls /app"))?, "visits")
    })
}
