//! Traefik takes its routes from the catalog and from keys.

use std::collections::BTreeSet;

use anyhow::Result;
use xtask::http;
use xtask::ports::free_address;
use xtask::suite::setting::Setting;
use xtask::suite::tally::Tally;

use super::backend::Backend;
use super::site::{Site, becomes};
use super::tool::Tool;

const TAGS: &[&str] = &["traefik.enable=true", "traefik.http.routers.web.rule=Path(`/catalog`)"];

pub(crate) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let traefik = Tool::from_conda(setting, "traefik=3.7.1", "traefik")?;
    let mut site = Site::at_follower(setting)?;
    let address = free_address()?;
    let route_to = |site: &Site, backend: &Backend| {
        site.put(
            "kv/traefik/http/services/fixed/loadbalancer/servers/0/url",
            &format!("http://{}", backend.address),
        )
    };
    let reaches = |path, names| {
        becomes(names, || {
            let answers = (0..6).map(|_| http::get_text(&address, path)).collect::<Result<BTreeSet<_>>>()?;
            Ok(String::from_iter(answers).replace("1\n", ""))
        })
    };
    let blue = site.register("blue", TAGS)?;
    site.put("kv/traefik/http/routers/fixed/rule", "Path(`/keys`)")?;
    site.put("kv/traefik/http/routers/fixed/service", "fixed")?;
    route_to(&site, &blue)?;
    let options = format!(
        "--global.checkNewVersion=false --global.sendAnonymousUsage=false --entryPoints.web.address={address} \
         --providers.consul.endpoints={0} --providers.consulCatalog.endpoint.address={0} \
         --providers.consulCatalog.watch=true --providers.consulCatalog.exposedByDefault=false",
        site.http
    );
    let _traefik = traefik.start("traefik", &options)?;
    tally.step("tags make a route", || reaches("/catalog", "blue"))?;
    tally.step("keys make a route", || reaches("/keys", "blue"))?;
    tally.step("the leader is killed", || site.kill_leader())?;
    let green = site.register("green", TAGS)?;
    tally.step("a new instance gets traffic", || reaches("/catalog", "blue green"))?;
    blue.set_healthy(false);
    tally.step("one whose check fails gets none", || reaches("/catalog", "green"))?;
    route_to(&site, &green)?;
    tally.step("a route follows its key", || reaches("/keys", "green"))
}
