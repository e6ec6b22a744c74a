//! Pebble, the certificate authority for tests, with a DNS server that resolves every name to loopback.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde_json::json;
use xtask::ports::free_addresses;
use xtask::processes::{Output, Process};
use xtask::suite::programs::{self, isolated, port, within};
use xtask::suite::setting::{Setting, on_path};
use xtask::{go_programs, http};

pub(super) struct Pebble {
    pub(super) directory: String,
    /// The certificate of that URL.
    pub(super) own_certificate: PathBuf,
    /// The root of the certificates that it issues.
    pub(super) root: PathBuf,
    /// Where it expects port 80 of each host.
    pub(super) validates_at: String,
    dns_control: String,
    log: PathBuf,
    _processes: [Process; 2],
}

impl Pebble {
    /// Its certificates last for `seconds`. It sleeps up to 5 s before each validation, and rejects some nonces.
    pub(super) fn start(setting: &Setting, folder: &Path, seconds: u64) -> Result<Pebble> {
        let programs = setting.with_go(go_programs::pebble)?;
        let [own, control, validates_at, dns, dns_control] = &free_addresses(5)?[..] else {
            unreachable!("there are five")
        };
        let command = |program: PathBuf, line: &str| {
            let mut command = isolated(program, folder);
            command.args(line.split(' '));
            command
        };
        let certificate = "req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext subjectAltName=IP:127.0.0.1 \
                           -addext basicConstraints=critical,CA:FALSE -keyout pebble.key -out pebble.pem";
        setting.install(command(setting.debian("openssl", || on_path("openssl"))?, certificate))?;
        let settings = json!({ "pebble": {
            "listenAddress": own, "managementListenAddress": control, "certificate": "pebble.pem", "privateKey": "pebble.key",
            "httpPort": port(validates_at).parse::<u16>()?, "profiles": { "default": { "validityPeriod": seconds } },
        }});
        fs::write(folder.join("pebble.json"), settings.to_string())?;
        // The claim of the address holds its UDP port, so the DNS server gets the same port at another address of loopback.
        let dns = format!("127.0.0.2:{}", port(dns));
        let log = folder.join("pebble.log");
        let only_dns = format!(
            "-dnsserver={dns} -management={dns_control} -defaultIPv6= -http01= -https01= -doh= -tlsalpn01="
        );
        let _processes = [
            Process::start(
                command(programs.join("pebble-challtestsrv"), &only_dns),
                &folder.join("dns.log"),
                Output::Log,
            )?,
            Process::start(
                command(programs.join("pebble"), &format!("-config pebble.json -dnsserver {dns}")),
                &log,
                Output::Log,
            )?,
        ];
        let curl = setting.debian("curl", || on_path("curl"))?;
        within(60, || {
            setting.install(command(
                curl.clone(),
                &format!("-fsS --cacert pebble.pem -o root.pem https://{control}/roots/0"),
            ))
        })?;
        Ok(Pebble {
            directory: format!("https://{own}/dir"),
            own_certificate: folder.join("pebble.pem"),
            root: folder.join("root.pem"),
            validates_at: validates_at.clone(),
            dns_control: dns_control.clone(),
            log,
            _processes,
        })
    }

    /// Lets a host resolve to an address at which nobody listens, or like the others again.
    pub(super) fn misdirect(&self, host: &str, is_wrong: bool) -> Result<()> {
        let record = json!({ "host": host, "addresses": ["127.0.0.3"] }).to_string();
        http::call(&self.dns_control, "POST", if is_wrong { "/add-a" } else { "/clear-a" }, &record).map(drop)
    }

    /// How many orders it has taken, and how many certificates it has issued.
    pub(super) fn counts(&self) -> (usize, usize) {
        let log = programs::read(&self.log);
        (log.matches("Added order ").count(), log.matches("Issued certificate ").count())
    }

    pub(super) fn has_counts(&self, expected: (usize, usize)) -> Result<()> {
        ensure!(
            self.counts() == expected,
            "the orders and certificates are {:?}, not {expected:?}",
            self.counts()
        );
        Ok(())
    }
}
