//! The `consul` command works at a replica and at an agent.

use std::fs;

use anyhow::{Result, ensure};
use xtask::suite::consul::{self, Datacenter};
use xtask::suite::programs::{port, read, within};
use xtask::suite::setting::{Setting, on_path};
use xtask::suite::stores::Store;
use xtask::suite::tally::Tally;

use super::site::{Site, becomes, sorted, text};
use super::tool::{LIMIT, Tool};

pub(crate) fn at_follower(setting: &Setting, tally: &mut Tally) -> Result<()> {
    run(setting, Site::at_follower(setting)?, tally)
}

pub(crate) fn at_agent(setting: &Setting, tally: &mut Tally) -> Result<()> {
    run(setting, Site::at_agent(setting)?, tally)
}

fn run(setting: &Setting, mut site: Site, tally: &mut Tally) -> Result<()> {
    let consul = Tool::new(setting, consul::program(&setting.root)?).with("CONSUL_HTTP_ADDR", &site.http);
    let dig = Tool::new(setting, setting.debian("bind9-dnsutils", || on_path("dig"))?);
    tally.check("kv", keys(&consul, &site));
    tally.check("kv export and import", export_and_import(setting, &consul));
    tally.check("members and catalog", nodes(&consul, &site));
    tally.check("services and maint", services(&consul, &dig, &site));
    tally.check("lock -n", consul.prints("lock -n 2 pool echo admitted", "admitted"));
    watches_and_locks(setting, &consul, &mut site, tally)
}

fn keys(consul: &Tool, site: &Site) -> Result<()> {
    consul.run("kv put -flags 4242 app/colour red")?;
    consul.run("kv put app/db/host here")?;
    consul.prints("kv get -detailed app/colour", "4242")?;
    consul.prints("kv get -keys app/", "app/colour\napp/db/\n")?;
    let unchanged = format!("-cas -modify-index {}", site.get("kv/app/colour")?[0]["ModifyIndex"]);
    consul.run(&format!("kv put {unchanged} app/colour blue"))?;
    consul.fails(&format!("kv put {unchanged} app/colour green"), "CAS failed")?;
    consul.fails(&format!("kv delete {unchanged} app/colour"), "CAS failed")?;
    consul.prints("kv get -recurse app", "app/colour:blue\napp/db/host:here\n")?;
    consul.run("kv delete -recurse app")?;
    consul.fails("kv get app/colour", "No key exists")
}

/// Keys move here from a real Consul, and back.
fn export_and_import(setting: &Setting, here: &Tool) -> Result<()> {
    let real = Datacenter::start(&Store::Consul(here.program.clone()), &setting.folder.join("real"), 1)?;
    let there = here.clone().with("CONSUL_HTTP_ADDR", real.http(0));
    fs::write(setting.folder.join("largest"), Vec::from_iter((0..=u8::MAX).cycle().take(512 << 10)))?;
    for key in
        ["moved/", "moved/größe?#% 1", "moved/largest @largest", "-flags 18446744073709551615 moved/a/b c"]
    {
        there.run(&format!("kv put {key}"))?;
    }
    let original = there.run("kv export moved")?;
    for (from, to) in [(&there, here), (here, &there)] {
        fs::write(setting.folder.join("export.json"), from.run("kv export moved")?)?;
        from.run("kv delete -recurse moved")?;
        to.run("kv import @export.json")?;
        ensure!(to.run("kv export moved")? == original, "the keys differ from export.json");
    }
    Ok(())
}

fn nodes(consul: &Tool, site: &Site) -> Result<()> {
    let agent = site.get("agent/self")?;
    let line = format!("\n{} ", text(&agent["Config"]["NodeName"]));
    consul.prints("members -status alive", &line)?;
    consul.prints("catalog nodes -detailed", &line)?;
    consul.prints("catalog datacenters", "dc1")
}

fn services(consul: &Tool, dig: &Tool, site: &Site) -> Result<()> {
    let resolves_to = |address| {
        becomes(address, || {
            dig.run(&format!("@127.0.0.1 -p {} +short v1.db.service.consul", port(&site.dns)))
        })
    };
    consul.run("services register -name db -id db-1 -address 127.0.0.7 -port 5432 -tag v1")?;
    within(30, || consul.prints("catalog services -tags", "v1"))?;
    consul.prints("catalog nodes -service db", "127.0.0.1")?;
    resolves_to("127.0.0.7")?;
    for target in ["-service db-1", ""] {
        consul.run(&format!("maint -enable -reason repairs {target}"))?;
        consul.prints("maint", "repairs")?;
        resolves_to("")?;
        consul.run(&format!("maint -disable {target}"))?;
        resolves_to("127.0.0.7")?;
    }
    consul.run("services deregister -id db-1")?;
    site.lists("db", "")
}

fn watches_and_locks(setting: &Setting, consul: &Tool, site: &mut Site, tally: &mut Tally) -> Result<()> {
    let keys = consul.start("watch-keys", "watch -type keyprefix -prefix news/ cat")?;
    let instances =
        consul.start("watch-service", "watch -type service -service web -passingonly true cat")?;
    let watches_see = |site: &Site, name| {
        consul.run(&format!("kv put news/{name}"))?;
        site.register(name, &[])?;
        keys.prints(name).and_then(|()| instances.prints(name))
    };
    tally.step("watches see a key and an instance", || watches_see(site, "blue"))?;
    let (holder, waiter) = tally.step("a lock has a holder and a waiter", || {
        let holder = consul
            .start("holder", "lock -name holder job echo holding; until [ -e end ]; do sleep 0.2; done")?;
        holder.prints("holding")?;
        consul.fails("lock -timeout 1s job true", "timeout")?;
        let waiter = consul.start("waiter", "lock -name waiter job echo holding")?;
        within(30, || {
            let sessions = sorted(&site.get("session/list")?, |session| text(&session["Name"]).to_owned());
            ensure!(sessions.ends_with("holder waiter"), "the sessions are {sessions}");
            Ok(())
        })?;
        Ok((holder, waiter))
    })?;
    tally.step("the leader is killed", || site.kill_leader())?;
    tally.step("the watches go on", || watches_see(site, "green"))?;
    tally.step("the holder keeps the lock until its command ends", || {
        ensure!(
            holder.process.is_alive()? && !read(&waiter.log).contains("holding"),
            "{}",
            read(&holder.log)
        );
        fs::write(setting.folder.join("end"), "")?;
        ensure!(holder.process.wait(LIMIT)?, "{}", read(&holder.log));
        Ok(())
    })?;
    if site.datacenter.is_consul() {
        tally.leave_out(&[(
            "the waiter gets the lock",
            "an election of Consul can end its wait with an error",
        )]);
        return Ok(());
    }
    tally.step("then the waiter gets it", || waiter.prints("holding"))
}
