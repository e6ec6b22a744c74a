//! A Spring Cloud application takes its settings from keys, finds a service, and registers its own.

use std::fs;

use anyhow::{Result, bail};
use xtask::http;
use xtask::ports::free_address;
use xtask::suite::programs::port;
use xtask::suite::setting::{Setting, command, on_path};
use xtask::suite::tally::{Missing, Tally};

use super::site::{Site, becomes};
use super::tool::Tool;

pub(crate) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    build(setting)?;
    let mut site = Site::at_follower(setting)?;
    let address = free_address()?;
    let answers = |address: &str, path, expected: &str| becomes(expected, || http::get_text(address, path));
    site.put("kv/config/shop/greeting", "hello")?;
    let blue = site.register("blue", &[])?;
    let java =
        Tool::new(setting, "java").with("SHOP_PORT", port(&address)).with("CONSUL_PORT", port(&site.http));
    // Spring looks up the name of the machine. With this file, Java asks no name server.
    fs::write(setting.folder.join("hosts"), "127.0.0.1 localhost\n")?;
    let shop =
        java.start("shop", "-Djdk.net.hosts.file=hosts -XX:TieredStopAtLevel=1 -cp classes:lib/* shop.Shop")?;
    tally.step("it reads a setting", || answers(&address, "/greeting", "hello"))?;
    tally.step("it finds a service", || answers(&address, "/web", &blue.address.to_string()))?;
    tally.step("it registers, and its check passes", || site.lists("shop?passing", &address))?;

    tally.step("the leader is killed", || site.kill_leader())?;
    site.put("kv/config/shop/greeting", "welcome")?;
    tally.step("it follows the setting", || answers(&address, "/greeting", "welcome"))?;
    let green = site.register("green", &[])?;
    blue.set_healthy(false);
    tally.step("it follows the service", || answers(&address, "/web", &green.address.to_string()))?;

    if site.datacenter.is_consul() {
        tally.leave_out(&[("traffic from the proxy", "it is a command of Bramah")]);
    } else {
        let cell = site.datacenter.cell_addresses();
        let proxy = free_address()?;
        let line = format!("--addresses {cell} proxy --service shop --listen {proxy}");
        let _proxy = Tool::new(setting, setting.store.program()).start("proxy", &line)?;
        tally.step("it gets traffic from `bramah proxy`", || answers(&proxy, "/greeting", "welcome"))?;
    }
    shop.process.terminate()?;
    tally.step("it deregisters when it stops", || site.lists("shop", ""))
}

fn build(setting: &Setting) -> Result<()> {
    let javac = Tool::new(setting, "javac");
    if on_path("mvn").is_none() || javac.run("--release 17 --version").is_err() {
        bail!(Missing("needs Maven, and a JDK of version 17 or newer".to_owned()));
    }
    for file in ["pom.xml", "Shop.java", "application.properties"] {
        fs::copy(setting.source("consul-spring").join(file), setting.folder.join(file))?;
    }
    let mut maven = command("mvn", &["-q", "dependency:copy-dependencies", "-DoutputDirectory=lib"]);
    maven.current_dir(&setting.folder);
    setting.install(maven)?;
    javac.run("-cp lib/* -d classes Shop.java").map(drop)
}
