//! CoreDNS serves records from three replicas, also after the leader has failed.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use xtask::http;
use xtask::ports::free_addresses;
use xtask::processes::{Output, Process};
use xtask::suite::programs::{self, isolated, port, within};
use xtask::suite::setting::{Setting, on_path};
use xtask::suite::tally::{Missing, Tally};

/// `/skydns/test/shop/web` in base64, and two values for it: `{"host":"192.0.2.1"}` and `{"host":"192.0.2.2"}`.
const KEY: &str = "L3NreWRucy90ZXN0L3Nob3Avd2Vi";
const FIRST: &str = "eyJob3N0IjoiMTkyLjAuMi4xIn0=";
const SECOND: &str = "eyJob3N0IjoiMTkyLjAuMi4yIn0=";

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let program = on_path("coredns").ok_or_else(|| Missing("needs `coredns` on the PATH".to_owned()))?;
    let dig = setting.debian("bind9-dnsutils", || on_path("dig"))?;
    let mut cluster = setting.cluster(3)?;
    let dns = free_addresses(1)?.remove(0);
    // The claim of the address holds its UDP port, so CoreDNS gets the same port at another address of loopback.
    let port = port(&dns);
    let endpoints = cluster.urls().replace(',', " ");
    let corefile = format!("test:{port} {{\nbind 127.0.0.2\nerrors\netcd {{\nendpoint {endpoints}\n}}\n}}\n");
    fs::write(setting.folder.join("Corefile"), corefile)?;
    let _coredns =
        Process::start(isolated(program, &setting.folder), &setting.folder.join("coredns.log"), Output::Log)?;
    let resolves_to = |expected: &str| {
        within(60, || {
            let mut command = isolated(&dig, &setting.folder);
            command.args(["@127.0.0.2", "-p", port, "+short", "web.shop.test"]);
            let answer =
                programs::run(command, &setting.folder.join("dig.log"), Duration::from_secs(30))?.text;
            ensure!(answer.trim() == expected, "the answer is {answer:?}");
            Ok(())
        })
    };
    let put = |address: &str, value: &str| {
        http::post(address, "/v3/kv/put", &json!({ "key": KEY, "value": value }))
    };
    tally.step("a record is served", || {
        put(cluster.address(0), FIRST).and_then(|_| resolves_to("192.0.2.1"))
    })?;
    tally.step("its change is served after the leader has failed", || {
        cluster.kill_leader()?;
        within(60, || put(cluster.address(cluster.leader()?), SECOND))?;
        resolves_to("192.0.2.2")
    })
}
