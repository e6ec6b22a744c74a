//! The steps of `docs/regions.md`, with TLS, Auth and an S3 server, while etcdctl writes and keeps a record.
//! Then Patroni goes through two switches.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::Value;
use xtask::ports::free_addresses;
use xtask::processes::{Output, Process};
use xtask::suite::programs::{isolated, within};
use xtask::suite::setting::{Setting, on_path};
use xtask::suite::stores::{Member, Store};
use xtask::suite::tally::{Missing, Tally};

use super::control::Control;

const S3_KEYS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "dummyid"), ("AWS_SECRET_ACCESS_KEY", "dummysecret")];

const ENABLE_AUTH: [&str; 6] = [
    "user add root --no-password",
    "user add app --no-password",
    "role add app",
    "role grant-permission app readwrite app/ --prefix",
    "user grant-role app app",
    "auth enable",
];

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    if matches!(setting.store, Store::Etcd(_)) || on_path("rclone").is_none() {
        bail!(Missing("needs Bramah, and `rclone` 1.65 or newer".to_owned()));
    }
    let site = Site::new(setting)?;
    let mut east = Region::start(&site, "east")?;
    let west = Region::start(&site, "west")?;
    let mut record = Record::default();
    tally.step("set up", || {
        for (one, other) in [(&east, &west), (&west, &east)] {
            one.enable_auth()?;
            within(60, || one.bramah(&format!("cell add {} {}", other.name, other.urls())))?;
        }
        record.write_during(&[&east], || west.bramah("mirror add --keys --from east app/"))?;
        within(60, || record.is_in(&west))
    })?;
    tally.step("switch", || switch(&mut record, &east, &west))?;
    tally.step("switch back", || switch(&mut record, &west, &east))?;
    tally.step("lose a region and fail over", || {
        // The mirror of a distant region lags.
        record.write_during(&[&east], || west.bramah("mirror pause --keys app/"))?;
        east.replicas.clear();
        record.write_during(&[&west], || west.bramah("mirror promote --keys app/")).map(drop)
    })?;
    tally.step("fail back", || {
        let missing = record.missing_in(&west)?.len();
        east.start_replicas()?;
        let differences = within(60, || east.bramah("mirror diff --keys --from west app/"))?;
        ensure!(missing > 0 && differences["only_here"] == missing, "{missing} are missing: {differences}");
        west.bramah("cp -r --keys --no-clobber --from east app/ app/")?;
        east.etcdctl("root")?.run("del --prefix app/")?;
        record.write_during(&[&west], || east.bramah("mirror add --keys --from west app/"))?;
        switch(&mut record, &west, &east)
    })?;
    tally.step("undo a deletion", || undo_deletion(&mut record, &east, &west))?;
    tally.step("lose the data of a region, and fail back", || {
        east.replicas.clear();
        record.write_during(&[&west], || west.bramah("mirror promote --keys app/"))?;
        east.data = "new-east";
        east.start_replicas()?;
        east.enable_auth()?;
        for (one, other) in [(&east, &west), (&west, &east)] {
            within(60, || one.bramah(&format!("cell add {} {}", other.name, other.urls())))?;
        }
        record.write_during(&[&west], || east.bramah("mirror add --keys --from west app/"))?;
        switch(&mut record, &west, &east)
    })?;
    drop((east, west));
    super::patroni::between_regions(setting, tally)
}

fn switch(record: &mut Record, from: &Region<'_>, to: &Region<'_>) -> Result<()> {
    record.write_during(&[from, to], || to.bramah("mirror switch --keys app/"))?;
    from.etcdctl("app")?.fails("put app/refused x", &format!("write it in the cell {}", to.name))?;
    record.is_in(to)?;
    within(60, || record.is_in(from))
}

fn undo_deletion(record: &mut Record, east: &Region<'_>, west: &Region<'_>) -> Result<()> {
    let site = east.site;
    let client = east.etcdctl("app")?;
    client.run("put app/setting old")?;
    client.run("del --prefix app/")?;
    client.run("put app/setting new")?;
    let until = within(60, || {
        let found = site.bramah("snapshot deletions s3://backups/east --prefix app/ --json")?;
        let found: Value = serde_json::from_str(&found)?;
        let mut deletions = found["deletions"].as_array().into_iter().flatten();
        let ours = deletions.find(|deletion| deletion["count"] == record.keys.len() + 1);
        Ok(ours.and_then(|it| it["until"].as_str()).context(found.to_string())?.to_owned())
    })?;
    let [clients, peers] = &free_addresses(2)?[..] else { bail!("no ports") };
    let place = format!("--cell trial --data trial --member 1={peers}/{clients}");
    site.bramah(&format!("snapshot restore s3://backups/east --until {until} {place} --yes"))?;
    site.bramah("cert member --cell trial 127.0.0.1 --file trial.pem")?;
    let _trial = site.start(
        "trial",
        &format!(
            "server --cell trial --replica 1 --data trial --members 1={peers}/{clients} --peers-listen {peers} \
             --clients-listen {clients} --tls-cert trial.pem --tls-ca ca.pem"
        ),
    )?;
    let copy = format!("cp -r --keys --no-clobber --from https://{clients} app/ app/");
    record.write_during(&[east], || within(60, || east.bramah(&copy)))?;
    client.prints("get app/setting", "\nnew\n")?;
    record.is_in(east)?;
    within(60, || record.is_in(west))
}

/// What both regions share: the certificates and the object store.
struct Site<'a> {
    setting: &'a Setting,
    s3: String,
    _store: Process,
}

impl<'a> Site<'a> {
    fn new(setting: &'a Setting) -> Result<Self> {
        let folder = &setting.folder;
        let s3 = free_addresses(1)?.remove(0);
        fs::create_dir_all(folder.join("s3/backups"))?;
        let mut rclone = isolated("rclone", folder);
        let keys = S3_KEYS.map(|(_, key)| key).join(",");
        rclone.args(["serve", "s3", "s3", "--config", "", "--auth-key", &keys, "--addr", &s3]);
        let store = Process::start(rclone, &folder.join("s3.log"), Output::Log)?;
        within(60, || Ok(std::net::TcpStream::connect(&s3)?))?;
        for line in ["authority", "user root", "user app"] {
            setting.bramah(&format!("cert {line}"))?;
        }
        for cell in ["east", "west"] {
            setting.bramah(&format!("cert member --cell {cell} 127.0.0.1 --file {cell}.pem"))?;
            fs::create_dir_all(folder.join("mirrors").join(cell))?;
            fs::copy(folder.join("app.pem"), folder.join(format!("mirrors/{cell}/client.pem")))?;
        }
        Ok(Site { setting, s3, _store: store })
    }

    fn command(&self, line: &str) -> std::process::Command {
        let mut command = isolated(self.setting.store.program(), &self.setting.folder);
        command.envs(S3_KEYS).env("AWS_ENDPOINT_URL", format!("http://{}", self.s3));
        command.args(line.split(' '));
        command
    }

    fn bramah(&self, line: &str) -> Result<String> {
        self.setting.install(self.command(line)).with_context(|| format!("bramah {line}"))
    }

    fn start(&self, name: &str, line: &str) -> Result<Process> {
        Process::start(self.command(line), &self.setting.folder.join(format!("{name}.log")), Output::Log)
    }
}

struct Region<'a> {
    site: &'a Site<'a>,
    name: &'static str,
    /// Names its data folders, and its folder of backups.
    data: &'static str,
    members: Vec<Member>,
    replicas: Vec<Process>,
}

impl<'a> Region<'a> {
    fn start(site: &'a Site<'a>, name: &'static str) -> Result<Self> {
        let members = free_addresses(6)?.chunks(2).map(|two| Member::new(&two[0], &two[1])).collect();
        let mut region = Region { site, name, data: name, members, replicas: Vec::new() };
        region.start_replicas()?;
        Ok(region)
    }

    fn start_replicas(&mut self) -> Result<()> {
        let name = self.name;
        let data = self.data;
        for index in 0..self.members.len() {
            let server = self.site.setting.store.arguments_in(name, &self.members, index);
            let line = format!(
                "{} --tls-cert {name}.pem --tls-ca ca.pem --mirror-credentials mirrors --backup-to s3://backups/{data}",
                server.replace("--data data", &format!("--data {data}"))
            );
            self.replicas.push(self.site.start(&format!("{name}-{}", index + 1), &line)?);
        }
        Ok(())
    }

    fn enable_auth(&self) -> Result<()> {
        within(60, || self.etcdctl("root")?.run("del nothing"))?;
        ENABLE_AUTH.iter().try_for_each(|line| self.etcdctl("root")?.run(line).map(drop))
    }

    fn urls(&self) -> String {
        Vec::from_iter(self.members.iter().map(|member| format!("https://{}", member.clients))).join(",")
    }

    fn bramah(&self, line: &str) -> Result<Value> {
        let flags =
            format!("--json --timeout 60s --ca-file ca.pem --cert-file root.pem --addresses {}", self.urls());
        Ok(serde_json::from_str(&self.site.bramah(&format!("{flags} {line}"))?)?)
    }

    fn etcdctl(&self, user: &str) -> Result<Control> {
        let flags = format!("--cacert ca.pem --cert {user}.pem --key {user}.pem");
        Ok(Control::new(self.site.setting, &self.urls())?.with_flags(&flags))
    }
}

/// What the application was told.
#[derive(Default)]
struct Record {
    keys: BTreeSet<String>,
    attempts: u64,
    revision: u64,
}

impl Record {
    /// Writes at whichever of the regions accepts it, during `step` and until three more writes have succeeded.
    fn write_during<T>(&mut self, regions: &[&Region<'_>], step: impl FnOnce() -> Result<T>) -> Result<T> {
        let clients: Vec<Control> =
            regions.iter().map(|region| region.etcdctl("app")).collect::<Result<_>>()?;
        let is_done = AtomicBool::new(false);
        thread::scope(|scope| {
            let writer = scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    self.write(&clients)?;
                }
                (0..3).try_for_each(|_| self.write(&clients))
            });
            let done = step();
            is_done.store(true, Ordering::Relaxed);
            let written = writer.join().map_err(|_| anyhow!("the writer panicked"))?;
            done.and_then(|done| written.map(|()| done))
        })
    }

    fn write(&mut self, clients: &[Control]) -> Result<()> {
        let (key, answer) = within(60, || {
            self.attempts += 1;
            let key = format!("app/{:06}", self.attempts);
            let client = &clients[self.attempts as usize % clients.len()];
            client.run(&format!("put {key} x --write-out fields")).map(|answer| (key, answer))
        })?;
        let revision = answer.lines().find_map(|line| line.strip_prefix("\"Revision\" : "));
        let revision: u64 = revision.context("no revision")?.parse()?;
        ensure!(revision > self.revision, "{key} got the revision {revision}, after {}", self.revision);
        self.revision = revision;
        self.keys.insert(key);
        Ok(())
    }

    fn missing_in(&self, region: &Region<'_>) -> Result<Vec<&String>> {
        let listed = region.etcdctl("app")?.run("get --prefix --keys-only app/")?;
        let listed = BTreeSet::from_iter(listed.lines());
        Ok(self.keys.iter().filter(|key| !listed.contains(key.as_str())).collect())
    }

    fn is_in(&self, region: &Region<'_>) -> Result<()> {
        let missing = self.missing_in(region)?;
        ensure!(missing.is_empty(), "{} lacks the acknowledged keys {missing:?}", region.name);
        Ok(())
    }
}
