//! Nomad registers itself, and runs a job with a service, a check and a template.

use std::fs;

use anyhow::{Result, bail, ensure};
use serde_json::json;
use xtask::ports::free_addresses;
use xtask::suite::programs::{port, read, within};
use xtask::suite::setting::Setting;
use xtask::suite::tally::{Missing, Tally};

use super::backend::Backend;
use super::site::{Site, becomes, text};
use super::tool::Tool;

/// The arguments of `unshare` for the script that confines Nomad.
const CONFINED: &str = "--map-root-user --pid --mount-proc --kill-child sh confined.sh";

pub(crate) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    for file in ["confined.sh", "shop.hcl"] {
        fs::copy(setting.source("consul-nomad").join(file), setting.folder.join(file))?;
    }
    let unshare = Tool::new(setting, "unshare");
    if unshare.run(&format!("{CONFINED} true")).is_err() {
        bail!(Missing("needs `unshare` of util-linux 2.38 or newer, and the right to use it".to_owned()));
    }
    let nomad = Tool::from_conda(setting, "nomad=1.11.3", "nomad")?;
    let mut site = Site::at_agent(setting)?;
    if site.datacenter.is_consul() && text(&site.get("agent/self")?["Config"]["Version"]).starts_with("1.7.")
    {
        bail!(Missing("Nomad needs Consul 1.8 or newer".to_owned()));
    }
    let address = configure(setting, &site)?;
    std::os::unix::fs::symlink(&nomad.program, setting.folder.join("nomad"))?;
    let agent = unshare.start("nomad", &format!("{CONFINED} ./nomad agent -config nomad.json"))?;
    let nomad = nomad.with("NOMAD_ADDR", &format!("http://{address}"));
    tally.step("Nomad registers its server and its client", || {
        site.lists("nomad?passing&tag=http", &address)?;
        site.lists("nomad-client?passing", &address)
    })?;

    // It answers at the port of the task.
    let shop = Backend::start("shop")?;
    let task_sees = |expected| becomes(expected, || Ok(read(&setting.folder.join("seen"))));
    tally.step("a job gets its template, and its check completes the deployment", || {
        site.put("kv/greeting", "hello")?;
        site.register("blue", &[])?;
        let nomad = nomad.clone().with("NOMAD_VAR_folder", &setting.folder.to_string_lossy());
        nomad.run(&format!("job run -detach -var port={} shop.hcl", shop.address.port()))?;
        task_sees("hello blue")?;
        within(90, || nomad.prints("job deployments shop", "successful"))?;
        site.lists("shop?passing&tag=v1", &shop.address.to_string())
    })?;
    tally.check("Nomad misses nothing in agent/self", has_no_complaint(&read(&agent.log)));
    tally.step("the leader is killed", || site.kill_leader())?;
    tally.step("the template follows a key and a service", || {
        site.put("kv/greeting", "welcome")?;
        site.register("green", &[])?;
        task_sees("welcome blue green")
    })?;
    tally.step("the check fails and recovers", || {
        shop.set_healthy(false);
        site.lists("shop?passing", "")?;
        shop.set_healthy(true);
        site.lists("shop?passing", &shop.address.to_string())
    })?;
    tally.step("the service ends with its job", || {
        nomad.run("job stop -detach shop")?;
        site.lists("shop", "")
    })
}

fn has_no_complaint(log: &str) -> Result<()> {
    for complaint in ["please upgrade Consul", "unable to fingerprint consul"] {
        ensure!(!log.contains(complaint), "its log says {complaint:?}");
    }
    Ok(())
}

/// Returns the address of Nomad's API.
fn configure(setting: &Setting, site: &Site) -> Result<String> {
    let mut addresses = free_addresses(3)?;
    let number = |index: usize| port(&addresses[index]).parse::<u16>();
    let configuration = json!({
        "name": "host", "data_dir": setting.folder.join("data"), "disable_update_check": true,
        "bind_addr": "127.0.0.1",
        "ports": { "http": number(0)?, "rpc": number(1)?, "serf": number(2)? },
        "advertise": { "http": addresses[0], "rpc": addresses[1], "serf": addresses[2] },
        "consul": { "address": site.http },
        "server": { "enabled": true, "bootstrap_expect": 1 },
        "client": {
            "enabled": true, "network_interface": "lo", "cpu_total_compute": 1000,
            // Other fingerprinters ask the metadata services of clouds, and other drivers look for their daemons.
            "options": {
                "fingerprint.allowlist": "arch,consul,cpu,host,memory,network,nomad,signal,storage",
                "driver.allowlist": "raw_exec",
            },
        },
        "plugin": [{ "raw_exec": [{ "config": [{ "enabled": true }] }] }],
    });
    fs::write(setting.folder.join("nomad.json"), configuration.to_string())?;
    Ok(addresses.remove(0))
}
