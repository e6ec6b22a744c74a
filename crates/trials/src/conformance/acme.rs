//! Three proxies share the certificates of twenty hosts, which they order from Pebble (guarantee F-9).

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use xtask::http;
use xtask::ports::free_addresses;
use xtask::processes::{Output, Process};
use xtask::suite::programs::{self, isolated, within};
use xtask::suite::setting::Setting;
use xtask::suite::stores::{Cluster, Store};
use xtask::suite::tally::Tally;

use super::pebble::Pebble;

const HOSTS: usize = 20;
/// The life of a certificate while renewals are tried.
const SHORT_LIFE: u64 = 90;

struct Site<'a> {
    setting: &'a Setting,
    folder: PathBuf,
    pebble: Pebble,
    cluster: Cluster,
    /// For each proxy, the address for HTTP and that for HTTPS.
    addresses: Vec<String>,
    proxies: [Option<Process>; 3],
    /// Spreads the authority's requests over the proxies.
    front: Option<Process>,
}

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    if let Store::Etcd(_) = setting.store {
        tally.leave_out(&[("the proxy", "it is a command of Bramah")]);
        return Ok(());
    }
    orders(Site::start(setting, "orders", 90 * 86_400)?, tally)?;
    let site = Site::start(setting, "renewals", SHORT_LIFE)?;
    tally.step("no handshake fails across renewals", || {
        within(120, || site.all_serve())?;
        let end = Instant::now() + Duration::from_secs(2 * SHORT_LIFE);
        while Instant::now() < end {
            site.all_serve()?;
        }
        // A certificate is renewed after a quarter of its life at the earliest.
        let (orders, issued) = site.pebble.counts();
        ensure!(
            issued >= 3 * HOSTS && orders <= 10 * HOSTS,
            "there were {orders} orders and {issued} certificates"
        );
        Ok(())
    })
}

fn orders(mut site: Site<'_>, tally: &mut Tally) -> Result<()> {
    let killed =
        tally.step("twenty hosts make twenty orders, although the ordering proxy is killed", || {
            within(120, || site.has_states(HOSTS, &["ordering", "valid"]))?;
            let orders = |proxy: &usize| programs::read(&site.log(*proxy)).contains("ordered a certificate");
            let orderer = (0..3).find(orders).context("no proxy has ordered")?;
            site.proxies[orderer] = None;
            ensure!(site.has_states(HOSTS, &["valid"]).is_err(), "all orders were finished before the kill");
            within(120, || site.all_serve())?;
            site.pebble.has_counts((HOSTS, HOSTS)).map(|()| orderer)
        })?;
    tally.step("the proxies bring back what the cell has lost", || {
        site.start_proxy(killed)?;
        within(60, || site.all_serve())?;
        site.bramah("rm -r /certificates")?;
        within(60, || site.has_states(HOSTS, &["valid"]))
    })?;
    tally.step("a wrong host delays no other", || {
        site.pebble.misdirect("a-wrong.example", true)?;
        site.apply(&["a-wrong.example", "b.example"])?;
        within(180, || {
            site.has_states(HOSTS + 1, &["valid"]).and_then(|()| site.has_states(1, &["failing"]))
        })?;
        let list = site.bramah("route cert list edge")?;
        ensure!(list.contains("a-wrong.example: the validation failed"), "{list}");
        site.pebble.has_counts((HOSTS + 2, HOSTS + 1))
    })?;
    tally.step("it gets its certificate once it is corrected", || {
        site.pebble.misdirect("a-wrong.example", false)?;
        site.bramah("route cert retry edge a-wrong.example")?;
        within(45, || site.has_states(HOSTS + 2, &["valid"]))?;
        site.pebble.has_counts((HOSTS + 3, HOSTS + 2))
    })?;
    tally.step("a trial with another authority replaces no certificate", || site.try_other_authority())?;
    tally.step("the proxies start and serve while the cell is down", || {
        site.cluster.kill_all();
        (0..3).try_for_each(|proxy| site.start_proxy(proxy))?;
        within(60, || site.all_serve())
    })
}

fn hosts() -> impl Iterator<Item = String> {
    (0..HOSTS).map(|number| format!("site-{number}.example"))
}

impl<'a> Site<'a> {
    fn start(setting: &'a Setting, name: &str, life: u64) -> Result<Self> {
        let folder = setting.folder.join(name);
        programs::new_folder(&folder)?;
        let pebble = Pebble::start(setting, &folder, life)?;
        let cluster = Cluster::start(&setting.store, &folder.join("cell"), 3)?;
        let mut site = Site {
            setting,
            folder,
            pebble,
            cluster,
            addresses: free_addresses(6)?,
            proxies: [None, None, None],
            front: None,
        };
        site.bramah("token key acme.key")?;
        site.apply(&[])?;
        let plain = Vec::from_iter(site.addresses.iter().step_by(2).cloned()).join(",");
        let front = format!(
            "proxy --mode tcp --policy round-robin --listen {} --to {plain}",
            site.pebble.validates_at
        );
        site.front = Some(Process::start(site.command(&front), &site.folder.join("front.log"), Output::Log)?);
        (0..3).try_for_each(|proxy| site.start_proxy(proxy))?;
        Ok(site)
    }

    fn command(&self, line: &str) -> std::process::Command {
        let mut command = isolated(self.setting.store.program(), &self.folder);
        command.args(line.split(' ')).env("BRAMAH_ADDRESSES", self.cluster.urls());
        command
    }

    fn bramah(&self, line: &str) -> Result<String> {
        self.setting.install(self.command(line))
    }

    fn apply(&self, more: &[&str]) -> Result<()> {
        let all = Vec::from_iter(hosts().chain(more.iter().map(|host| (*host).to_owned())));
        fs::write(
            self.folder.join("routes.toml"),
            format!("[[route]]\nhost = {all:?}\nrespond = {{ body = 'served' }}"),
        )?;
        self.bramah("route apply edge routes.toml").map(drop)
    }

    fn log(&self, proxy: usize) -> PathBuf {
        self.folder.join(format!("proxy-{proxy}.log"))
    }

    fn start_proxy(&mut self, proxy: usize) -> Result<()> {
        self.proxies[proxy] = None;
        let mut command = self.command(&format!(
            "proxy --routes edge --listen {} --listen-tls {} --state state-{proxy} --log-level info --acme ops@shop.example --acme-key-file acme.key \
             --acme-directory {} --acme-ca-file",
            self.addresses[2 * proxy],
            self.addresses[2 * proxy + 1],
            self.pebble.directory
        ));
        command.arg(&self.pebble.own_certificate);
        self.proxies[proxy] = Some(Process::start(command, &self.log(proxy), Output::Log)?);
        Ok(())
    }

    fn try_other_authority(&self) -> Result<()> {
        let folder = self.folder.join("staging");
        programs::new_folder(&folder)?;
        let staging = Pebble::start(self.setting, &folder, 365 * 86_400)?;
        let mut spare = self.command(&format!(
            "proxy --routes edge --listen {} --listen-tls 127.0.0.1:0 --acme ops@shop.example --acme-key-file acme.key \
             --acme-directory {} --acme-ca-file",
            staging.validates_at, staging.directory
        ));
        spare.arg(&staging.own_certificate);
        let _spare = Process::start(spare, &folder.join("proxy.log"), Output::Log)?;
        within(120, || self.has_states(2 * (HOSTS + 2), &["valid"]))?;
        self.all_serve()?;
        self.pebble.has_counts((HOSTS + 3, HOSTS + 2))
    }

    fn has_states(&self, count: usize, states: &[&str]) -> Result<()> {
        let table = http::get(self.cluster.address(0), "/v1/routes/edge")?;
        let all = table["certificates"].as_array().context("no list")?;
        let fits = |it: &&Value| states.iter().any(|state| it["state"] == *state);
        ensure!(all.iter().filter(fits).count() == count, "{all:?}");
        Ok(())
    }

    /// Each running proxy presents a valid certificate for each host.
    fn all_serve(&self) -> Result<()> {
        for proxy in (0..3).filter(|proxy| self.proxies[*proxy].is_some()) {
            let mut curl = isolated("curl", &self.folder);
            curl.args([
                "-sS",
                "--fail-early",
                "--connect-to",
                &format!("::{}", self.addresses[2 * proxy + 1]),
                "--cacert",
            ]);
            curl.arg(&self.pebble.root).args(hosts().map(|host| format!("https://{host}/")));
            let text = programs::run(curl, &self.folder.join("curl.log"), Duration::from_secs(60))?.text;
            ensure!(text.matches("served").count() == HOSTS, "proxy {proxy}: {text}");
        }
        Ok(())
    }
}
