//! Two Vault servers keep their data in the cell, and elect the active one with a lock.

use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Result, ensure};
use serde_json::json;
use xtask::http;
use xtask::ports::free_address;
use xtask::suite::programs::{read, within};
use xtask::suite::setting::Setting;
use xtask::suite::tally::Tally;

use super::site::{Site, text};
use super::tool::Tool;
use crate::conformance::control::Running;

/// Longer than the lease of an agent. Three of these are longer than Vault's session lives without a renewal.
const HANG: Duration = Duration::from_secs(15);

pub(crate) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    // Otherwise a database driver in Vault asks the metadata services of clouds when it is loaded.
    let vault = Tool::from_conda(setting, "vault=2.0.1", "vault")?
        .with("SNOWFLAKE_DISABLE_PLATFORM_DETECTION", "true");
    let mut site = Site::at_agent(setting)?;
    let (first, first_server) = start(setting, &vault, &site, "first")?;
    let (second, _second_server) = start(setting, &vault, &site, "second")?;
    let secrets = tally.step("one server becomes active, and the other its standby", || {
        let secrets =
            http::post(&first, "/v1/sys/init", &json!({ "secret_shares": 1, "secret_threshold": 1 }))?;
        for (server, role) in [(&first, "active"), (&second, "standby")] {
            http::post(server, "/v1/sys/unseal", &json!({ "key": secrets["keys"][0] }))?;
            site.lists(&format!("vault?passing&tag={role}"), server)?;
        }
        Ok(secrets)
    })?;
    // The standby forwards all requests.
    let client = vault
        .with("VAULT_ADDR", &format!("http://{second}"))
        .with("VAULT_TOKEN", text(&secrets["root_token"]));
    tally.step("a secrets engine is mounted", || within(60, || client.run("secrets enable kv")))?;

    let holder = site.get("kv/vault/core/lock")?[0]["Session"].take();
    let is_still_active = |site: &Site, secret: &str| {
        client.run(&format!("write kv/{secret} word=sesame"))?;
        ensure!(!read(&first_server.log).contains("leadership lost"), "it has stepped down");
        let now = site.get("kv/vault/core/lock")?[0]["Session"].take();
        ensure!(now.is_string() && now == holder, "the lock went from {holder} to {now}");
        site.lists("vault?passing&tag=active", &first)
    };
    for index in 0..3 {
        tally.step("it stays active when the leader is killed", || {
            site.kill_leader()?;
            is_still_active(&site, &format!("a{index}"))
        })?;
        // One of the three is the server that the agent uses.
        tally.step(&format!("and when server {} is killed", index + 1), || {
            site.datacenter.revive()?;
            site.datacenter.cluster.kill(index);
            site.until_serving()?;
            is_still_active(&site, &format!("b{index}"))
        })?;
    }
    site.datacenter.revive()?;
    for (index, server) in site.datacenter.cluster.running() {
        if site.datacenter.is_consul() {
            tally.leave_out(&[("servers that hang", "Consul can fail a write meanwhile")]);
            break;
        }
        tally.step(&format!("it stays active while server {} hangs", index + 1), || {
            server.suspend()?;
            let began = Instant::now();
            while began.elapsed() < HANG {
                thread::sleep(HANG / 5);
                is_still_active(&site, "c")?;
            }
            server.resume()?;
            site.until_serving()
        })?;
    }
    first_server.process.kill();
    tally.step("the standby takes over from a killed Vault", || {
        site.lists("vault?passing&tag=active", &second)
    })?;
    tally.step("it has all secrets", || {
        within(60, || client.prints("list kv", "a0\na1\na2\nb0\nb1\nb2\n"))?;
        client.prints("read kv/b2", "sesame")
    })
}

fn start(setting: &Setting, vault: &Tool, site: &Site, name: &str) -> Result<(String, Running)> {
    let address = free_address()?;
    let cluster = free_address()?;
    let configuration = json!({
        "storage": { "consul": { "address": site.http } },
        "listener": { "tcp": { "address": address, "cluster_address": cluster, "tls_disable": true } },
        "api_addr": format!("http://{address}"),
        "cluster_addr": format!("https://{cluster}"),
        "disable_mlock": true,
    });
    fs::write(setting.folder.join(format!("{name}.json")), configuration.to_string())?;
    let server = vault.start(name, &format!("server -config {name}.json"))?;
    within(60, || http::get(&address, "/v1/sys/seal-status"))?;
    Ok((address, server))
}
